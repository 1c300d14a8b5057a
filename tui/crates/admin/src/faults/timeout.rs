//! `timeout`: expires the election timeout of the chosen nodes, so that they campaign right away.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    faults::LateVoters,
    ids::{GroupId, NodeId},
    wire::{ElectionTimeoutFault, fault_spec::Fault},
};

use super::timed::{Faults, Injected, Injection, Lifetime};
use crate::{
    command::{
        ForRows, SelectedRows,
        change::{Change, Statuses},
        execute::{ActionKind, Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
        words,
    },
    failure::Failure,
};

/// How long the fault stays pending. A node that is frozen for longer than this misses it.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, PartialEq, Args)]
pub struct Timeout {
    /// Names of the nodes
    #[arg(value_name = "NODE", required = true)]
    nodes: Vec<String>,
    /// Begin a new term at once, even if a leader is alive; several nodes share the other votes evenly
    #[arg(long)]
    no_pre_vote: bool,
}

impl Timeout {
    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure> {
        let id_of = |name: &String| match cluster.id(name)? {
            id if cluster.health.first().leader == Some(id) => {
                Err(format!("{name} is the leader, which has no election timeout"))
            }
            id => Ok(id),
        };
        let candidates = self.nodes.iter().map(id_of).collect::<Result<Vec<NodeId>, String>>()?;
        let voters = running_voters(cluster);
        let fault = |candidate: NodeId| match self.no_pre_vote {
            true => {
                let LateVoters(late_voters) = LateVoters::of(candidate, &candidates, &voters);
                ElectionTimeoutFault { skips_pre_vote: true, late_voters }
            }
            false => ElectionTimeoutFault::default(),
        };
        Ok(candidates.iter().map(|id| (*id, Fault::ElectionTimeout(fault(*id)))).collect())
    }

    /// Explains why several candidates cannot split the vote, if one of them has a majority in its share.
    fn obstacle_to_split(&self, cluster: &Snapshot) -> Option<String> {
        let running = running_voters(cluster).len();
        let needed = cluster.health.first().network.voters.count(|_| true).needed();
        let candidates = self.nodes.len();
        (self.no_pre_vote && candidates > 1 && running.div_ceil(candidates) >= needed)
            .then(|| format!("{running} votes cannot tie; for a split vote, kill a node first"))
    }
}

fn running_voters(cluster: &Snapshot) -> Vec<NodeId> {
    let network = &cluster.health.first().network;
    Vec::from_iter(&network.voters.all() & &network.up)
}

impl Change for Timeout {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    type Plan = Injection;

    fn check_in_console(&self, cluster: &Snapshot) -> Result<(), Failure> {
        if cluster.group != GroupId::FIRST {
            return Err(format!("`timeout` acts only on g1, but {} is shown", cluster.group).into());
        }
        Ok(())
    }

    async fn read(&self, _: &Context) -> Result<(), Failure> {
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        let injection = Injection::new(cluster, self.faults(cluster)?)?;
        let group = if cluster.health.has_several_groups() { " in g1" } else { "" };
        let nodes = self.nodes.join(", ");
        let prompt = match self.no_pre_vote {
            true => format!("Let {nodes}{group} begin an election now?"),
            false => format!("Let the election timeout of {nodes}{group} expire now?"),
        };
        let note = match cluster.health.first().leader {
            Some(_) if self.no_pre_vote => "The leader steps down when it learns of the new term.",
            Some(_) => "The other nodes refuse their votes while they hear the leader.",
            None => "The first node to get the votes of a majority becomes the leader.",
        };
        Ok((injection, Preview { note: note.into(), ..Preview::new(prompt, cluster.quorum(), cluster.quorum()) }))
    }

    async fn apply(&self, injection: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let Injected { faults, failed } = injection.inject(&context.target()?, Lifetime::For(TIMEOUT)).await?;
        let nodes = Vec::from_iter(faults.iter().map(|fault| injection.cluster.name(fault.node)));
        let text = match self.obstacle_to_split(&injection.cluster) {
            Some(obstacle) => format!("{} campaign, but {obstacle}", nodes.join(", ")),
            None if self.no_pre_vote => format!("election begins now: {}", nodes.join(", ")),
            None => format!("election timeout expires now: {}", nodes.join(", ")),
        };
        Ok(Outcome { failed, ..Outcome::reported_by_nodes(&nodes, text) })
    }
}

impl ForRows for Timeout {
    fn for_rows(selected_rows: &SelectedRows<'_>) -> Result<Self, Failure> {
        Ok(Timeout { nodes: selected_rows.nodes()?, no_pre_vote: true })
    }

    fn arguments(&self) -> Vec<String> {
        words::arguments(&self.nodes, if self.no_pre_vote { &["--no-pre-vote"] } else { &[] })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_console_does_not_act_on_a_group_that_it_does_not_show() {
        let check = |group| {
            let cluster = Snapshot { group: GroupId(group), ..Snapshot::default() };
            Timeout { nodes: vec!["n1".into()], no_pre_vote: true }.check_in_console(&cluster)
        };
        assert!(check(1).is_ok());
        assert_eq!(check(2).unwrap_err().message(), "`timeout` acts only on g1, but g2 is shown");
    }
}
