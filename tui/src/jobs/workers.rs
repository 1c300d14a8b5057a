//! `raftdeck workers` lists the workers that have registered.

use clap::Args;
use raftdeck_control::{
    cluster::{CALL_WITHIN, Target},
    commands::{Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    text::schedules,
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
    let reply = target.client_of_caller()?.workers(CALL_WITHIN).await?;
    let workers: Value = reply.workers.iter().map(schedules::worker_json).collect();
    out.print(&json!({ "workers": workers, "applied": reply.applied }), || match reply.workers.is_empty() {
        true => "no worker has registered; nodes run jobs too, but register only if they have labels".into(),
        false => schedules::workers(&reply.workers, out.columns),
    })
}
