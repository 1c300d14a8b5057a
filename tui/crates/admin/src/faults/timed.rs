//! Code shared by all timed faults: injecting them into nodes, and previewing their effect on the quorum.
//!
//! Invariants:
//! - If the plan finds that any node would refuse its fault or is unreachable, no fault is injected. If a node
//!   fails later, the faults on the other nodes stay active, and the command reports both parts.
//! - A preview assumes the worst about every fault, new or active. A link counts as cut if it loses all messages,
//!   flaps, or is too slow for an election. A node counts as down if its disk stalls for an election timeout.

use std::{collections::BTreeSet, fmt::Debug, time::Duration};

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::{
    faults::location,
    health::{Disruption, Health},
    snapshot::Snapshot,
};
use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    faults::{self, TTL_DEFAULT, TTL_MAX},
    ids::NodeId,
    wire::fault_spec::Fault,
};
use raftdeck_text::{format_duration, ms, values};
use serde::Serialize;
use tonic::{Code, Status};

use crate::{
    command::{
        Adjustable,
        change::{Change, Statuses},
        execute::{Context, Impact, Outcome, Roles, Runs, roles},
        preview::Preview,
    },
    connect::{Target, one_node},
    failure::Failure,
};

/// A command that sets faults for a time.
#[derive(Clone, Debug, PartialEq, Args)]
pub struct Timed<F: Args> {
    #[command(flatten)]
    pub(super) fault: F,
    /// How long it lasts (max 10m) [default: 60s; in a demo or a lesson, until it is healed]
    #[arg(long = "for", value_name = "DURATION", value_parser = parse_duration)]
    lasts: Option<Duration>,
}

impl<F: Args> Timed<F> {
    pub(super) fn with_default_duration(fault: F) -> Timed<F> {
        Timed { fault, lasts: None }
    }

    fn lifetime(&self, cluster: &Snapshot) -> Lifetime {
        match self.lasts {
            Some(duration) => Lifetime::For(duration),
            None if cluster.is_throwaway() => Lifetime::UntilHealed,
            None => Lifetime::For(TTL_DEFAULT),
        }
    }
}

/// How long a fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lifetime {
    For(Duration),
    /// Only the nodes of a throwaway cluster allow this.
    UntilHealed,
}

impl Lifetime {
    /// Returns the duration as requests and JSON give it, where zero means until healed.
    pub(crate) fn duration(self) -> Duration {
        match self {
            Lifetime::For(duration) => duration,
            Lifetime::UntilHealed => Duration::ZERO,
        }
    }

    /// Says how long a fault lasts, given the command that heals it.
    pub(super) fn describe(self, heal: &str) -> String {
        match self {
            Lifetime::For(duration) => format!("for {} (`{heal}` ends it sooner)", format_duration(duration)),
            Lifetime::UntilHealed => format!("until `{heal}`"),
        }
    }
}

/// Parses the duration of a fault, which must be positive and at most `TTL_MAX`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let lasts = values::duration(text)?;
    if lasts.is_zero() || lasts > TTL_MAX {
        return Err(format!("expected 1ms to 10m, got {text}"));
    }
    Ok(lasts)
}

/// A list of faults, each with the node to inject it into.
pub(super) type Faults = Vec<(NodeId, Fault)>;

#[derive(Serialize)]
struct FaultsReport {
    faults: Vec<InjectedFault>,
    for_ms: u64,
}

/// The arguments of a command that sets faults.
pub(super) trait FaultArgs: Args + Clone + Debug + Send + Sync + 'static {
    /// Returns the arguments that name nodes.
    fn nodes_mut(&mut self) -> Vec<&mut String>;

    /// Returns the question that asks the user to confirm the command.
    fn confirmation_prompt(&self, cluster: &Snapshot) -> Result<String, Failure>;

    fn faults(&self, cluster: &Snapshot) -> Result<Faults, Failure>;

    /// Reports the faults that were injected. By default, this prints a line for each fault.
    fn outcome(&self, _: &Snapshot, faults: Vec<InjectedFault>, lifetime: Lifetime) -> Result<Outcome, Failure> {
        let line = |InjectedFault { id, what, place, .. }: &InjectedFault| {
            format!("{place}: {what} {}", lifetime.describe(&format!("heal {id}")))
        };
        let text = faults.iter().map(line).collect::<Vec<_>>().join("\n");
        Ok(Outcome::new(&FaultsReport { faults, for_ms: ms(lifetime.duration()) }, text))
    }
}

