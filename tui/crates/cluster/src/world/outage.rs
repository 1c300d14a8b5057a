//! Measures the cost of deliberate faults: the time without a leader, the stall in commits, and the time to recover.
//!
//! An outage begins with an operator's command or with a fault that a node reports. Causes within two seconds of each
//! other belong to one outage. If outages overlap, the measurements count for both. All times come from the nodes'
//! clocks. We only count a stall while the leader has uncommitted entries or there is no leader, so idle time is not a
//! stall.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftdeck_shared::ids::Term;
use raftdeck_text::format_span_ms;

const KEPT_MAX: usize = 100;

/// Causes within this time belong to one outage.
const MERGE_WINDOW_MS: u64 = 2_000;

const CAUSES_MAX: usize = 6;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outage {
    /// When the outage began, in Unix time.
    pub at_ms: u64,
    causes: Vec<String>,
    /// For each node, the peers that it was cut off from.
    cuts: BTreeMap<String, BTreeSet<String>>,
    /// True if a command caused the outage. The command describes the faults, so we ignore the nodes' reports.
    is_commanded: bool,
    /// The total time without a leader.
    pub leaderless_ms: u64,
    /// The longest wait for a commit.
    pub stall_ms: Option<u64>,
    /// The time from the start to the new leader's first commit. If the leader did not change, the wait for the first
    /// commit.
    pub recovered_ms: Option<u64>,
    /// The number of this console's submits that were refused.
    pub refused: u64,
    /// The time until all faults had ended and all nodes were back.
    pub over_ms: Option<u64>,
    /// True if another outage was open at the same time.
    pub overlaps: bool,
    /// Commits in terms before this one do not count as recovery.
    term: Term,
    last_ms: u64,
}

impl Outage {
    fn caused_by(&mut self, cause: Cause) {
        match cause {
            _ if self.is_commanded => {}
            Cause::Other(what) => self.add(what),
            Cause::Cut(a, b) => {
                self.cuts.entry(a.clone()).or_default().insert(b.clone());
                self.cuts.entry(b).or_default().insert(a);
            }
        }
    }

    /// Describes the outage's causes. Nodes that were cut off from the same peers are named as one side.
    pub fn name(&self) -> String {
        let mut causes = Vec::new();
        let mut cuts = self.cuts.clone();
        let names = |nodes: &BTreeSet<String>| Vec::from_iter(nodes.iter().map(String::as_str)).join(" ");
        // Repeatedly take the node with the most cuts, and group it with all nodes that have the same cuts.
        while let Some(peers) =
            cuts.values().rev().max_by_key(|peers| peers.len()).filter(|peers| !peers.is_empty()).cloned()
        {
            let side: BTreeSet<String> =
                cuts.extract_if(.., |_, cut_from| *cut_from == peers).map(|(node, _)| node).collect();
            cuts.values_mut().for_each(|cut_from| cut_from.retain(|peer| !side.contains(peer)));
            causes.push(format!("{} cut from {}", names(&side), names(&peers)));
        }
        [causes, self.causes.clone()].concat().join("; ")
    }

    /// Describes the measurements, such as `no leader for 300 ms`.
    pub fn cost(&self) -> String {
        let leaderless_ms = (self.leaderless_ms > 0).then_some(self.leaderless_ms);
        let times = [
            ("no leader for", leaderless_ms),
            ("no commit for", self.stall_ms),
            ("recovered after", self.recovered_ms),
        ];
        let mut parts =
            Vec::from_iter(times.into_iter().filter_map(|(what, ms)| Some(format!("{what} {}", format_span_ms(ms?)))));
        if self.refused > 0 {
            parts.push(format!("{} refused", self.refused));
        }
        if self.overlaps {
            parts.push("overlaps another".to_owned());
        }
        parts.join(", ")
    }

    fn add(&mut self, cause: String) {
        if self.causes.len() < CAUSES_MAX && !self.causes.contains(&cause) {
            self.causes.push(cause);
        }
    }
}

/// A fault that a node has reported.
#[derive(Debug)]
pub enum Cause {
    /// The link between these two nodes was cut.
    Cut(String, String),
    Other(String),
}

#[derive(Clone, Debug, Default)]
pub struct Outages {
    all: VecDeque<Outage>,
    /// The newest term that has a commit, and the time of its first commit.
    committed: Option<(Term, u64)>,
    /// The term and index of the newest leader's last entry.
    appended: (Term, u64),
    awaited_since_ms: Option<u64>,
}

