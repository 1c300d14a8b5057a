//! Builds incidents from the journals of whichever nodes answer. An incident is a problem with a start and an end.
//!
//! All times come from the nodes' clocks. What has ended does not depend on who the members are today.

use std::{cmp::Reverse, collections::BTreeMap};

use raftdeck_diagnosis::{Identity, Kind, Rank, Severity};
use raftdeck_shared::{
    ids::NodeId,
    wire::{Downtime, JournalRecord, LeaderGap, Problem, ProblemCause, Reason, Role, observation::What},
};
use serde::{Serialize, Serializer};

use super::{
    effects,
    finding::{Finding, FindingJson},
};
use crate::snapshot::Snapshot;

/// Maximum number of problems that we keep. The same limit applies to downtimes, and to periods without a leader.
const RECORDS_MAX: usize = 5_000;

/// Journals of 0.7.0 and earlier do not mark transfers. There, a shorter period without a leader counts as one.
const UNMARKED_TRANSFER_MS_MAX: u64 = 250;
/// A planned stop shorter than this is just a restart, not an incident.
pub(crate) const RESTART_MS_MAX: u64 = 3_000;

/// Maximum time between a cause and its effect being noticed.
const RELATED_MS: u64 = 30_000;

/// The end time of an incident that has not ended yet.
const ONGOING: u64 = u64::MAX;

#[derive(Clone, Debug)]
pub struct Incident {
    pub finding: Finding,
    until_ms: u64,
    /// True if the node really was down, and did not just seem so to an isolated peer. Either the node recorded the
    /// downtime itself, or the current diagnosis says that it is down.
    is_downtime: bool,
}

impl Serialize for Incident {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct IncidentJson<'a> {
            #[serde(flatten)]
            finding: FindingJson<'a>,
            until_ms: Option<u64>,
            effects: Vec<String>,
        }
        let effects = self.finding.effects.iter().map(|effect| effect.kind.name()).collect();
        IncidentJson { finding: self.finding.to_json(None), until_ms: self.until_ms(), effects }.serialize(serializer)
    }
}

impl Incident {
    pub fn since_ms(&self) -> u64 {
        self.finding.since_ms.unwrap_or(0)
    }

    /// Returns when the incident ended, or `None` if it is ongoing.
    pub fn until_ms(&self) -> Option<u64> {
        (self.until_ms != ONGOING).then_some(self.until_ms)
    }

    pub(crate) fn is_downtime(&self) -> bool {
        self.is_downtime
    }

    /// Returns true if `next` belongs to the same incident. Late or lost work in a queue is one incident, even if its
    /// explanation changes. A problem that names no handler applies to all handlers of its queue.
    fn is_continued_by(&self, next: &Incident) -> bool {
        let own = &self.finding;
        let other = &next.finding;
        // Whatever the peers saw of a node's downtime, it was one outage.
        if (self.is_downtime || next.is_downtime)
            && own.kind.is_connection_failure()
            && other.kind.is_connection_failure()
        {
            return own.object == other.object;
        }
        let are_schedules = own.kind == Kind::ScheduleFailing && other.kind == Kind::ScheduleFailing;
        // Jobs waiting behind their keys are an effect of late work, not an explanation for it.
        let is_explanation = |kind: Kind| kind.is_job_problem() && kind != Kind::HeldByKeys;
        if is_explanation(own.kind) && is_explanation(other.kind) && !are_schedules {
            return own.queue == other.queue
                && (own.handler == other.handler || own.handler.is_empty() || other.handler.is_empty());
        }
        own.is_same(other) && own.handler == other.handler
    }

    /// Returns true if `other` is an effect or a duplicate of this incident, and should be nested under it.
    fn subsumes(&self, other: &Incident) -> bool {
        // An outage remains a separate incident with its own times, whatever caused it.
        if other.finding.kind == Kind::NoLeader || other.is_downtime {
            return false;
        }
        let is_leaderless = matches!(self.finding.kind, Kind::NoLeader | Kind::NoQuorum);
        let is_related = effects::is_duplicate_of(&other.finding, &self.finding)
            || effects::explains(&self.finding, &other.finding)
            || (is_leaderless
                && other.finding.kind == Kind::CutOff
                && other.until_ms <= self.until_ms.saturating_add(RESTART_MS_MAX));
        let overlaps = other.since_ms() <= self.until_ms && self.since_ms() <= other.until_ms;
        is_related
            && !effects::is_duplicate_of(&self.finding, &other.finding)
            && overlaps
            && other.until_ms <= self.until_ms.saturating_add(RELATED_MS)
    }
}

