//! `queues`: the jobs of each queue by state, and which queues are paused.

use clap::Args;
use serde_json::{Value, json};

use super::rows::{self, Queue};
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    failure::Failure,
    list::Reader,
};

#[derive(Debug, Args)]
pub struct Queues {}

impl Execute for Queues {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let read = rows::read(&Reader::of(&context.target()?)?, usize::MAX).await?;
        let json = json!({ "queues": Value::from_iter(read.found.iter().map(Queue::to_json)) });
        read.print(&context.out, json, || rows::table_with_handlers(&read.found, context.out.columns))?;
        Ok(Outcome::PRINTED)
    }
}