impl Outages {
    pub fn newest(&self) -> impl Iterator<Item = &Outage> {
        self.all.iter().rev()
    }

    /// Records a command. It begins a new outage, or is added as a cause of one that has only just begun.
    pub fn begin(&mut self, at_ms: u64, what: String) {
        let outage = self.outage_at(at_ms);
        outage.is_commanded = true;
        outage.add(what);
    }

    pub fn fault(&mut self, at_ms: u64, cause: Cause) {
        self.outage_at(at_ms).caused_by(cause);
    }

    /// Returns the outage that a cause at `at_ms` belongs to, creating it if needed.
    fn outage_at(&mut self, at_ms: u64) -> &mut Outage {
        if self.all.back().is_none_or(|last| at_ms.saturating_sub(last.last_ms) > MERGE_WINDOW_MS) {
            let overlaps = self.open().next().is_some();
            self.open().for_each(|open| open.overlaps = true);
            let term = self.committed.map_or(Term(0), |(term, _)| term);
            self.all.push_back(Outage { at_ms, overlaps, term, ..Outage::default() });
            self.all.drain(..self.all.len().saturating_sub(KEPT_MAX));
        }
        let outage = self.all.back_mut().expect("there is one now");
        outage.last_ms = outage.last_ms.max(at_ms);
        outage
    }

    fn open(&mut self) -> impl Iterator<Item = &mut Outage> {
        self.all.iter_mut().filter(|outage| outage.over_ms.is_none())
    }

    /// Records that a leader has appended entries, which now await a commit.
    pub fn appended(&mut self, at_ms: u64, term: Term, last: u64) {
        if (term, last) > self.appended {
            self.appended = (term, last);
            self.awaited_since_ms.get_or_insert(at_ms);
        }
    }

    /// Records a leader's commit, which ends the current stall of each open outage.
    pub fn committed(&mut self, at_ms: u64, term: Term, index: u64) {
        // If some entries are still uncommitted, the wait for the next commit starts now.
        let has_uncommitted = self.appended > (term, index);
        let since_ms = self.awaited_since_ms;
        self.awaited_since_ms = has_uncommitted.then_some(at_ms);
        for open in self.open().filter(|outage| at_ms > outage.at_ms) {
            let waited_ms = at_ms.saturating_sub(since_ms.unwrap_or(at_ms).max(open.at_ms));
            open.stall_ms = open.stall_ms.max(Some(waited_ms));
            if term >= open.term {
                open.recovered_ms.get_or_insert(if open.leaderless_ms > 0 { at_ms - open.at_ms } else { waited_ms });
            }
        }
        if self.committed.is_none_or(|(known, _)| known < term) {
            self.committed = Some((term, at_ms));
        }
    }

    /// Records that a leader was elected after `leaderless_ms` without one. The new leader may have committed already.
    pub fn leader_changed(&mut self, term: Term, leaderless_ms: u64, elected_at_ms: u64) {
        let lost_ms = elected_at_ms.saturating_sub(leaderless_ms);
        let first_ms = self.committed.filter(|(commit_term, _)| *commit_term >= term).map(|(_, at_ms)| at_ms);
        if first_ms.is_none() {
            self.awaited_since_ms = Some(self.awaited_since_ms.unwrap_or(lost_ms).min(lost_ms));
        }
        for open in self.open() {
            open.leaderless_ms = open.leaderless_ms.saturating_add(leaderless_ms);
            open.stall_ms = open.stall_ms.max(first_ms.map(|at_ms| at_ms.saturating_sub(lost_ms.max(open.at_ms))));
            if term > open.term {
                open.term = term;
                open.recovered_ms = first_ms.map(|at_ms| at_ms.saturating_sub(open.at_ms));
            }
        }
    }

    /// Records that all groups have a leader again, after `leaderless_ms` in which at least one had none.
    pub fn groups_lead_again(&mut self, leaderless_ms: u64) {
        for open in self.open() {
            open.leaderless_ms = open.leaderless_ms.max(leaderless_ms);
            open.stall_ms = open.stall_ms.max(Some(leaderless_ms));
            open.recovered_ms = open.recovered_ms.map(|ms| ms.max(leaderless_ms));
        }
    }

