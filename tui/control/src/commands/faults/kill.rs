//! `kill`: a process ends in the middle of whatever it does.
//!
//! Law: it reports success only when the process is gone: the node no longer answers, or answers from a new process.

use std::time::Duration;

use clap::Args;
use raftdeck_shared::wire::{KillFault, fault_spec::Fault};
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
        execute::{ActionKind, Context, Execute, Impact, Outcome, Preview, Roles, Runs, roles},
        group_effect,
    },
    failure::Failure,
    launch::audit,
};

/// A killed process is gone within this time, or it was not killed.
const GONE_WITHIN: Duration = Duration::from_secs(3);

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Kill {
    /// Name of the node
    node: String,
    /// Send SIGKILL; works on local nodes even if they hang or have faults disabled
    #[arg(long)]
    hard: bool,
}

impl Execute for Kill {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Kill);
    const RUNS: Runs = Runs::Uninterrupted;

    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        let question = format!("Kill {}? The process dies immediately, as with kill -9.", self.node);
        let faults = vec![(cluster.id(&self.node)?, Fault::Kill(KillFault {}))];
        timed::preview(cluster, question, &faults, Duration::ZERO)
    }

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let (node, pid) = match self.hard {
            true => {
                let folder = target.local("kill --hard")?;
                let pid = folder.kill(&self.node)?;
                audit::record(folder, folder.node(&self.node)?, "kill --hard", &target.caller);
                (self.node.clone(), pid)
            }
            false => {
                let view = View::gather(target).await;
                let row = view.row(&self.node)?;
                (row.name(), kill(target, row).await?)
            }
        };
        let mut text = format!("{node} killed (pid {pid})");
        if target.file.as_ref().is_none_or(|file| file.groups.count > 1)
            && let Ok(cluster) = Cluster::gather(target).await
        {
            text += &group_effect::warning(&cluster, &cluster.network);
        }
        Ok(Outcome::new(&json!({ "node": node, "killed": true, "pid": pid }), text))
    }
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
    poll::until(GONE_WITHIN, async || {
        let is_gone = match one_node::status(&target.credentials, api, one_node::STATUS_WITHIN).await {
            Ok(now) => now.boot_id != before.boot_id,
            // A stopped process does not answer either: only a refused connection shows that it is gone.
            Err(status) => status.code() != Code::DeadlineExceeded,
        };
        let (pid, waited) = (before.pid, GONE_WITHIN.as_millis());
        Ok(match is_gone {
            true => Seen::Done(pid),
            false => Seen::NotYet(format!("{name}: pid {pid} has not ended {waited} ms after the kill")),
        })
    })
    .await
}
