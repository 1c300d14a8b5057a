//! The rules that need the statuses of several nodes: whether each group has a leader, a quorum, and a vote to spare.

use std::collections::BTreeSet;

use raftdeck_diagnosis::Kind;
use raftdeck_shared::wire::{LinkState, NodeStatus, ProblemCause, Role};
use raftdeck_types::ordered::Collect as _;

use super::{Finding, merge};
use crate::cluster::{
    groups::{self, State},
    quorum::{Network, Nodes, Voters, is_frozen},
    view::log_end,
};

const GROUPS_NAMED_MAX: usize = 3;

struct GroupHealth {
    /// `None` in a cluster with one group.
    id: Option<u64>,
    state: State,
    stalled_ms: Option<u64>,
    network: Network,
}

pub(super) fn add(findings: &mut Vec<Finding>, statuses: &[&NodeStatus], name_of: &dyn Fn(u64) -> String) {
    let with_voters = statuses.iter().filter(|status| !status.voters.is_empty());
    let finding =
        |kind: Kind, node: u64, detail: &str| Finding::of(&kind.problem(node, detail), name_of(node), &name_of(node));
    let Some(newest) = with_voters.max_by_key(|status| log_end(status)) else {
        let (kind, detail) = if all_answer(statuses) {
            (Kind::GroupLost, "the nodes have no data: are their volumes mounted?")
        } else {
            (Kind::CutOff, "it has no data, and no node with data answers")
        };
        return findings.extend(statuses.first().map(|status| finding(kind, status.node, detail)));
    };
    if statuses.iter().all(|status| status.term == 0) {
        for node in awaited_founders(statuses, newest) {
            findings.push(finding(
                Kind::Cause(ProblemCause::AwaitsFounder),
                node,
                "the first election waits for all first members",
            ));
        }
        return;
    }
    let groups = health(statuses, newest);
    for (state, kind, words) in [
        (State::Lost, Kind::GroupLost, "all replicas are lost"),
        (State::NoQuorum, Kind::NoQuorum, "no quorum"),
        (State::Stalled, Kind::CommitsStalled, "nothing commits"),
        (State::Electing, Kind::NoLeader, "no leader"),
    ] {
        let affected: Vec<&GroupHealth> = groups.iter().filter(|group| group.state == state).collect();
        if affected.is_empty() {
            continue;
        }
        let ids: BTreeSet<u64> = affected.iter().filter_map(|group| group.id).collect_set();
        // An election is a problem only if a majority has lacked a leader for some time.
        let reporters = findings.iter().filter(|finding| is_cut_off_in(finding, &ids)).count();
        let stalled_ms = affected.iter().filter_map(|group| group.stalled_ms).max();
        if state == State::Electing
            && stalled_ms.is_none()
            && affected.iter().all(|group| 2 * reporters <= group.network.voters.current.len())
        {
            continue;
        }
        let since_ms = absorb_cut_offs(findings, &ids).or(stalled_ms.map(|ms| newest.at_ms.saturating_sub(ms)));
        let detail = format!("{words}{}: requests are refused", in_groups(&ids));
        merge(findings, Finding { since_ms, groups: ids, ..finding(kind, newest.node, &detail) });
    }
    for group in groups.iter().filter(|group| group.state.can_commit() && !group.network.has_spare_vote()) {
        let missing: Nodes = &group.network.voters.all() - &group.network.strongest();
        if let Some(node) = missing.first() {
            let at_risk = finding(Kind::QuorumAtRisk, node.0, "one more failure loses the quorum");
            merge(findings, Finding { groups: group.id.into_iter().collect_set(), ..at_risk });
        }
    }
}

fn all_answer(statuses: &[&NodeStatus]) -> bool {
    let mut known = statuses.iter().flat_map(|status| &status.known).peekable();
    // The console keeps no addresses in its statuses, and a single empty node may only be waiting to join.
    (known.peek().is_some() || statuses.len() > 1)
        && known.all(|known| statuses.iter().any(|status| status.node == known.node))
}

fn health(statuses: &[&NodeStatus], newest: &NodeStatus) -> Vec<GroupHealth> {
    if !newest.groups.is_empty() {
        let all = groups::of(statuses.iter().copied()).into_iter();
        return all
            .map(|group| GroupHealth {
                id: Some(group.id.0),
                state: group.state,
                stalled_ms: group.stalled_ms,
                network: group.network,
            })
            .collect();
    }
    let network = Network::of_group(Voters::of_status(newest), statuses.iter().copied());
    let has_leader = statuses.iter().any(|status| status.role() == Role::Leader && !is_frozen(status));
    let stalled_ms = groups::stalled_ms(&network.voters, statuses.iter().copied());
    let state = if !network.has_quorum() {
        State::NoQuorum
    } else if has_leader && stalled_ms.is_some() {
        State::Stalled
    } else if has_leader {
        State::Ok
    } else {
        State::Electing
    };
    vec![GroupHealth { id: None, state, stalled_ms, network }]
}

fn is_cut_off_in(finding: &Finding, groups: &BTreeSet<u64>) -> bool {
    finding.kind == Kind::CutOff && (groups.is_empty() || !finding.groups.is_disjoint(groups))
}

/// Where nobody has a leader, no single node is cut off. Removes those reports, and returns when the last node lost its leader.
fn absorb_cut_offs(findings: &mut Vec<Finding>, groups: &BTreeSet<u64>) -> Option<u64> {
    let mut since_ms = None;
    findings.retain_mut(|finding| {
        if !is_cut_off_in(finding, groups) {
            return true;
        }
        since_ms = since_ms.max(finding.since_ms);
        finding.groups = &finding.groups - groups;
        !finding.groups.is_empty()
    });
    since_ms
}

fn in_groups(groups: &BTreeSet<u64>) -> String {
    match groups.len() {
        0 => String::new(),
        1..=GROUPS_NAMED_MAX => format!(" in {}", Vec::from_iter(groups.iter().map(|id| format!("g{id}"))).join(", ")),
        count => format!(" in {count} groups"),
    }
}

/// The first members that no node reaches.
fn awaited_founders(statuses: &[&NodeStatus], newest: &NodeStatus) -> Vec<u64> {
    let links = || statuses.iter().flat_map(|status| &status.peers);
    let is_reached = |node: &u64| links().any(|peer| peer.node == *node && peer.link() == LinkState::Up);
    let is_alone = |node: &u64| statuses.iter().all(|status| status.node == *node);
    newest.voters.iter().copied().filter(|node| !is_reached(node) && !is_alone(node)).collect()
}
