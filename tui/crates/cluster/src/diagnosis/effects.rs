//! Works out which problems cause which, and the order in which to list them.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use raftdeck_diagnosis::Kind;
use raftdeck_jobs::user_of_worker;
use raftdeck_shared::wire::ProblemCause;

use super::Finding;

/// Drops redundant findings, nests each effect under its root cause, and sorts the worst problems first.
pub(super) fn arrange(mut all: Vec<Finding>, is_injected: impl Fn(&Finding) -> bool) -> Vec<Finding> {
    // The leader notices a silent node long before connections to it time out, so its report has the true start time.
    for silent in Vec::from_iter(all.iter().filter(|finding| finding.kind == Kind::Silent).cloned()) {
        for precise in all.iter_mut().filter(|other| is_duplicate_of(&silent, other)) {
            precise.since_ms = precise.since_ms.into_iter().chain(silent.since_ms).min();
        }
    }
    let relatives = Relatives::of(all.iter());
    let is_duplicate =
        |finding| relatives.find(finding, 0..all.len(), |other| is_duplicate_of(finding, &all[other])).is_some();
    let duplicates: Vec<bool> = all.iter().map(is_duplicate).collect();
    let mut all: Vec<Finding> =
        all.into_iter().zip(duplicates).filter(|(_, is_duplicate)| !is_duplicate).map(|(finding, _)| finding).collect();
    all.sort_by_key(|finding| finding.kind);

    // Give each finding at most one direct cause: another finding that explains it, or else the injected faults.
    let faults = all.iter().position(|finding| finding.kind == Kind::FaultInjected);
    let relatives = Relatives::of(all.iter());
    let cause = |effect| {
        let injected = if faults.is_some() && is_injected(effect) { faults } else { None };
        relatives.find(effect, 0..all.len(), |cause| explains(&all[cause], effect)).or(injected)
    };
    let causes: Vec<Option<usize>> = all.iter().map(cause).collect();
    let roots: Vec<usize> = (0..all.len()).map(|index| root(&causes, index)).collect();
    let mut arranged = Vec::new();
    for (index, finding) in all.iter().enumerate() {
        // List only root causes. A missing vote with no known cause is just a node that is still connecting.
        if roots[index] != index || finding.kind == Kind::QuorumAtRisk {
            continue;
        }
        let effects = (0..all.len()).filter(|other| *other != index && roots[*other] == index);
        let effects: Vec<Finding> = effects.map(|other| all[other].clone()).collect();
        // An effect may be noticed before its cause: a node misses its leader before connections to that node time out.
        let early = effects.iter().filter(|effect| effect.kind == Kind::CutOff);
        let since_ms = early.chain([finding]).filter_map(|finding| finding.since_ms).min();
        arranged.push(Finding { effects, since_ms, ..finding.clone() });
    }
    arranged.sort_by_cached_key(|finding| (Reverse(finding.severity()), finding.kind, finding.object.clone()));
    arranged
}

/// Finds the findings that may explain or repeat another one. A thousand queues can each have a problem with their
/// jobs, which only explains other problems of the same queue.
pub(super) struct Relatives<'a> {
    /// The positions of the problems with jobs, by their queues. The empty name has all other findings.
    by_queue: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Relatives<'a> {
    pub(super) fn of(findings: impl Iterator<Item = &'a Finding>) -> Relatives<'a> {
        let mut by_queue: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (position, finding) in findings.enumerate() {
            let queue = if finding.kind.is_job_problem() { finding.queue.as_str() } else { "" };
            by_queue.entry(queue).or_default().push(position);
        }
        Relatives { by_queue }
    }

    /// Returns the first position in `range` that may be related to `effect`, and for which `is_related` holds.
    pub(super) fn find(
        &self,
        effect: &Finding,
        range: Range<usize>,
        is_related: impl Fn(usize) -> bool,
    ) -> Option<usize> {
        let first_in = |queue: &str| {
            let positions = self.by_queue.get(queue)?;
            let from_start = &positions[positions.partition_point(|position| *position < range.start)..];
            from_start
                .iter()
                .copied()
                .take_while(|position| *position < range.end)
                .find(|position| is_related(*position))
        };
        first_in("").into_iter().chain(first_in(&effect.queue)).min()
    }
}