/// One problem, merged from the journal records of all nodes that reported it.
#[derive(Clone, Debug)]
struct MergedProblem {
    /// The problem's highest-ranking description. Among records of equal rank, the earliest wins.
    problem: Problem,
    /// The rank and time of the record that `problem` came from. `None` if we have only seen the record of the
    /// problem's end, whose text may describe the recovery instead.
    description_rank: Option<(Rank, Reverse<u64>)>,
    severity: Severity,
    reporters: BTreeMap<u64, NodeRecord>,
}

/// One node's latest record of when a problem began and ended.
#[derive(Clone, Copy, Debug, Default)]
struct NodeRecord {
    started_ms: u64,
    is_copy: bool,
    ended_ms: Option<u64>,
}

impl MergedProblem {
    /// Returns when the problem ended. Followers learn of the end after the leader, so we take the earliest end. But we
    /// skip an end if another node found the problem again afterwards.
    fn until_ms(&self) -> u64 {
        let is_found_after = |node: u64, ms: u64| {
            self.reporters
                .iter()
                .any(|(other, node_record)| *other != node && !node_record.is_copy && node_record.started_ms > ms)
        };
        let ends = self
            .reporters
            .iter()
            .filter_map(|(node, node_record)| node_record.ended_ms.filter(|ms| !is_found_after(*node, *ms)));
        ends.min().unwrap_or(ONGOING)
    }
}

#[derive(Clone, Copy, Debug)]
struct Current<'a> {
    snapshot: &'a Snapshot,
    findings: &'a [Finding],
}

/// The journal records that incidents are built from. It is safe to add a record more than once.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// Keyed by start time.
    problems: BTreeMap<(u64, Identity), MergedProblem>,
    /// Keyed by end time and node.
    downtimes: BTreeMap<(u64, u64), Downtime>,
    /// Keyed by the term of the next leader, the group and the reporter.
    gaps: BTreeMap<(u64, u64, u64), LeaderGap>,
    /// For each term and group: whether its candidate was asked to take over.
    handovers: BTreeMap<(u64, u64), bool>,
}

impl History {
    pub fn add(&mut self, node: u64, record: &JournalRecord) {
        if let Some(change) = &record.problem
            && let Some(problem) = &change.problem
            // Skip this one, since the missing voter is already an incident.
            && Kind::of(problem) != Kind::QuorumAtRisk
        {
            let new = || MergedProblem {
                problem: problem.clone(),
                description_rank: None,
                severity: Severity::Warning,
                reporters: BTreeMap::new(),
            };
            let merged = self.problems.entry((problem.since_ms, Identity::of(problem))).or_insert_with(new);
            merged.severity = merged.severity.max(Severity::of(problem));
            let description_rank = Some((Rank::of(problem), Reverse(record.at_ms)));
            if !change.ended && description_rank > merged.description_rank {
                merged.problem = problem.clone();
                merged.description_rank = description_rank;
            }
            let node_record = merged.reporters.entry(node).or_default();
            if change.ended {
                node_record.ended_ms = Some(record.at_ms);
            } else {
                *node_record = NodeRecord { started_ms: record.at_ms, is_copy: problem.node != node, ended_ms: None };
            }
        }
        if let Some(downtime) = record.downtime {
            self.downtimes.insert((downtime.until_ms, node), downtime);
        }
        if let Some(gap) = record.gap.filter(|gap| gap.term_after > gap.term_before) {
            self.gaps.insert((gap.term_after, gap.group, node), gap);
        }
        if let Some(observation) = &record.observation
            && let Some(What::RoleChanged(changed)) = &observation.what
            && changed.role() == Role::Candidate
            && let Some(cause) = changed.cause
        {
            *self.handovers.entry((observation.term, observation.group)).or_default() |=
                cause.reason() == Reason::Transfer;
        }
        evict_oldest(&mut self.handovers);
        evict_oldest(&mut self.problems);
        evict_oldest(&mut self.downtimes);
        evict_oldest(&mut self.gaps);
    }

    pub(crate) fn downtimes(&self) -> impl Iterator<Item = (NodeId, &Downtime)> {
        self.downtimes.iter().map(|((_, node), downtime)| (NodeId(*node), downtime))
    }

