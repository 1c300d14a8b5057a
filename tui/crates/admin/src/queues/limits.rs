//! `raftdeck limits` lists the queues with limits, and the jobs that limits hold back.

use clap::Args;
use serde_json::{Value, json};

use super::limit_rows;
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::Target,
    failure::Failure,
    list::{Reader, table::weighted},
    out::Out,
};

#[derive(Debug, Args)]
pub struct Limits {}

impl Execute for Limits {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let read = limit_rows::read(&Reader::of(target)?).await?;
    let reply = &read.found;
    let queues: Value = reply.queues.iter().map(limit_rows::limits_json).collect();
    let waits: Value = reply.waits.iter().map(limit_rows::wait_json).collect();
    read.print(out, json!({ "queues": queues, "waits": waits, "applied": reply.applied }), || {
        let limits = limit_rows::limits(&reply.queues, out.columns);
        if reply.waits.is_empty() {
            limits
        } else {
            format!(
                "{limits}\n\n{}",
                weighted(
                    limit_rows::THROTTLED_COLUMNS,
                    out.columns,
                    &Vec::from_iter(reply.waits.iter().map(limit_rows::wait_row))
                )
            )
        }
    })
}
