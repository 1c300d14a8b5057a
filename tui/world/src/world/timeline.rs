//! The last ten minutes in slices of one second: the leader's term, ended jobs, commands and faults. The slices of a simulation
//! are a tenth of that, because much happens in little time.

use std::collections::VecDeque;

use raftdeck_scenario::action::ActionKind;
use raftdeck_shared::{
    ids::Term,
    wire::{FaultEnd, Observation, Role, observation::What},
};

const KEPT: usize = 600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slice {
    /// From 0, counted from the start of the console.
    pub number: u64,
    /// The term of the leader at its end, if there was one.
    pub term: Option<Term>,
    /// There was no leader for a part of it.
    pub gap: bool,
    /// The total number of ended jobs, if known.
    pub ended: Option<u64>,
    /// The longest commit latency of the leader (p99), in microseconds.
    pub p99_us: Option<u64>,
    /// What happened: `K` kill, `X` cut, `H` heal, `R` restart, `E` election, `!` a node lost.
    pub mark: Option<char>,
}

#[derive(Clone, Debug)]
pub struct Timeline {
    slice_ms: u64,
    slices: VecDeque<Slice>,
}

impl Default for Timeline {
    fn default() -> Timeline {
        Timeline { slice_ms: 1000, slices: VecDeque::new() }
    }
}

impl Timeline {
    /// The timeline of a simulation.
    pub fn fine() -> Timeline {
        Timeline { slice_ms: 100, ..Timeline::default() }
    }

    /// The slice that a time of the run is in.
    pub fn number(&self, run_ms: u64) -> u64 {
        run_ms / self.slice_ms
    }

    /// The unit of the ended jobs in a slice.
    pub fn unit(&self) -> &'static str {
        if self.slice_ms == 1000 { "jobs/s" } else { "jobs" }
    }

    pub fn advance(&mut self, run_ms: u64, term: Option<Term>, ended: Option<u64>) {
        let slice = self.now(run_ms);
        slice.gap |= term.is_none();
        slice.term = term;
        slice.ended = slice.ended.max(ended);
    }

    pub fn latency(&mut self, run_ms: u64, p99_us: u64) {
        let slice = self.now(run_ms);
        slice.p99_us = slice.p99_us.max(Some(p99_us));
    }

    /// The first mark of a slice stays, but any other replaces an election.
    pub fn mark(&mut self, run_ms: u64, mark: char) {
        let slice = self.now(run_ms);
        if slice.mark.is_none_or(|there| there == 'E') {
            slice.mark = Some(mark);
        }
    }

    /// Marks an action of the operator or of a scenario.
    pub fn acted(&mut self, run_ms: u64, action: ActionKind) {
        match action {
            ActionKind::Kill => self.mark(run_ms, 'K'),
            ActionKind::Fault => self.mark(run_ms, 'X'),
            ActionKind::Repair => self.mark(run_ms, 'H'),
            ActionKind::Start => self.mark(run_ms, 'R'),
            ActionKind::Comment | ActionKind::Request | ActionKind::Change | ActionKind::Check => {}
        }
    }

    pub fn observed(&mut self, run_ms: u64, o: &Observation) {
        match &o.what {
            Some(What::RoleChanged(new)) if matches!(new.role(), Role::Candidate | Role::Leader) => {
                self.mark(run_ms, 'E');
            }
            Some(What::FaultEnded(fault)) if fault.end() != FaultEnd::Replaced => self.mark(run_ms, 'H'),
            Some(What::FaultStarted(_)) => self.mark(run_ms, 'X'),
            _ => {}
        }
    }

    fn now(&mut self, run_ms: u64) -> &mut Slice {
        let number = self.number(run_ms);
        let last = self.slices.back().copied();
        if last.is_none_or(|last| last.number < number) {
            let unknown = Slice { number, term: None, gap: false, ended: None, p99_us: None, mark: None };
            let before = last.unwrap_or(unknown);
            // Slices without news repeat the one before.
            let from = (before.number + 1).max(number.saturating_sub(KEPT as u64)).min(number);
            for quiet in from..=number {
                self.slices.push_back(Slice {
                    number: quiet,
                    gap: last.is_some() && before.term.is_none(),
                    mark: None,
                    p99_us: None,
                    ..before
                });
            }
            while self.slices.len() > KEPT {
                self.slices.pop_front();
            }
        }
        self.slices.back_mut().expect("one was pushed")
    }

    /// A slice, and the number of jobs that ended in it.
    pub fn at(&self, number: u64) -> Option<(Slice, u64)> {
        let first = self.slices.front()?.number;
        let at = usize::try_from(number.checked_sub(first)?).ok()?;
        let slice = *self.slices.get(at)?;
        let before = at.checked_sub(1).and_then(|before| self.slices.get(before)?.ended);
        let ended = before.zip(slice.ended).map_or(0, |(before, ended)| ended.saturating_sub(before));
        Some((slice, ended))
    }

    pub fn last(&self) -> Option<u64> {
        self.slices.back().map(|s| s.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_without_news_repeat_the_previous_one() {
        let mut timeline = Timeline::default();
        timeline.advance(500, Some(Term(5)), Some(100));
        assert!(!timeline.at(0).unwrap().0.gap, "nothing is known about the time before the first status");
        timeline.advance(900, None, Some(100));
        timeline.mark(950, 'E');
        timeline.mark(960, 'K');
        timeline.mark(970, 'X');
        timeline.advance(4_100, Some(Term(6)), Some(130));
        let slice = |second| timeline.at(second).unwrap();
        assert_eq!((slice(0).0.gap, slice(0).0.mark), (true, Some('K')));
        assert!(slice(2).0.gap && slice(2).0.term.is_none());
        assert_eq!((slice(4).0.term, slice(4).1), (Some(Term(6)), 30));
        assert_eq!((timeline.at(5), timeline.last()), (None, Some(4)));
    }

    #[test]
    fn jobs_completed_before_the_first_status_do_not_count() {
        let mut timeline = Timeline::default();
        timeline.advance(500, None, None);
        timeline.advance(1_500, Some(Term(5)), Some(9_120));
        timeline.advance(2_500, Some(Term(5)), Some(9_125));
        assert_eq!([0, 1, 2].map(|second| timeline.at(second).unwrap().1), [0, 0, 5]);
    }

    #[test]
    fn the_timeline_keeps_ten_minutes() {
        let mut timeline = Timeline::default();
        timeline.advance(0, None, None);
        timeline.advance(u64::MAX, None, Some(u64::MAX));
        assert_eq!(timeline.slices.len(), KEPT);
        timeline.advance(3, Some(Term(1)), Some(0));
        assert_eq!(timeline.slices.len(), KEPT, "an earlier time is ignored");
    }
}
