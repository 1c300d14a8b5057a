//! `kill`: ends a node's process abruptly, simulating a crash.
//!
//! Invariant: we report success only once the process is gone, meaning that the node no longer answers or answers from
//! a new process.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::snapshot::{Node, Snapshot, Status};
use raftdeck_cluster::world::chronicle::changes::KILL_COMMAND;
use raftdeck_shared::wire::{KillFault, fault_spec::Fault};
use serde::Serialize;
use tonic::Code;

use super::timed;
use crate::{
    command::{
        Adjustable, ForRows, SelectedRows,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    connect::{
        CALL_TIMEOUT, Target, one_node,
        poll::{self, PollResult},
    },
    failure::Failure,
    launch::audit,
};

/// How long we wait for a killed process to exit before reporting failure.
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

impl Change for Kill {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Kill);
    const STATUSES: Statuses = Statuses::Optional;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    /// For each name, either the node to kill or the reason for skipping it.
    type Plan = Vec<Result<Node, String>>;

    async fn read(&self, context: &Context) -> Result<(), Failure> {
        if self.hard {
            let target = context.target()?;
            let directory = target.local("kill --hard")?;
            for name in &self.nodes {
                directory.node(name)?;
            }
        }
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        let mut named = self.nodes.iter().map(|name| cluster.node(name)).collect::<Result<Vec<_>, _>>()?;
        named.sort_by_key(|node| node.id);
        named.dedup_by(|a, b| a.name == b.name);
        let plan = Vec::from_iter(named.into_iter().map(|node| self.check(cluster, node).map(|()| node.clone())));
        let failures = Vec::from_iter(plan.iter().filter_map(|node| node.as_ref().err().cloned()));
        let ids = Vec::from_iter(plan.iter().flatten().filter_map(|node| node.id));
        if ids.is_empty() {
            return Err(failures.join("; ").into());
        }

        let dies = if ids.len() == 1 { "process dies" } else { "processes die" };
        let prompt = format!("Kill {}? The {dies} immediately, as with kill -9.", cluster.names(&ids, ", "));
        let faults = ids.iter().map(|id| (*id, Fault::Kill(KillFault {}))).collect();
        let mut preview = timed::preview(cluster, prompt, &faults);
        if !failures.is_empty() {
            preview.partial_failure = Some(failures.join("; "));
        }
        if !cluster.is_local {
            preview.note += " You can restart a node only on its host.";
        } else if let [only] = ids[..] {
            preview = preview.with_undo(&["restart", &cluster.name(only)]);
        }
        Ok((plan, preview))
    }

    async fn apply(&self, nodes: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let kills = nodes.into_iter().map(|node| async move {
            let node = node?;
            let pid = if self.hard { kill_with_signal(target, &node)? } else { kill_with_fault(target, &node).await? };
            Ok(killed(&node.name, pid))
        });
        Ok(Outcome::of_each(join_all(kills).await))
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: self.nodes.iter_mut().collect(), ..Adjustable::default() }
    }
}

impl ForRows for Kill {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Kill { nodes: selected_rows.nodes()?, hard: false })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&self.nodes, &[])
    }
}

impl Kill {
    /// Returns the reason why the node cannot be killed, if any.
    fn check(&self, cluster: &Snapshot, node: &Node) -> Result<(), String> {
        if !self.hard {
            node.check_faults()
        } else if !cluster.is_local {
            Err("this cluster was not started by `up`: kill its nodes on their hosts".to_owned())
        } else if node.is_stopped {
            Err(format!("{} is not running", node.name))
        } else {
            Ok(())
        }
    }
}

/// Kills a local node with SIGKILL, records that in the audit log, and returns the pid.
fn kill_with_signal(target: &Target, node: &Node) -> Result<u32, String> {
    let directory = target.local("kill --hard").map_err(|failure| failure.message().to_owned())?;
    let pid = directory.kill(&node.name)?;
    audit::record(directory, directory.node(&node.name)?, KILL_COMMAND, &target.caller);
    Ok(pid)
}

/// Kills a node by injecting a fault that makes it exit, and returns the pid.
async fn kill_with_fault(target: &Target, node: &Node) -> Result<u32, String> {
    let before = one_node::status(&target.credentials, &node.api, CALL_TIMEOUT).await.ok();
    end_process(target, &node.name, &node.api, before.as_ref()).await
}

#[derive(Serialize)]
struct Killed<'a> {
    node: &'a str,
    killed: bool,
    pid: u32,
}

fn killed(node: &str, pid: u32) -> Outcome {
    Outcome::new(&Killed { node, killed: true, pid }, format!("{node} killed (pid {pid})"))
}

/// Kills the process of a node, waits until it is gone, and returns its pid.
pub async fn kill(target: &Target, node: &Node) -> Result<u32, String> {
    end_process(target, &node.name, &node.api, node.status()).await
}

/// Injects a kill fault and waits for the process to exit. The status `before` lets us tell the old process from a new
/// one that a supervisor may start right away.
async fn end_process(target: &Target, name: &str, api: &str, before: Option<&Status>) -> Result<u32, String> {
    let before = before.ok_or_else(|| format!("{name} is not reachable at {api}"))?;
    let killed =
        one_node::inject(&target.credentials, api, Fault::Kill(KillFault {}), Duration::ZERO, target.caller.label())
            .await;
    // The node may die before it replies, so only an explicit refusal counts as an error.
    if let Err(status) = killed
        && one_node::refused(&status)
    {
        return Err(format!("{name}: {}", one_node::describe_status(&status)));
    }
    poll::until(EXIT_TIMEOUT, async || {
        let is_gone = match one_node::status(&target.credentials, api, one_node::STATUS_TIMEOUT).await {
            Ok(now) => now.boot_id != before.boot_id,
            // A timeout proves nothing, since a suspended process does not answer either. We need a failed connection.
            Err(status) => status.code() != Code::DeadlineExceeded,
        };
        let pid = before.pid;
        let waited = EXIT_TIMEOUT.as_millis();
        Ok(if is_gone {
            PollResult::Done(pid)
        } else {
            PollResult::NotYet(format!("{name}: pid {pid} has not ended {waited} ms after the kill"))
        })
    })
    .await
}

#[cfg(test)]
mod tests {
    use raftdeck_cluster::health::reports::selected_replica;
    use raftdeck_shared::wire::{GroupStatus, NodeStatus};
    use raftdeck_test_support::statuses::{healthy, stop};

    use super::*;

    fn with_two_groups(mut statuses: Vec<NodeStatus>) -> Vec<NodeStatus> {
        for status in &mut statuses {
            status.groups = (1..=2).map(|id| GroupStatus { id, ..selected_replica(status) }).collect();
        }
        statuses
    }

    #[test]
    fn the_plan_warns_of_a_lost_quorum_and_names_the_nodes_that_it_leaves_out() {
        for (mut statuses, affected) in [(healthy(3), "the cluster"), (with_two_groups(healthy(3)), "all 2 groups")] {
            stop(&mut statuses, 3);
            let kill = Kill { nodes: vec!["n2".into(), "n3".into()], hard: false };
            let (_, preview) = kill.plan(&crate::tests::snapshot(3, &statuses), &()).unwrap();
            assert_eq!(preview.warnings, [format!("stopping n2 leaves {affected} without a quorum")]);
            assert_eq!(preview.partial_failure.unwrap(), "n3 is not reachable at 127.0.0.1:7103");
        }
    }
}