    /// Returns the incidents, newest first.
    pub fn incidents(&self, snapshot: &Snapshot, findings: &[Finding]) -> Vec<Incident> {
        let current = Current { snapshot, findings };
        let mut all = Vec::from_iter(self.problems.values().map(|merged| self.problem_incident(merged, current)));
        for ((_, node), downtime) in &self.downtimes {
            if downtime.crashed || downtime.until_ms.saturating_sub(downtime.since_ms) >= RESTART_MS_MAX {
                let detail = if downtime.crashed { "was down after a crash" } else { "was down" };
                let problem = Problem {
                    since_ms: downtime.since_ms,
                    ..Kind::Cause(ProblemCause::ClosedPort).problem(*node, detail)
                };
                all.push(Incident { is_downtime: true, ..new_incident(&problem, downtime.until_ms, current) });
            }
        }
        all.extend(self.outages(snapshot, findings));
        all.sort_by_key(Incident::since_ms);
        let mut all = nest_effects(merge_overlapping(all));
        all.sort_by_key(|incident| Reverse(incident.since_ms()));
        all
    }

    /// Returns the periods without a leader, whatever has caused them, oldest first.
    pub(crate) fn outages(&self, snapshot: &Snapshot, findings: &[Finding]) -> Vec<Incident> {
        let current = Current { snapshot, findings };
        let gaps = Vec::from_iter(self.gaps.iter().map(|((_, _, node), gap)| (*node, gap)));
        let elections = gaps.chunk_by(|(_, a), (_, b)| (a.term_after, a.group) == (b.term_after, b.group));
        let mut all = Vec::from_iter(elections.filter_map(|records| self.outage(records, current)));
        // Nobody has recorded an outage that still lasts.
        for finding in findings.iter().flat_map(Finding::with_effects) {
            if matches!(finding.kind, Kind::NoQuorum | Kind::NoLeader) && finding.since_ms.is_some() {
                let finding = Finding { effects: Vec::new(), ..finding.clone() };
                all.push(Incident { finding, until_ms: ONGOING, is_downtime: false });
            }
        }
        all.sort_by_key(Incident::since_ms);
        merge_overlapping(all)
    }

    /// Combines the nodes' records of one election. A node may have lost the old leader before the others did, or found
    /// the new one after them, so the outage is the period that they have in common.
    fn outage(&self, records: &[(u64, &LeaderGap)], current: Current<'_>) -> Option<Incident> {
        let gaps = || records.iter().map(|(_, gap)| gap);
        let until_ms = gaps().filter_map(|gap| gap.until_ms).min()?;
        let since_ms = gaps().map(|gap| gap.since_ms).filter(|since_ms| *since_ms < until_ms).max()?;
        let (node, gap) = records[0];
        // A voter that is asked before it has missed its leader takes the election for a handover. The candidate knows.
        let is_handover = self.handovers.get(&(gap.term_after, gap.group)) != Some(&false)
            && gaps().any(|gap| gap.transfer.unwrap_or(until_ms - since_ms < UNMARKED_TRANSFER_MS_MAX));
        if is_handover {
            return None;
        }
        let (kind, detail) =
            if gaps().all(|gap| gap.no_quorum) { (Kind::NoQuorum, "no quorum") } else { (Kind::NoLeader, "no leader") };
        let group = if current.snapshot.health.has_several_groups() { gap.group } else { 0 };
        Some(new_incident(&Problem { since_ms, group, ..kind.problem(node, detail) }, until_ms, current))
    }

    /// Converts a recorded problem into an incident, and estimates its end if no node recorded one.
    fn problem_incident(&self, merged: &MergedProblem, current: Current<'_>) -> Incident {
        let mut incident = new_incident(&merged.problem, merged.until_ms(), current);
        let finding = &mut incident.finding;
        finding.own_severity = merged.severity;
        if finding.queue.is_empty() {
            finding.seen_from = merged
                .reporters
                .keys()
                .filter(|node| **node != merged.problem.node)
                .map(|node| current.snapshot.name(NodeId(*node)))
                .collect();
        }
        if incident.until_ms != ONGOING {
            return incident;
        }
        let is_down_now = |now: &Finding| now.kind.is_connection_failure() && now.object == finding.object;
        incident.is_downtime = finding.kind.is_connection_failure() && current.findings.iter().any(is_down_now);
        // Without a leader nobody reports a queue's problems, so we cannot tell whether this one has ended.
        if !finding.queue.is_empty() && merged.problem.critical.is_some() {
            return incident;
        }
        let mut current_findings = current.findings.iter().flat_map(Finding::with_effects);
        let is_reported = current
            .snapshot
            .statuses()
            .flat_map(|status| &status.problems)
            .any(|problem| problem.since_ms == merged.problem.since_ms && problem.kind == merged.problem.kind);
        let is_current = current_findings.any(|now| now.is_same(finding) && now.since_ms <= finding.since_ms);
        if !is_current && !is_reported {
            // The reporters stopped without recording the end. Assume that it ended when the last of them stopped.
            let ends = merged.reporters.iter().map(|(node, node_record)| {
                self.next_stop_ms(*node, node_record.started_ms).unwrap_or(node_record.started_ms)
            });
            incident.until_ms = ends.max().unwrap_or(ONGOING);
        }
        incident
    }

