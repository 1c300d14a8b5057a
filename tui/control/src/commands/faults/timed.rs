//! What all faults have in common: they are set at nodes, last for a time, and may cost the cluster its quorum.
//!
//! Invariants:
//! - if one node would refuse, or cannot be reached, no fault is set at all;
//! - a preview assumes the worst of each fault, new or active: a link that loses all messages, flaps, or is too slow for an election
//!   is cut, and a disk that stalls for an election timeout is a node that is down.

use std::time::Duration;

use clap::Args;
use futures_util::future::join_all;
use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    faults::{self, TTL_MAX},
    ids::NodeId,
    wire::fault_spec::Fault,
};
use serde::Serialize;
use serde_json::json;

use crate::{
    cluster::{Target, one_node, quorum::Network},
    commands::{
        cluster::Cluster,
        execute::{Context, Execute, Impact, Outcome, Roles, Runs, roles},
        group_effect,
        preview::{LivePreview, Preview},
    },
    failure::Failure,
    read::faults::place,
    text::{format_duration, ms, values},
};

/// A command that sets faults for a time.
#[derive(Clone, Debug, PartialEq, Args)]
pub struct Timed<F: Args> {
    #[command(flatten)]
    fault: F,
    /// How long it lasts (max 10m); it then heals by itself
    #[arg(long = "for", value_name = "DURATION", default_value = "60s", value_parser = lasts)]
    lasts: Duration,
}

pub(super) fn lasts(text: &str) -> Result<Duration, String> {
    let lasts = values::duration(text)?;
    if lasts.is_zero() || lasts > TTL_MAX {
        return Err(format!("expected 1ms to 10m, got {text}"));
    }
    Ok(lasts)
}

/// Faults, each with the node that gets it.
pub(super) type Faults = Vec<(NodeId, Fault)>;

/// The arguments of a command that sets faults.
pub(super) trait SetFaults: Args + Send + Sync + 'static {
    fn question(&self, cluster: &Cluster) -> Result<String, Failure>;

    fn faults(&self, cluster: &Cluster) -> Result<Faults, Failure>;

    fn outcome(&self, _: &Cluster, faults: Vec<Set>, lasts: Duration) -> Result<Outcome, Failure> {
        let line = |Set { id, kind: _, what, place }: &Set| {
            format!("{place}: {what} for {} (`raftdeck heal {id}` ends it sooner)", format_duration(lasts))
        };
        let text = faults.iter().map(line).collect::<Vec<_>>().join("\n");
        Ok(Outcome::new(&json!({ "faults": faults, "for_ms": ms(lasts) }), text))
    }
}

impl<F: SetFaults> Execute for Timed<F> {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Fault);
    const RUNS: Runs = Runs::Uninterrupted;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let target = &context.target()?;
        let cluster = Cluster::gather(target).await?;
        let faults = self.fault.faults(&cluster)?;
        let warning = group_effect::warning(&cluster, &cluster.worst_network(&faults));
        let outcome = self.fault.outcome(&cluster, set(target, &cluster, faults, self.lasts).await?, self.lasts)?;
        Ok(Outcome { text: outcome.text + &warning, ..outcome })
    }
}

impl<F: SetFaults> LivePreview for Timed<F> {
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure> {
        preview(cluster, self.fault.question(cluster)?, &self.fault.faults(cluster)?, self.lasts)
    }
}

#[derive(Debug, Serialize)]
pub(super) struct Set {
    id: String,
    kind: &'static str,
    what: String,
    #[serde(rename = "where")]
    place: String,
}

fn check(cluster: &Cluster, faults: &Faults) -> Result<(), String> {
    for (node, fault) in faults {
        faults::check(fault)?;
        cluster.by_id(*node).map_or_else(|| Err(format!("{node} is not known")), |node| node.check_faults())?;
    }
    Ok(())
}

/// Sets all faults at the same time.
pub(super) async fn set(
    target: &Target,
    cluster: &Cluster,
    faults: Faults,
    lasts: Duration,
) -> Result<Vec<Set>, Failure> {
    check(cluster, &faults)?;
    let set = faults.into_iter().filter_map(|(node, fault)| Some((cluster.by_id(node)?, fault)));
    let set = set.map(|(node, fault)| async move {
        let (name, what) = (&node.name, faults::words(&fault));
        let place = place(name, &fault, |id| cluster.name(id));
        match one_node::inject(&target.credentials, &node.api, fault, lasts, target.caller.label()).await {
            Ok(set) => Ok(Set { id: format!("{name}:{}", set.id), kind: faults::kind(&fault), what, place }),
            Err(status) => Err(format!("{place}: cannot set {what}: {}", one_node::why(&status))),
        }
    });
    Ok(join_all(set).await.into_iter().collect::<Result<Vec<_>, String>>()?)
}

