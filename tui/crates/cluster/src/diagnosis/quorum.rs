//! Diagnosis rules that need the statuses of several nodes. They check that each group has a leader and a quorum, and
//! would survive one more failure.

use std::collections::BTreeSet;

use raftdeck_diagnosis::{Kind, Remedy, replica::at_risk};
use raftdeck_shared::{
    ids::GroupId,
    wire::{LinkState, ProblemCause, Standing},
};

use super::{Finding, merge};
use crate::{
    health::{
        Health,
        groups::{Group, State},
        quorum::Nodes,
    },
    snapshot::Status,
};

const GROUPS_NAMED_MAX: usize = 3;

/// Adds the findings about leaders and quorums to `findings`.
pub(super) fn add(
    findings: &mut Vec<Finding>,
    statuses: &[&Status],
    selected: GroupId,
    name_of: &dyn Fn(u64) -> String,
) {
    let health = Health::of_statuses(statuses.iter().map(|status| status.message()));
    let newest_log_node = health.group(selected).unwrap_or(health.first()).newest;
    let finding =
        |kind: Kind, node: u64, detail: &str| Finding::of(&kind.problem(node, detail), name_of(node), &name_of(node));
    // If there is no newest log, none of the nodes that answer has any data.
    let Some(newest) = statuses.iter().find(|status| Some(status.id()) == newest_log_node) else {
        let (kind, detail) = if all_answer(statuses) {
            (Kind::GroupLost, "the nodes have no data: are their volumes mounted?")
        } else {
            (Kind::CutOff, "it has no data, and no node with data answers")
        };
        return findings.extend(statuses.first().map(|status| finding(kind, status.node, detail)));
    };
    // A new cluster has not held an election yet, so we only report the members that it is waiting for.
    // The others also wait if the first leader becomes unreachable before they have received its first entry.
    let is_new = statuses.iter().all(|status| status.term == 0);
    let first = health.first();
    if is_new || (first.commit == 0 && first.state == State::NoQuorum) {
        for node in unreachable_initial_members(statuses, newest) {
            findings.push(finding(
                Kind::Cause(ProblemCause::AwaitsFounder),
                node,
                "the first election waits for all first members",
            ));
        }
    }
    if is_new {
        return;
    }
    let groups = health.groups();
    // Findings only mention group ids if the cluster has several groups.
    let shown_id = |group: &Group| health.has_several_groups().then_some(group.id.0);
    for (state, kind, words) in [
        (State::Lost, Kind::GroupLost, "all replicas are lost"),
        (State::NoQuorum, Kind::NoQuorum, "no quorum"),
        (State::Stalled, Kind::CommitsStalled, "nothing commits"),
        (State::Electing, Kind::NoLeader, "no leader"),
    ] {
        let affected: Vec<&Group> = groups.iter().filter(|group| group.state == state).collect();
        if affected.is_empty() {
            continue;
        }
        let ids: BTreeSet<u64> = affected.iter().copied().filter_map(shown_id).collect();
        // An election is a problem only if a majority has lacked a leader for some time, or commits have stalled.
        let nodes_without_leader = findings.iter().filter(|finding| is_cut_off_in(finding, &ids)).count();
        let stalled_ms = affected.iter().filter_map(|group| group.stalled_ms).max();
        if state == State::Electing
            && stalled_ms.is_none()
            && affected.iter().all(|group| 2 * nodes_without_leader <= group.network.voters.current.len())
        {
            continue;
        }
        let since_ms = remove_cut_offs(findings, &ids).or(stalled_ms.map(|ms| newest.at_ms.saturating_sub(ms)));
        let detail = format!("{words}{}: requests are refused", in_groups(&ids));
        let mut outage = Finding { since_ms, groups: ids, ..finding(kind, newest.node, &detail) };
        for group in affected.iter().filter(|group| group.state == State::NoQuorum) {
            for node in empty_voters(group) {
                let empty = finding(Kind::Resyncing, node, "has an empty data directory, and cannot vote");
                let empty =
                    Finding { groups: shown_id(group).into_iter().collect(), remedy: Remedy::when_empty(), ..empty };
                merge(findings, empty);
            }
        }
        let stranded = affected.iter().filter(|group| is_stranded(group, findings, statuses));
        let stranded: BTreeSet<u64> = stranded.map(|group| group.id.0).collect();
        if !stranded.is_empty() {
            outage.remedy = Remedy::after_data_loss(&stranded);
        }
        merge(findings, outage);
    }
    // Warn about groups that still commit, but would lose their quorum with one more failure.
    for group in groups.iter().filter(|group| group.state.can_commit() && !group.network.has_spare_vote()) {
        let missing: Nodes =
            &(&group.network.voters.all() | &group.network.awaited) - &group.network.best_connected_voters();
        // If submits are refused already, another problem says so.
        let short = group.network.short_voters().next().filter(|_| group.network.takes_submits());
        if let Some((node, why)) =
            missing.first().map(|node| (*node, None)).or(short.map(|(node, why)| (node, Some(why))))
        {
            let warning = finding(Kind::QuorumAtRisk, node.0, &at_risk(why));
            merge(findings, Finding { groups: shown_id(group).into_iter().collect(), ..warning });
        }
    }
}

