//! `kill`: a process ends in the middle of whatever it does.
//!
//! Invariant: it reports success only when the process is gone: the node no longer answers, or answers from a new process.

use std::{collections::BTreeSet, time::Duration};

use clap::Args;
use futures_util::future::join_all;
use raftdeck_shared::wire::{KillFault, fault_spec::Fault};
use raftdeck_types::ordered::Order as _;
use serde_json::json;
use tonic::Code;

use super::timed;
use crate::{
    cluster::{
        Row, Target, View, one_node,
        poll::{self, Seen},
    },
    commands::{
        cluster::Cluster,
        execute::{ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, roles},
        group_effect,
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    launch::audit,
};

/// A killed process is gone within this time, or it was not killed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Kill {
    /// Names of the nodes, or `leader`
    #[arg(value_name = "NODE", required = true, value_delimiter = ',')]
    nodes: Vec<String>,
    /// Send SIGKILL; works on local nodes even if they hang or have faults disabled
    #[arg(long)]
    hard: bool,
}

impl Execute for Kill {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Kill);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let mut outcome = if self.hard { self.by_signal(target)? } else { self.by_fault(target).await? };
        if !outcome.text.is_empty()
            && target.file.as_ref().is_none_or(|file| file.groups.count > 1)
            && let Ok(cluster) = Cluster::gather(target).await
        {
            outcome.text += &group_effect::warning(&cluster, &cluster.network);
        }
        Ok(outcome)
    }
}

impl LivePreview for Kill {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let ids = self.nodes.iter().map(|name| cluster.id(name)).collect::<Result<BTreeSet<_>, _>>()?;
        let dies = if ids.len() == 1 { "process dies" } else { "processes die" };
        let question = format!("Kill {}? The {dies} immediately, as with kill -9.", cluster.names(&ids, ", "));
        let faults = ids.into_iter().map(|id| (id, Fault::Kill(KillFault {}))).collect();
        if self.hard && cluster.is_local {
            return Ok(timed::unchecked_preview(cluster, question, &faults, Duration::ZERO));
        }
        timed::preview(cluster, question, &faults, Duration::ZERO)
    }
}

/// Both ways check all names before they kill a node.
impl Kill {
    fn by_signal(&self, target: &Target) -> Result<Outcome, Failure> {
        let directory = target.local("kill --hard")?;
        let mut nodes = self.nodes.iter().map(|name| directory.node(name)).collect::<Result<Vec<_>, _>>()?;
        nodes.order_by_key(|node| node.id);
        nodes.dedup_by_key(|node| node.id);
        let outcomes = nodes.into_iter().map(|node| {
            let pid = directory.kill(&node.name)?;
            audit::record(directory, node, "kill --hard", &target.caller);
            Ok(killed(&node.name, pid))
        });
        Ok(Outcome::of_each(outcomes.collect()))
    }

    async fn by_fault(&self, target: &Target) -> Result<Outcome, Failure> {
        let view = View::gather(target).await;
        let mut rows = self.nodes.iter().map(|name| view.row(name)).collect::<Result<Vec<_>, _>>()?;
        rows.order_by_key(|row| row.name());
        rows.dedup_by_key(|row| row.name());
        let kills = rows.into_iter().map(async |row| Ok(killed(&row.name(), kill(target, row).await?)));
        Ok(Outcome::of_each(join_all(kills).await))
    }
}

fn killed(node: &str, pid: u32) -> Outcome {
    Outcome::new(&json!({ "node": node, "killed": true, "pid": pid }), format!("{node} killed (pid {pid})"))
}

/// Kills the process of a node, waits until it is gone, and returns its pid.
pub async fn kill(target: &Target, row: &Row) -> Result<u32, String> {
    let (name, api) = (row.name(), &row.member.api);
    let before = row.status.as_ref().ok_or_else(|| format!("{name} is not reachable at {api}"))?;
    let killed =
        one_node::inject(&target.credentials, api, Fault::Kill(KillFault {}), Duration::ZERO, target.caller.label())
            .await;
    if let Err(status) = killed
        && one_node::refused(&status)
    {
        return Err(format!("{name}: {}", one_node::why(&status)));
    }
    poll::until(EXIT_TIMEOUT, async || {
        let is_gone = match one_node::status(&target.credentials, api, one_node::STATUS_TIMEOUT).await {
            Ok(now) => now.boot_id != before.boot_id,
            // A stopped process does not answer either: only a refused connection shows that it is gone.
            Err(status) => status.code() != Code::DeadlineExceeded,
        };
        let (pid, waited) = (before.pid, EXIT_TIMEOUT.as_millis());
        Ok(match is_gone {
            true => Seen::Done(pid),
            false => Seen::NotYet(format!("{name}: pid {pid} has not ended {waited} ms after the kill")),
        })
    })
    .await
}