    /// Returns when the node went down, for its first downtime that ended after `after_ms`.
    fn next_stop_ms(&self, node: u64, after_ms: u64) -> Option<u64> {
        let mut later = self.downtimes.range((after_ms.saturating_add(1), 0)..);
        later.find(|((_, down_node), _)| *down_node == node).map(|(_, downtime)| downtime.since_ms)
    }
}

/// Creates an incident with no reporter other than the affected node.
fn new_incident(problem: &Problem, until_ms: u64, current: Current<'_>) -> Incident {
    let node = current.snapshot.name(NodeId(problem.node));
    Incident { finding: Finding::of(problem, node.clone(), &node), until_ms, is_downtime: false }
}

/// Merges overlapping reports of the same problem. The input and the output are sorted by start time.
fn merge_overlapping(all: Vec<Incident>) -> Vec<Incident> {
    let mut joined: Vec<Incident> = Vec::new();
    let mut open: Vec<usize> = Vec::new();
    for mut next in all {
        open.retain(|position| next.since_ms() <= joined[*position].until_ms);
        if let Some(&position) = open.iter().find(|position| joined[**position].is_continued_by(&next)) {
            let first = &mut joined[position];
            first.until_ms = first.until_ms.max(next.until_ms);
            let rank = |incident: &Incident| {
                (incident.is_downtime, Rank::new(incident.finding.own_severity, incident.finding.kind))
            };
            if rank(&next) > rank(first) {
                std::mem::swap(&mut first.finding, &mut next.finding);
            }
            first.is_downtime |= next.is_downtime;
            first.finding.merge_report(next.finding);
        } else {
            open.push(joined.len());
            joined.push(next);
        }
    }
    joined
}

/// Nests each incident under the incident that caused it, if any. The input must be sorted by start time.
fn nest_effects(mut all: Vec<Incident>) -> Vec<Incident> {
    let starts = Vec::from_iter(all.iter().map(Incident::since_ms));
    let relatives = effects::Relatives::of(all.iter().map(|incident| &incident.finding));
    let mut causes = Vec::from_iter(all.iter().map(|effect| {
        // Only an incident that began within `RELATED_MS` of the effect can be its cause.
        let first = starts.partition_point(|ms| ms.saturating_add(RELATED_MS) < effect.since_ms());
        let end = starts.partition_point(|ms| *ms <= effect.since_ms().saturating_add(RELATED_MS));
        relatives.find(&effect.finding, first..end, |cause| all[cause].subsumes(effect))
    }));
    // A node that had fallen silent well before an incident is one of its causes, whatever was seen of it later.
    for (position, silent) in all.iter().enumerate().filter(|(_, incident)| incident.finding.kind == Kind::Silent) {
        let root = &all[effects::root(&causes, position)];
        let is_own = |other: &Incident| other.finding.object == silent.finding.object;
        if !is_own(root) && silent.since_ms().saturating_add(RESTART_MS_MAX) < root.since_ms() {
            let precise = causes[position].filter(|cause| is_own(&all[*cause])).unwrap_or(position);
            causes[precise] = None;
        }
    }
    let roots = Vec::from_iter((0..all.len()).map(|position| effects::root(&causes, position)));
    for (position, root) in roots.iter().enumerate().filter(|(position, root)| position != *root) {
        let effect = all[position].finding.clone();
        let cause = &mut all[*root].finding;
        // The effect may be noticed first: a node misses heartbeats before connections to it time out.
        if effect.object == cause.object {
            cause.since_ms = cause.since_ms.min(effect.since_ms);
        }
        cause.effects.push(effect);
    }
    all.into_iter()
        .enumerate()
        .filter(|(position, _)| roots[*position] == *position)
        .map(|(_, incident)| incident)
        .collect()
}