fn empty_voters(group: &Group) -> impl Iterator<Item = u64> {
    let empty = group.standings.iter().filter(|(_, standing)| **standing == Standing::Empty);
    empty.filter(|(node, _)| group.network.voters.contains(**node)).map(|(node, _)| node.0)
}

/// Returns true if a group cannot regain its quorum, because all voters answer and too many of them have lost data.
fn is_stranded(group: &Group, findings: &[Finding], statuses: &[&Status]) -> bool {
    let is_in_group = |finding: &&Finding| finding.groups.is_empty() || finding.groups.contains(&group.id.0);
    let rolled_back = findings.iter().filter(|finding| finding.kind == Kind::RolledBack).filter(is_in_group).count();
    let voters = group.network.voters.all();
    let all_voters_answer = voters.iter().all(|voter| statuses.iter().any(|status| status.id() == *voter));
    let lacking = voters.iter().filter(|voter| group.lacking_standing(**voter).is_some()).count();
    // Voters with corrupt files have a remedy of their own, so we count them only beside an empty one.
    let lost = if empty_voters(group).next().is_some() { lacking } else { rolled_back };
    group.state == State::NoQuorum && all_voters_answer && lost > 0 && 2 * lost >= voters.len()
}

/// Returns true if we have a status from every known member.
fn all_answer(statuses: &[&Status]) -> bool {
    let mut known = statuses.iter().flat_map(|status| &status.known).peekable();
    // An empty member list proves little: the console clears `known` in its statuses, and a single empty node may
    // just be waiting to join.
    (known.peek().is_some() || statuses.len() > 1)
        && known.all(|known| statuses.iter().any(|status| status.node == known.node))
}

/// An empty `groups` means that the cluster has only one group.
fn is_cut_off_in(finding: &Finding, groups: &BTreeSet<u64>) -> bool {
    finding.kind == Kind::CutOff && (groups.is_empty() || !finding.groups.is_disjoint(groups))
}

/// If a whole group has no leader, no individual node is cut off. Removes those findings for `groups`, and returns when
/// the last node lost its leader.
fn remove_cut_offs(findings: &mut Vec<Finding>, groups: &BTreeSet<u64>) -> Option<u64> {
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

/// Returns the initial members that no node can reach.
fn unreachable_initial_members(statuses: &[&Status], newest: &Status) -> Vec<u64> {
    let links = || statuses.iter().flat_map(|status| &status.peers);
    let is_reached = |node: &u64| links().any(|peer| peer.node == *node && peer.link() == LinkState::Up);
    let is_alone = |node: &u64| statuses.iter().all(|status| status.node == *node);
    newest.voters.iter().copied().filter(|node| !is_reached(node) && !is_alone(node)).collect()
}