impl<F: FaultArgs> Change for Timed<F> {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Fault);
    const STATUSES: Statuses = Statuses::Required;
    const RUNS: Runs = Runs::Uninterrupted;

    type Facts = ();
    type Plan = Injection;

    async fn read(&self, _: &Context) -> Result<(), Failure> {
        Ok(())
    }

    fn plan(&self, cluster: &Snapshot, (): &()) -> Result<(Self::Plan, Preview), Failure> {
        let prompt = self.fault.confirmation_prompt(cluster)?;
        let injection = Injection::new(cluster, self.fault.faults(cluster)?)?;
        let mut preview = preview(cluster, prompt, &injection.faults);
        if !injection.faults.iter().any(|(_, fault)| ends_process(fault)) {
            preview.note += &match self.lifetime(cluster) {
                Lifetime::For(duration) => format!(" The fault ends after {}.", format_duration(duration)),
                Lifetime::UntilHealed => " The fault lasts until you heal it.".to_owned(),
            };
            // The new faults have no ids yet, so the undo is a plain `heal`. Only offer it if that would not also end
            // earlier faults.
            if !cluster.health.has_faults() {
                preview = preview.with_undo(&["heal"]);
            }
        }
        Ok((injection, preview))
    }

    async fn apply(&self, injection: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let lifetime = self.lifetime(&injection.cluster);
        let Injected { faults, failed } = injection.inject(&context.target()?, lifetime).await?;
        Ok(Outcome { failed, ..self.fault.outcome(&injection.cluster, faults, lifetime)? })
    }

    fn adjustable(&mut self) -> Adjustable<'_> {
        Adjustable { nodes: self.fault.nodes_mut(), duration: Some(&mut self.lasts), ..Adjustable::default() }
    }
}

/// A fault that has been injected, as we report it to the user.
#[derive(Debug, Serialize)]
pub(super) struct InjectedFault {
    id: String,
    kind: &'static str,
    what: String,
    #[serde(rename = "where")]
    place: String,
    #[serde(skip)]
    pub(super) node: NodeId,
    #[serde(skip)]
    pub(super) fault: Fault,
}

/// The result of an injection that has reached at least one node.
pub(super) struct Injected {
    pub(super) faults: Vec<InjectedFault>,
    /// If some faults were not injected, names them and those that were.
    pub(super) failed: Option<String>,
}

/// Faults that have been checked and are ready to inject.
#[derive(Debug)]
pub struct Injection {
    /// The cluster before the faults. We need it for node addresses and for the reply.
    pub(super) cluster: Snapshot,
    faults: Faults,
}

impl Injection {
    pub(super) fn new(cluster: &Snapshot, faults: Faults) -> Result<Injection, Failure> {
        for (node, fault) in &faults {
            faults::check(fault)?;
            cluster.by_id(*node).ok_or_else(|| format!("{node} is not known"))?.check_faults()?;
        }
        Ok(Injection { cluster: cluster.clone(), faults })
    }

    /// Injects all faults concurrently. Fails if no node confirms its fault.
    pub(super) async fn inject(&self, target: &Target, lifetime: Lifetime) -> Result<Injected, Failure> {
        let cluster = &self.cluster;
        let planned = self.faults.iter().filter_map(|(id, fault)| Some((*id, cluster.by_id(*id)?, *fault)));
        let requests = planned.map(|(node_id, node, fault)| async move {
            let what = faults::words(&fault);
            let place = location(&node.name, &fault, |id| cluster.name(id));
            let label = target.caller.label();
            match one_node::inject(&target.credentials, &node.api, fault, lifetime.duration(), label).await {
                Ok(injected) => {
                    let id = format!("{}:{}", node.name, injected.id);
                    Ok(InjectedFault { id, kind: faults::kind(&fault), what, place, node: node_id, fault })
                }
                Err(status) => Err(format!("{place}: {}", describe_failure(&what, &status))),
            }
        });
        let mut faults = Vec::new();
        let mut failures = Vec::new();
        for result in join_all(requests).await {
            match result {
                Ok(fault) => faults.push(fault),
                Err(why) => failures.push(why),
            }
        }
        if failures.is_empty() {
            return Ok(Injected { faults, failed: None });
        }
        let failures = failures.join("; ");
        if faults.is_empty() {
            return Err(failures.into());
        }
        let reached = BTreeSet::from_iter(faults.iter().map(|fault| fault.node));
        let failed = format!("the fault took effect only on {}; {failures}", cluster.names(&reached, ", "));
        Ok(Injected { faults, failed: Some(failed) })
    }
}

/// Says why a node did not confirm a fault. After a timeout, we cannot tell whether the node has injected it.
fn describe_failure(what: &str, status: &Status) -> String {
    let why = one_node::describe_status(status);
    match status.code() {
        Code::DeadlineExceeded => format!("{what} may or may not be set: {why}"),
        _ => format!("cannot set {what}: {why}"),
    }
}