    /// Forgets the terms and entries of the selected group, when another group is selected.
    pub fn forget_group(&mut self) {
        *self = Outages { all: std::mem::take(&mut self.all), ..Outages::default() };
        self.open().for_each(|open| open.term = Term(0));
    }

    pub fn refused(&mut self) {
        self.open().for_each(|open| open.refused += 1);
    }

    /// Call this when no faults remain and all nodes are back. Ends the open outages, unless one has just begun.
    pub fn end(&mut self, at_ms: u64) {
        if self.all.back().is_some_and(|newest| at_ms.saturating_sub(newest.last_ms) > MERGE_WINDOW_MS) {
            self.open().for_each(|open| open.over_ms = Some(at_ms.saturating_sub(open.at_ms)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An entry that is appended and committed at these times.
    fn commit(outages: &mut Outages, term: u64, [appended_ms, committed_ms]: [u64; 2]) {
        outages.appended(appended_ms, Term(term), appended_ms);
        outages.committed(committed_ms, Term(term), appended_ms);
    }

    fn measured(outages: &Outages) -> Vec<(u64, Option<u64>, Option<u64>)> {
        outages.newest().map(|outage| (outage.leaderless_ms, outage.stall_ms, outage.recovered_ms)).collect()
    }

    #[test]
    fn an_outage_has_the_times_that_the_nodes_measured() {
        for reports_commit_first in [false, true] {
            let mut outages = Outages::default();
            commit(&mut outages, 6, [9_890, 9_900]);
            outages.begin(10_000, "YOU kill n2".into());
            commit(&mut outages, 6, [10_001, 10_004]);
            if reports_commit_first {
                commit(&mut outages, 7, [10_650, 10_700]);
            }
            outages.leader_changed(Term(7), 640, 10_644);
            commit(&mut outages, 7, if reports_commit_first { [10_740, 10_750] } else { [10_650, 10_700] });
            outages.refused();
            outages.end(11_000);
            outages.end(19_000);
            let outage = outages.newest().next().unwrap();
            assert_eq!((&*outage.name(), outage.refused, outage.over_ms), ("YOU kill n2", 1, Some(9_000)));
            assert_eq!(measured(&outages), [(640, Some(696), Some(700))]);
        }
    }

    #[test]
    fn idle_time_is_no_stall() {
        let mut outages = Outages::default();
        commit(&mut outages, 6, [990, 1_000]);
        outages.begin(10_000, "YOU cut n1".into());
        commit(&mut outages, 6, [14_000, 14_005]);
        assert_eq!(measured(&outages), [(0, Some(5), Some(5))]);
        outages.begin(20_000, "YOU cut n3".into());
        outages.leader_changed(Term(7), 400, 20_390);
        commit(&mut outages, 7, [20_391, 20_400]);
        assert_eq!(measured(&outages), [(400, Some(400), Some(400)), (400, Some(410), Some(10_400))]);
        assert!(outages.newest().all(|outage| outage.overlaps));
    }

    #[test]
    fn an_entry_that_waits_behind_a_commit_is_a_stall() {
        let mut outages = Outages::default();
        outages.begin(10_000, "YOU disk n1".into());
        outages.appended(10_010, Term(6), 1);
        outages.appended(10_020, Term(6), 2);
        outages.committed(10_030, Term(6), 1);
        outages.committed(12_030, Term(6), 2);
        assert_eq!(measured(&outages), [(0, Some(2_000), Some(20))]);
    }

    #[test]
    fn an_outage_is_named_by_its_command_or_else_by_its_faults() {
        let mut outages = Outages::default();
        let cut = |outages: &mut Outages, at_ms, side: &[u64]| {
            for (a, b) in (1..=5).filter(|a| !side.contains(a)).flat_map(|a| side.iter().map(move |b| (a, b))) {
                outages.fault(at_ms, Cause::Cut(format!("n{a}"), format!("n{b}")));
            }
        };
        outages.begin(10_000, "YOU cut n2".into());
        cut(&mut outages, 10_010, &[2]);
        cut(&mut outages, 20_000, &[3]);
        cut(&mut outages, 30_000, &[2, 5]);
        outages.fault(30_001, Cause::Other("n1: frozen".into()));
        let names = Vec::from_iter(outages.newest().map(Outage::name));
        assert_eq!(names, ["n2 n5 cut from n1 n3 n4; n1: frozen", "n3 cut from n1 n2 n4 n5", "YOU cut n2"]);
    }
}
