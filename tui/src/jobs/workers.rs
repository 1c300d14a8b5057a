//! `raftdeck workers` lists the workers that have registered.

use clap::Args;
use raftdeck_admin::{
    cluster::Target,
    commands::{Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    read::{Reader, workers},
};
use serde_json::{Value, json};

use crate::Out;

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
    let read = workers::read(&Reader::of(target)?).await?;
    let reply = &read.found;
    let workers: Value = reply.workers.iter().map(workers::worker_json).collect();
    read.print(out, json!({ "workers": workers, "applied": reply.applied }), || match reply.workers.is_empty() {
        true => "no worker has registered; nodes run jobs too, but register only if they have labels".into(),
        false => workers::workers(&reply.workers, out.columns),
    })
}
