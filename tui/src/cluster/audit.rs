//! `audit`: what operators asked of the nodes, merged by time.

use clap::Args;
use futures_util::future::join_all;
use raftdeck_control::{
    cluster::{Target, View, one_node},
    commands::{Context, Execute, Impact, Outcome, Roles, roles},
    failure::Failure,
    text::{clock, day},
};
use raftdeck_shared::{
    describe::describe,
    plain::plain,
    wire::{Observation, observation::What},
};
use serde_json::json;

use crate::Out;

#[derive(Debug, Args)]
pub struct Audit {
    /// Number of requests
    #[arg(short = 'n', long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub(super) lines: u32,
}

impl Execute for Audit {
    const ROLES: Roles = roles::READERS;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&context.target()?, self, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn run(target: &Target, args: &Audit, out: &Out) -> Result<(), Failure> {
    let view = View::gather(target).await.reached()?;
    let (reached, silent): (Vec<_>, Vec<_>) = view.rows.iter().partition(|row| row.status.is_some());
    let asked = reached
        .into_iter()
        .map(|row| async move { (row, one_node::audit(&target.credentials, &row.member.api, args.lines).await) });
    let (mut requests, mut missing) = (Vec::new(), Vec::from_iter(silent.iter().map(|row| row.name())));
    for (row, reply) in join_all(asked).await {
        match reply {
            Ok(reply) => requests.extend(reply.requests),
            Err(status) if one_node::refused(&status) => return Err(one_node::why(&status).into()),
            Err(_) => missing.push(row.name()),
        }
    }
    requests.sort_by_key(|request: &Observation| request.at_ms);
    for request in &requests[requests.len().saturating_sub(args.lines as usize)..] {
        let text = plain(&describe(request, &|node| view.name_of(node.0)).unwrap_or_default());
        let Some(What::Operator(operator)) = &request.what else { continue };
        let json = json!({
            "at_ms": request.at_ms, "node": view.name_of(request.node), "principal": operator.principal,
            "from": operator.from, "text": text, "request": operator.bulk.as_ref().map_or(json!(operator.request), |bulk| json!({ "bulk": bulk })),
        });
        out.print(&json, || format!("{} {}  {text}", day(request.at_ms), clock(request.at_ms)))?;
    }
    match missing.is_empty() {
        true => Ok(()),
        false => Err(format!("the list is incomplete: cannot reach {}", missing.join(", ")).into()),
    }
}
