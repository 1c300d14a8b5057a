//! `raftdeck workers` lists the workers that have registered.

use clap::Args;
use serde_json::{Value, json};

use super::rows;
use crate::{
    command::{Context, Execute, Impact, Outcome, Roles, roles},
    connect::Target,
    failure::Failure,
    list::Reader,
    out::Out,
};

#[derive(Debug, Args)]
pub struct Workers {}

impl Execute for Workers {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        list(&context.target()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn list(target: &Target, out: &Out) -> Result<(), Failure> {
    let read = rows::read(&Reader::of(target)?).await?;
    let reply = &read.found;
    let workers: Value = reply.workers.iter().map(rows::worker_json).collect();
    read.print(out, json!({ "workers": workers, "applied": reply.applied }), || match reply.workers.is_empty() {
        true => "no worker has registered; nodes run jobs too, but register only if they have labels".into(),
        false => rows::workers(&reply.workers, out.columns),
    })
}
