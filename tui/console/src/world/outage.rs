//! Incidents: the measured effect of faults. How long there was no leader, how long nothing was committed, and when that ended.
//!
//! An incident begins with a command of the operator, a fault that a node reports, or a lost node. Causes within two seconds
//! belong to one incident. Incidents can overlap: what is measured then counts for both. All times come from the clocks of
//! the nodes. A cluster without work has no stall.

use std::collections::VecDeque;

use raftdeck_shared::ids::Term;

const KEPT_MAX: usize = 100;

/// Causes within this time belong to one incident.
const TOGETHER_MS: u64 = 2_000;

/// Most causes kept of an incident.
const CAUSES_MAX: usize = 6;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Incident {
    /// Unix time.
    pub(crate) at_ms: u64,
    pub(crate) causes: Vec<String>,
    /// The total time without a leader.
    pub(crate) leaderless_ms: u64,
    /// The longest time between two commits.
    pub(crate) stall_ms: Option<u64>,
    /// From the beginning to the first commit of the last leader.
    pub(crate) recovered_ms: Option<u64>,
    /// Refused submits of this console.
    pub(crate) refused: u64,
    /// The time until all faults had ended and all nodes were back.
    pub(crate) over_ms: Option<u64>,
    /// Another incident was open at the same time.
    pub(crate) overlaps: bool,
    /// Commits of older terms do not count as recovery.
    term: Term,
    last_ms: u64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outages {
    incidents: VecDeque<Incident>,
    /// Time and term of the last commit.
    committed: Option<(u64, Term)>,
}

impl Outages {
    /// Newest first.
    pub(crate) fn newest(&self) -> impl Iterator<Item = &Incident> {
        self.incidents.iter().rev()
    }

    /// Begins an incident, or adds a cause to the open one.
    pub(crate) fn begin(&mut self, at_ms: u64, what: String) {
        if let Some(open) = self.incidents.back_mut().filter(|i| at_ms.saturating_sub(i.last_ms) <= TOGETHER_MS) {
            open.last_ms = open.last_ms.max(at_ms);
            if open.causes.len() < CAUSES_MAX && !open.causes.contains(&what) {
                open.causes.push(what);
            }
            return;
        }
        let term = self.committed.map_or(Term(0), |(_, term)| term);
        let mut overlaps = false;
        for open in self.open() {
            open.overlaps = true;
            overlaps = true;
        }
        let causes = vec![what];
        self.incidents.push_back(Incident { at_ms, causes, overlaps, term, last_ms: at_ms, ..Incident::default() });
        if self.incidents.len() > KEPT_MAX {
            self.incidents.pop_front();
        }
    }

    /// A node reports a fault. The command that set it has just begun an incident, if it was one of this console.
    pub(crate) fn fault(&mut self, at_ms: u64, what: String) {
        match self.incidents.back_mut().filter(|i| at_ms.saturating_sub(i.last_ms) <= TOGETHER_MS) {
            Some(open) => open.last_ms = open.last_ms.max(at_ms),
            None => self.begin(at_ms, what),
        }
    }

    fn open(&mut self) -> impl Iterator<Item = &mut Incident> {
        self.incidents.iter_mut().filter(|i| i.over_ms.is_none())
    }

    pub(crate) fn committed(&mut self, at_ms: u64, term: Term) {
        let before = self.committed.filter(|(before, _)| *before <= at_ms);
        for open in self.open().filter(|i| at_ms > i.at_ms) {
            if let Some((before, _)) = before {
                open.stall_ms = open.stall_ms.max(Some(at_ms - before));
            }
            if term >= open.term && open.recovered_ms.is_none() {
                open.recovered_ms = Some(at_ms - open.at_ms);
            }
        }
        self.committed = self.committed.max(Some((at_ms, term)));
    }

    /// Another node leads, after some time without a leader.
    pub(crate) fn leader_changed(&mut self, term: Term, without_ms: u64) {
        let committed = self.committed;
        for open in self.open() {
            open.leaderless_ms = open.leaderless_ms.saturating_add(without_ms);
            if term > open.term {
                open.term = term;
                // Earlier commits were the old leader's, unless the new one has committed already.
                open.recovered_ms = match committed {
                    Some((at_ms, of)) if of >= term => Some(at_ms.saturating_sub(open.at_ms)),
                    Some(_) | None => None,
                };
            }
        }
    }

    pub(crate) fn refused(&mut self) {
        self.open().for_each(|open| open.refused += 1);
    }

    /// There are no faults, and all nodes are back.
    pub(crate) fn end(&mut self, at_ms: u64) {
        if self.incidents.back().is_some_and(|newest| at_ms.saturating_sub(newest.last_ms) > TOGETHER_MS) {
            self.open().for_each(|open| open.over_ms = Some(at_ms.saturating_sub(open.at_ms)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_has_the_times_that_the_nodes_measured() {
        let mut outages = Outages::default();
        outages.committed(9_900, Term(6));
        outages.begin(10_000, "YOU kill n2".into());
        outages.begin(10_010, "n2 lost".into());
        outages.committed(10_004, Term(6));
        outages.leader_changed(Term(7), 640);
        outages.committed(10_700, Term(7));
        outages.committed(10_750, Term(7));
        outages.refused();
        outages.end(11_000);
        outages.end(19_000);
        let incident = outages.newest().next().unwrap();
        assert_eq!(incident.causes, ["YOU kill n2", "n2 lost"]);
        assert_eq!((incident.leaderless_ms, incident.stall_ms), (640, Some(696)));
        assert_eq!((incident.recovered_ms, incident.refused, incident.over_ms), (Some(700), 1, Some(9_000)));
        outages.begin(40_000, "YOU cut n1".into());
        assert_eq!(outages.newest().count(), 2);
    }

    #[test]
    fn overlapping_outages_are_measured_separately() {
        let mut outages = Outages::default();
        outages.committed(9_990, Term(6));
        outages.begin(10_000, "YOU cut n1 from n2 n3 n4 n5".into());
        outages.begin(15_000, "YOU cut n3 from n1 n2 n4 n5".into());
        outages.leader_changed(Term(7), 400);
        outages.committed(15_600, Term(7));
        outages.refused();
        outages.end(16_000);
        outages.end(40_000);
        outages.begin(60_000, "YOU kill n2".into());
        let measured: Vec<_> = outages
            .newest()
            .map(|i| (i.leaderless_ms, i.stall_ms, i.recovered_ms, i.refused, i.over_ms, i.overlaps))
            .collect();
        assert_eq!(
            measured,
            [
                (0, None, None, 0, None, false),
                (400, Some(5_610), Some(600), 1, Some(25_000), true),
                (400, Some(5_610), Some(5_600), 1, Some(30_000), true),
            ]
        );
    }

    #[test]
    fn a_command_and_the_faults_that_it_sets_are_one_cause() {
        let mut outages = Outages::default();
        outages.begin(10_000, "YOU cut n2".into());
        (1..=5).for_each(|node| outages.fault(10_010, format!("fault on n{node}")));
        outages.fault(60_000, "fault on n3".into());
        let causes: Vec<_> = outages.newest().map(|incident| incident.causes.join("; ")).collect();
        assert_eq!(causes, ["fault on n3", "YOU cut n2"]);
    }

    #[test]
    fn the_loss_of_a_follower_causes_no_stall() {
        let mut outages = Outages::default();
        outages.begin(10_000, "YOU kill n5".into());
        outages.committed(10_040, Term(6));
        outages.committed(10_090, Term(6));
        let incident = outages.newest().next().unwrap();
        assert_eq!((incident.leaderless_ms, incident.stall_ms, incident.recovered_ms), (0, Some(50), Some(40)));
    }
}