fn evict_oldest<K: Ord, V>(records: &mut BTreeMap<K, V>) {
    if records.len() > RECORDS_MAX {
        records.pop_first();
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::ProblemChange;

    use super::*;

    fn add(history: &mut History, node: u64, kind: Kind) {
        for (at_ms, ended) in [(1_000, false), (20_000, true)] {
            let problem = Some(Problem { since_ms: 1_000, ..kind.problem(node, "seen") });
            history.add(
                1,
                &JournalRecord { at_ms, problem: Some(ProblemChange { problem, ended }), ..Default::default() },
            );
        }
    }

    fn summaries(history: &History) -> Vec<String> {
        let incidents = history.incidents(&Snapshot::default(), &[]);
        incidents.iter().map(|incident| incident.finding.summary()).collect()
    }

    #[test]
    fn a_crash_is_no_effect_of_the_isolation_that_it_causes() {
        let mut history = History::default();
        add(&mut history, 1, Kind::CutOff);
        add(&mut history, 3, Kind::Cause(ProblemCause::ClosedPort));
        assert_eq!(summaries(&history), ["seen"]);
        let downtime = Some(Downtime { since_ms: 900, until_ms: 19_000, crashed: true });
        history.add(3, &JournalRecord { downtime, ..Default::default() });
        assert_eq!(summaries(&history), ["seen", "was down after a crash"]);
    }

    #[test]
    fn a_power_cut_is_one_incident() {
        let mut history = History::default();
        add(&mut history, 3, Kind::Cause(ProblemCause::NoAnswer));
        let downtime = Some(Downtime { since_ms: 1_100, until_ms: 19_000, crashed: true });
        history.add(3, &JournalRecord { downtime, ..Default::default() });
        assert_eq!(summaries(&history), ["was down after a crash"]);
    }

    #[test]
    fn a_node_that_is_still_down_is_no_effect_of_the_isolation_that_it_causes() {
        let mut history = History::default();
        let down = Kind::Cause(ProblemCause::ClosedPort).problem(3, "down");
        let cut_off = Kind::CutOff.problem(1, "cut off");
        let findings = [(&down, "n3"), (&cut_off, "n1")].map(|(problem, node)| Finding::of(problem, node.into(), "n1"));
        for problem in [down, cut_off] {
            let change = ProblemChange { problem: Some(problem), ended: false };
            history.add(1, &JournalRecord { at_ms: 1_000, problem: Some(change), ..Default::default() });
        }
        assert_eq!(history.incidents(&Snapshot::default(), &findings).len(), 2);
    }

    #[test]
    fn an_incident_keeps_its_worst_explanation_in_any_order_of_records() {
        let explanations = [
            (1_000, Kind::NoWorker, false, "a deploy"),
            (2_000, Kind::HandlerFailing, true, "one job fails"),
            (3_000, Kind::NoWorker, true, "all workers are gone"),
            (4_000, Kind::NoWorker, true, "as a follower has copied it"),
            (5_000, Kind::Backlog, true, "catching up"),
        ];
        // If each has its own start time, they are separate, overlapping problems.
        for has_own_starts in [false, true] {
            let mut records = explanations.map(|(at_ms, kind, is_critical, detail)| {
                let since_ms = if has_own_starts { at_ms } else { 1_000 };
                let problem = Problem { queue: "mail".into(), critical: Some(is_critical), ..kind.problem(1, detail) };
                let change = ProblemChange { problem: Some(Problem { since_ms, ..problem }), ended: false };
                JournalRecord { at_ms, problem: Some(change), ..Default::default() }
            });
            for _ in 0..records.len() {
                records.rotate_left(1);
                let mut history = History::default();
                records.iter().for_each(|record| history.add(1, record));
                assert_eq!(summaries(&history), ["all workers are gone"]);
            }
        }
    }

    #[test]
    fn jobs_behind_their_keys_do_not_replace_the_run_that_holds_them_up() {
        let mut history = History::default();
        for (kind, handler, is_critical) in [(Kind::JobStuck, "send", false), (Kind::HeldByKeys, "", true)] {
            let problem = Problem {
                queue: "mail".into(),
                handler: handler.into(),
                since_ms: 1_000,
                critical: Some(is_critical),
                ..kind.problem(1, kind.name())
            };
            let change = ProblemChange { problem: Some(problem), ended: false };
            history.add(1, &JournalRecord { at_ms: 1_000, problem: Some(change), ..Default::default() });
        }
        assert_eq!(summaries(&history), ["job_stuck"]);
    }

    #[test]
    fn refused_writes_are_named_with_their_cause() {
        let mut history = History::default();
        add(&mut history, 1, Kind::LowDisk);
        add(&mut history, 1, Kind::WritesRefused);
        assert_eq!(summaries(&history), ["writes are refused; seen"]);
    }
}