/// Follows the chain of causes from `start` to its root. If the chain is a cycle, as with two isolated nodes that
/// explain each other, `start` is its own root.
pub(super) fn root(causes: &[Option<usize>], start: usize) -> usize {
    let mut chain = std::iter::successors(Some(start), |index| causes[*index]).take(causes.len());
    chain.find(|index| causes[*index].is_none()).unwrap_or(start)
}

/// Returns true if `finding` only says what `other` says, but less precisely.
pub(super) fn is_duplicate_of(finding: &Finding, other: &Finding) -> bool {
    finding.object == other.object
        && match finding.kind {
            Kind::Unreachable => other.kind.is_connection_failure() || other.kind == Kind::Silent,
            Kind::NearLimit => other.kind == Kind::QueueFull,
            Kind::Silent | Kind::FollowerBehind => other.kind.is_connection_failure() || other.kind == Kind::CutOff,
            _ => false,
        }
}

/// Returns true if `cause` is a plausible reason for `effect`.
pub(super) fn explains(cause: &Finding, effect: &Finding) -> bool {
    // To an isolated node, all others seem to be down.
    if effect.kind.is_connection_failure() {
        return cause.kind == Kind::CutOff && effect.seen_from == std::slice::from_ref(&cause.node);
    }
    let is_same_object = cause.object == effect.object;
    let is_same_queue = cause.kind.is_job_problem() && cause.queue == effect.queue;
    let is_absent = cause.kind.is_connection_failure() || matches!(cause.kind, Kind::Unreachable | Kind::Silent);
    let is_slow = matches!(cause.kind, Kind::SlowDisk | Kind::SlowLink | Kind::Cause(ProblemCause::TooFar));
    let has_bad_disk =
        matches!(cause.kind, Kind::LowDisk | Kind::Corrupt | Kind::RolledBack | Kind::Resyncing | Kind::SecondCopy);
    match effect.kind {
        Kind::CutOff => is_same_object && (is_absent || matches!(cause.kind, Kind::SecondCopy | Kind::SlowDisk)),
        Kind::OlderRelease => is_same_object && (is_absent || cause.kind == Kind::SecondCopy),
        Kind::Silent => is_same_object && cause.kind == Kind::SlowDisk,
        Kind::QuorumAtRisk => {
            is_same_object
                && (is_absent
                    || has_bad_disk
                    || matches!(cause.kind, Kind::CutOff | Kind::SlowDisk | Kind::FollowerBehind))
        }
        Kind::CommitsStalled => cause.kind == Kind::NoQuorum,
        Kind::FollowerBehind => is_same_object && (is_absent || is_slow || has_bad_disk),
        Kind::WritesRefused => {
            is_same_object && matches!(cause.kind, Kind::LowDisk | Kind::Cause(ProblemCause::Memory))
        }
        Kind::SlowCommits | Kind::Overloaded | Kind::FrequentElections | Kind::NoLeader => is_slow,
        Kind::LimitReached => cause.kind == Kind::QueueFull && cause.node == effect.node,
        Kind::UnknownOutcomes => matches!(cause.kind, Kind::FrequentElections | Kind::NoQuorum),
        Kind::ForwardsFail => is_same_object && is_absent,
        Kind::NoWorker => match cause.kind {
            Kind::HandlerUnavailable => cause.handler == effect.handler,
            Kind::CredentialRefused => user_of_worker(&effect.worker) == Some(cause.object.name()),
            _ => false,
        },
        Kind::HeldByKeys => is_same_queue && cause.kind != Kind::HeldByKeys,
        Kind::QueueFull | Kind::NearLimit => is_same_queue,
        _ => false,
    }
}