/// Describes what faults would do to the quorum.
pub(super) fn preview(
    cluster: &Cluster,
    question: String,
    faults: &Faults,
    lasts: Duration,
) -> Result<Preview, Failure> {
    check(cluster, faults)?;
    Ok(unchecked_preview(cluster, question, faults, lasts))
}

/// Does the same without asking whether the nodes take faults.
pub(super) fn unchecked_preview(cluster: &Cluster, question: String, faults: &Faults, lasts: Duration) -> Preview {
    let after = cluster.worst_network(faults);
    let hits_leader = cluster.leader.is_some_and(|leader| !after.can_lead(leader));
    let is_process = faults.iter().any(|(_, fault)| ends_process(fault));
    let undo = if !is_process {
        "heal (H)"
    } else if cluster.is_local {
        "restart the node (r)"
    } else {
        "start the node again where it ran; this console cannot"
    };
    let end = if is_process { String::new() } else { format!("; ends by itself after {}", format_duration(lasts)) };
    let usually = if cluster.election_timeout_ms < 1_000 { "usually < 1 s" } else { "some seconds" };
    let preview = Preview {
        note: match (after.has_quorum(), hits_leader) {
            (true, true) => {
                let leader = cluster.leader.map(|leader| cluster.name(leader)).unwrap_or_default();
                format!("{leader} is the leader: submits wait until a new leader is elected ({usually}).")
            }
            (true, false) => cost(cluster, faults),
            (false, _) => format!("No job is accepted until {}.", remedy(cluster, &after, is_process)),
        },
        undo: format!("{undo}{end}"),
        loses_quorum: !after.has_quorum(),
        hits_leader,
        ..Preview::new(question, cluster.describe(&cluster.network), cluster.describe(&after))
    };
    if cluster.groups.is_empty() {
        return preview;
    }
    let (lost, electing) =
        (group_effect::without_quorum(cluster, &after), group_effect::losing_leader(cluster, &after));
    let note = match (&lost, &electing) {
        (Some(_), _) => "A group without a quorum accepts no writes until a majority of its replicas is back.".into(),
        (None, Some(groups)) => format!("Writes to {groups} wait for an election ({usually})."),
        (None, None) => "Every leader keeps its quorum.".into(),
    };
    Preview { note, loses_quorum: lost.is_some(), hits_leader: electing.is_some(), ..preview }
}

/// Describes how the cluster regains its quorum.
fn remedy(cluster: &Cluster, after: &Network, is_process: bool) -> String {
    let down = after.down();
    match (is_process || !cluster.network.has_quorum(), down.len()) {
        (false, _) | (_, 0) => "you heal the fault or it ends".into(),
        (true, 1) => format!("you restart {}", cluster.names(&down, " ")),
        (true, _) => format!("you restart enough of {}", cluster.names(&down, " ")),
    }
}

fn ends_process(fault: &Fault) -> bool {
    matches!(fault, Fault::Kill(_) | Fault::DiskFull(_) | Fault::FailedFsync(_))
}

/// Describes the cost of faults that leave the quorum intact. A slow link or disk delays commits only if every majority
/// depends on it.
fn cost(cluster: &Cluster, faults: &Faults) -> String {
    let mut spared = cluster.network.clone();
    for (node, fault) in faults {
        match fault {
            Fault::Link(link) => spared.cut(*node, NodeId(link.peer)),
            Fault::DiskStall(_) => spared = spared.without(*node),
            Fault::LowDisk(_) => {
                return "If a majority of the nodes is low on disk space, submits are refused. Other requests continue.".into();
            }
            Fault::Clock(_) => return "Job times stay right. A leader whose clock is off by 2 s hands over.".into(),
            _ => return "The leader keeps its quorum: jobs continue.".into(),
        }
    }
    // The leader's own disk is one of those that a majority needs.
    let is_spared = cluster.leader.is_some_and(|leader| match spared.up.contains(&leader) {
        true => spared.can_lead(leader),
        false => spared.has_quorum(),
    });
    match is_spared {
        true => "The other nodes still form a majority, so commits stay fast.".into(),
        false => "Every commit has to wait for this: jobs become slower.".into(),
    }
}