/// Describes what faults would do to the leaders and the quorums.
pub(super) fn preview(cluster: &Snapshot, prompt: String, faults: &Faults) -> Preview {
    let disruptions = Vec::from_iter(faults.iter().map(|(node, fault)| Disruption::Fault(*node, *fault)));
    let after = cluster.health.after(&disruptions);
    let exiting_nodes = Vec::from_iter(faults.iter().filter(|(_, fault)| ends_process(fault)).map(|(node, _)| node));
    let cause = if exiting_nodes.is_empty() {
        "this fault".to_owned()
    } else {
        format!("stopping {}", cluster.names(exiting_nodes, ", "))
    };
    Preview {
        note: describe_client_impact(cluster, faults, &after),
        warnings: Vec::from_iter(cluster.quorum_warning(&cause, &after)),
        loses_quorum: !after.has_quorum() || cluster.health.groups().iter().any(|group| group.loses_submits(&after)),
        hits_leader: cluster.health.groups().iter().any(|group| group.loses_leader(&after)),
        ..Preview::new(prompt, cluster.quorum(), cluster.describe_quorum(&after))
    }
}

/// Describes how the faults will affect clients.
fn describe_client_impact(cluster: &Snapshot, faults: &Faults, after: &Health) -> String {
    let election_time = if cluster.health.election_timeout_ms() < 1_000 { "usually < 1 s" } else { "some seconds" };
    if after.has_quorum() && !after.takes_submits() {
        return "Submits fail until enough of the other nodes can take them.".into();
    }
    let electing = cluster.group_names(|group| group.loses_leader(after));
    if after.has_several_groups() {
        return match electing {
            _ if !after.has_quorum() => {
                "A group without a quorum accepts no writes until a majority of its replicas is back.".into()
            }
            Some(groups) => format!("Writes to {groups} wait for an election ({election_time})."),
            None => "Every leader keeps its quorum.".into(),
        };
    }
    match cluster.health.first().leader {
        _ if !after.has_quorum() => format!("No job is accepted until {}.", describe_recovery(cluster, faults, after)),
        Some(leader) if electing.is_some() => {
            format!(
                "{} is the leader: submits wait until a new leader is elected ({election_time}).",
                cluster.name(leader)
            )
        }
        _ => describe_slowdown(cluster, faults),
    }
}

/// Describes how the cluster regains its quorum.
fn describe_recovery(cluster: &Snapshot, faults: &Faults, after: &Health) -> String {
    let down = after.first().network.down();
    let needs_restart = faults.iter().any(|(_, fault)| ends_process(fault)) || !cluster.health.has_quorum();
    match (needs_restart, down.len()) {
        (false, _) | (_, 0) => "the fault ends".into(),
        (true, 1) => format!("you restart {}", cluster.names(&down, " ")),
        (true, _) => format!("you restart enough of {}", cluster.names(&down, " ")),
    }
}

fn ends_process(fault: &Fault) -> bool {
    matches!(fault, Fault::Kill(_) | Fault::DiskFull(_) | Fault::FailedFsync(_))
}

/// Describes the cost of faults that leave the quorum intact. A slow link or disk delays commits only if every majority
/// depends on it.
fn describe_slowdown(cluster: &Snapshot, faults: &Faults) -> String {
    let group = cluster.health.first();
    // Remove the slow links and disks from a copy of the network. If the remainder still has a quorum,
    // commits do not have to wait for them.
    let mut fast_network = group.network.clone();
    for (node, fault) in faults {
        match fault {
            Fault::Link(link) => fast_network.cut(*node, NodeId(link.peer)),
            Fault::DiskStall(_) => fast_network = fast_network.without(*node),
            Fault::LowDisk(_) => {
                return "If a majority of the nodes is low on disk space, submits are refused. Other requests continue.".into();
            }
            Fault::Clock(_) => return "Job times stay right. A leader whose clock is off by 2 s hands over.".into(),
            _ => return "The leader keeps its quorum: jobs continue.".into(),
        }
    }
    // If the stalled disk is the leader's own, the other nodes must form a majority without it.
    let commits_stay_fast = group.leader.is_some_and(|leader| {
        if fast_network.up.contains(&leader) { fast_network.can_lead(leader) } else { fast_network.has_quorum() }
    });
    if commits_stay_fast {
        "The other nodes still form a majority, so commits stay fast.".into()
    } else {
        "Every commit has to wait for this: jobs become slower.".into()
    }
}
