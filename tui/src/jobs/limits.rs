//! `raftdeck limits` lists the queues with limits, and the jobs that limits hold back.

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
    let reply = target.client_of_caller()?.limits(CALL_WITHIN).await?;
    let queues: Value = reply.queues.iter().map(schedules::limits_json).collect();
    let waits: Value = reply.waits.iter().map(schedules::wait_json).collect();
    out.print(&json!({ "queues": queues, "waits": waits, "applied": reply.applied }), || {
        let limits = schedules::limits(&reply.queues, out.columns);
        if reply.waits.is_empty() {
            limits
        } else {
            format!("{limits}\n\n{}", schedules::waits(&reply.waits, out.columns))
        }
    })
}
