//! Diagnoses a cluster's problems for `status`, `doctor` and the console. The diagnosis is a pure function of the
//! statuses of whichever nodes answer.
//!
//! Each node reports the problems it has measured (`raftdeck_diagnosis`). We merge those reports, add the problems that
//! only show across several statuses (`quorum`), and nest effects under their causes (`effects`).

mod effects;
mod finding;
pub mod incidents;
pub mod injected;
mod quorum;

pub use raftdeck_diagnosis::node::expired_certificate;
pub use raftdeck_diagnosis::{Kind, Severity};
use raftdeck_diagnosis::{Remedy, node::NodeSample};
use raftdeck_shared::{
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{Problem, ProblemCause},
};

use crate::{
    health::reports::replica,
    snapshot::{Node, Reach, Snapshot, Status},
};

pub use self::finding::{Finding, Object, serialize_findings};

/// The reporter's name for problems that this program has noticed itself, rather than heard from a node.
const HERE: &str = "here";

/// Returns the problems, the worst first.
pub fn diagnose(snapshot: &Snapshot) -> Vec<Finding> {
    // Skip nodes whose first connection attempt is still in progress, since we know nothing about them. Keep nodes that
    // have only just gone silent: they have no problem yet, and their last status is still valid.
    let has_report = |node: &&Node| node.problem.is_some() || matches!(node.reach, Reach::Up | Reach::Silent);
    let nodes = Vec::from_iter(snapshot.present().filter(has_report));
    let usable = nodes.iter().filter(|node| node.problem.is_none());
    let statuses = Vec::from_iter(usable.filter_map(|node| node.last_status.as_deref()));
    let members = || statuses.iter().flat_map(|status| &status.known);
    let name_of = |id: u64| {
        let connected = nodes.iter().find(|node| node.id == Some(NodeId(id))).map(|node| node.name.clone());
        let listed = || members().find(|member| member.node == id).map(|member| plain(&member.name));
        connected.or_else(listed).unwrap_or_else(|| format!("n{id}"))
    };
    let mut findings = Vec::new();
    for node in &nodes {
        match (&node.problem, &node.last_status) {
            (None, None) => {}
            (Some(_), _) if snapshot.is_drained(node.id) => {}
            (Some(problem), _) => {
                // If the node has never answered, we only know its address. Look up its name in the member list.
                let member = members().find(|member| member.api == node.name);
                let name = member.map_or_else(|| node.name.clone(), |member| name_of(member.node));
                merge(&mut findings, Finding::of(problem, name, HERE));
            }
            (None, Some(status)) => {
                // The statuses in older recordings lack these problems, so we also run the rules here.
                let derived = NodeSample::of_status(status).problems();
                // Leaders report `QuorumAtRisk` for alerting. Ignore that: `quorum::add` detects it sooner and in more
                // detail from the combined statuses.
                let reported = status.problems.iter().filter(|problem| Kind::of(problem) != Kind::QuorumAtRisk);
                let reported = reported.filter(|problem| !is_silence_of_past_term(&statuses, status, problem));
                for problem in reported.chain(&derived) {
                    merge(&mut findings, Finding::of(problem, name_of(problem.node), &node.name));
                }
            }
        }
    }
    quorum::add(&mut findings, &statuses, snapshot.group, &name_of);
    let is_local = |name: &str| snapshot.is_local && snapshot.node(name).is_ok_and(Node::is_on_loopback);
    for finding in findings.iter_mut().filter(|finding| finding.kind == Kind::Cause(ProblemCause::ClosedPort)) {
        if is_local(&finding.node) {
            finding.remedy = Remedy::restart(&finding.node);
        }
    }
    // The `FaultInjected` problem lags behind a node's list of active faults, so we describe faults from the list.
    let faults = injected::describe(&statuses, &name_of);
    findings.retain(|finding| finding.kind != Kind::FaultInjected || !faults.is_empty());
    if let Some(finding) = findings.iter_mut().find(|finding| finding.kind == Kind::FaultInjected) {
        finding.detail = format!("injected: {faults}");
    }
    let all_answer = statuses.len() == nodes.len();
    effects::arrange(findings, |finding| injected::explains(&statuses, &name_of, all_answer, finding))
}

/// Returns true if a former leader reports as silent a node that follows its successor.
fn is_silence_of_past_term(statuses: &[&Status], reporter: &Status, problem: &Problem) -> bool {
    if Kind::of(problem) != Kind::Silent {
        return false;
    }
    let group = GroupId(problem.group).max(GroupId::FIRST);
    let own_term = replica(reporter, group).map_or(0, |own| own.term);
    let silent = statuses.iter().find(|status| status.node == problem.node).and_then(|status| replica(status, group));
    silent.is_some_and(|silent| silent.in_touch && silent.leader != reporter.node && silent.term >= own_term)
}

/// Adds a finding, merging it with any that has the same object and kind, even if from another node or group.
fn merge(findings: &mut Vec<Finding>, new: Finding) {
    match findings.iter_mut().find(|known| known.is_same(&new)) {
        Some(known) => known.merge_report(new),
        None => findings.push(new),
    }
}
