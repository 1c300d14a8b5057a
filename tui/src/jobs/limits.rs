//! `raftdeck limits` lists the queues with limits, and the jobs that limits hold back.

use clap::Args;
use raftdeck_admin::{
    cluster::Target,
    commands::{Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    read::{Reader, limits},
    text::table::weighted,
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
    let read = limits::read(&Reader::of(target)?).await?;
    let reply = &read.found;
    let queues: Value = reply.queues.iter().map(limits::limits_json).collect();
    let waits: Value = reply.waits.iter().map(limits::wait_json).collect();
    read.print(out, json!({ "queues": queues, "waits": waits, "applied": reply.applied }), || {
        let limits = limits::limits(&reply.queues, out.columns);
        if reply.waits.is_empty() {
            limits
        } else {
            format!(
                "{limits}\n\n{}",
                weighted(
                    limits::THROTTLED_COLUMNS,
                    out.columns,
                    &Vec::from_iter(reply.waits.iter().map(limits::wait_row))
                )
            )
        }
    })
}
