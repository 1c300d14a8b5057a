//! Tracks when each problem starts and ends, and produces the journal records for those changes.
//!
//! The diagnosis rules run once a second, and return the problems that they find at that moment. We match each one to
//! the previous run's by its [`Identity`]. If a problem is about late or lost jobs, its [`Kind`] names the likely
//! *cause*, which may change while the problem lasts.

use std::collections::BTreeMap;

use raftdeck_shared::wire::{JournalRecord, Problem, ProblemChange};
use raftdeck_types::{Millis, WallTime};

use crate::kind::{Kind, Rank, Severity};

/// How long after a restart we wait for the rules to find an earlier problem again, before we record its end.
const RESTORED_GRACE_MS: Millis = Millis(30_000);

/// How long a problem keeps its reported cause after the rules last found it. A more severe cause replaces it at once.
const NEW_CAUSE_MS: Millis = Millis(10_000);

/// The fields that identify a problem across samples, even if its text changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// `None` for late or lost jobs. Their kind is the likely cause, and a new cause does not make a new problem.
    kind: Option<Kind>,
    node: u64,
    group: u64,
    queue: String,
    handler: String,
    failing_schedule: Option<String>,
    user: String,
    resource: String,
}

impl Identity {
    pub fn of(problem: &Problem) -> Identity {
        let kind = Kind::of(problem);
        Identity {
            kind: (!kind.is_job_problem()).then_some(kind),
            node: if Tracker::is_queue_problem(problem) { 0 } else { problem.node },
            group: problem.group,
            queue: problem.queue.clone(),
            handler: problem.handler.clone(),
            failing_schedule: (kind == Kind::ScheduleFailing).then(|| problem.schedule.clone()),
            user: problem.user.clone(),
            resource: problem.resource.clone(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The problem has not lasted long enough to be reported.
    Pending {
        first_seen_ms: WallTime,
    },
    Reported,
    /// Another node leads the group and reports the problem. We keep a copy in case we become the leader.
    Copied,
    /// The problem was still open when this node last stopped.
    Restored {
        restored_ms: WallTime,
    },
}

#[derive(Debug)]
struct Tracked {
    problem: Problem,
    state: State,
    /// When the rules last found the problem's current cause.
    confirmed_ms: WallTime,
    /// The highest rank (severity, then kind) with which we have written this problem to the journal.
    journaled_rank: Option<Rank>,
}

impl Tracked {
    fn new(problem: Problem, state: State, now: WallTime) -> Tracked {
        Tracked { problem, state, confirmed_ms: now, journaled_rank: None }
    }

    fn is_in_journal(&self) -> bool {
        !matches!(self.state, State::Pending { .. })
    }

    /// Returns the journal record for the end of the problem. One from before a restart ended with that restart.
    fn end(self, now: WallTime) -> JournalRecord {
        let at_ms = match self.state {
            State::Restored { restored_ms } => restored_ms,
            _ => now,
        };
        Tracker::record(self.problem, true, at_ms)
    }
}

#[derive(Debug, Default)]
pub struct Tracker(BTreeMap<Identity, Tracked>);

impl Tracker {
    /// Returns the journal record for the start or the end of a problem.
    pub fn record(mut problem: Problem, ended: bool, at_ms: WallTime) -> JournalRecord {
        problem.critical = Some(Severity::of(&problem) == Severity::Critical);
        JournalRecord {
            at_ms: at_ms.0,
            problem: Some(ProblemChange { problem: Some(problem), ended }),
            ..JournalRecord::default()
        }
    }

    /// Returns whether a problem concerns replicated data, and is thus the same whichever node leads.
    pub fn is_queue_problem(problem: &Problem) -> bool {
        !problem.queue.is_empty()
    }

    /// Restores a journal record from before a restart. Records must be passed in order.
    pub fn restore(&mut self, change: &ProblemChange, now: WallTime) {
        let Some(problem) = &change.problem else { return };
        if change.ended {
            self.0.remove(&Identity::of(problem));
        } else {
            let state =
                if Tracker::is_queue_problem(problem) { State::Copied } else { State::Restored { restored_ms: now } };
            let tracked =
                Tracked { journaled_rank: Some(Rank::of(problem)), ..Tracked::new(problem.clone(), state, now) };
            self.0.insert(Identity::of(problem), tracked);
        }
    }

    /// Updates the problems and returns the new journal records. `found` is everything that the rules find now, and
    /// `copied` has the problems of groups that other nodes lead. Any other problem has ended.
    pub fn update(&mut self, found: Vec<Problem>, copied: Vec<Problem>, now: WallTime) -> Vec<JournalRecord> {
        let mut before = std::mem::take(&mut self.0);
        let mut records = Vec::new();
        let pending = State::Pending { first_seen_ms: now };
        let found = found.into_iter().map(|problem| Tracked::new(problem, pending, now));
        let copied = copied.into_iter().filter(Tracker::is_queue_problem);
        for mut new in found.chain(copied.map(|problem| Tracked::new(problem, State::Copied, now))) {
            let identity = Identity::of(&new.problem);
            if self.0.contains_key(&identity) {
                continue;
            }
            let mut known = before.remove(&identity);
            if new.state == State::Copied {
                // A copy with a different start time is a new incident, so end the earlier one.
                let earlier = known.take_if(|known| known.problem.since_ms != new.problem.since_ms);
                records.extend(earlier.filter(Tracked::is_in_journal).map(|earlier| earlier.end(now)));
            } else {
                advance(&mut new, known.as_ref(), now);
            }
            new.journaled_rank = known.and_then(|known| known.journaled_rank);
            // Write to the journal when a problem is first reported, and again whenever it gets worse.
            let rank = Some(Rank::of(&new.problem));
            if new.is_in_journal() && rank > new.journaled_rank {
                new.journaled_rank = rank;
                records.push(Tracker::record(new.problem.clone(), false, now));
            }
            self.0.insert(identity, new);
        }
        // The remaining problems were not found this time. End them, unless they were never reported or were only
        // just restored.
        for (identity, gone) in before {
            match gone.state {
                State::Pending { .. } => {}
                State::Restored { restored_ms } if now.abs_diff(restored_ms) < RESTORED_GRACE_MS => {
                    self.0.insert(identity, gone);
                }
                _ => records.push(gone.end(now)),
            }
        }
        records
    }

    /// Excludes a pause of this node from the time that pending problems have lasted.
    pub fn discount(&mut self, pause_ms: Millis) {
        for tracked in self.0.values_mut() {
            if let State::Pending { first_seen_ms } = &mut tracked.state {
                *first_seen_ms += pause_ms;
            }
        }
    }

    /// Returns the problems that this node reports.
    pub fn problems(&self) -> Vec<Problem> {
        self.0
            .values()
            .filter(|tracked| tracked.state == State::Reported)
            .map(|tracked| tracked.problem.clone())
            .collect()
    }

    /// Returns the problems that concern a group's queues, including those that we copied from its leader.
    pub fn of_group(&self, group: u64) -> Vec<Problem> {
        let known = self.0.values().filter(|tracked| tracked.is_in_journal()).map(|tracked| &tracked.problem);
        known.filter(|problem| Tracker::is_queue_problem(problem) && problem.group.max(1) == group).cloned().collect()
    }

    pub fn start_of(&self, problem: &Problem) -> Option<u64> {
        self.0.get(&Identity::of(problem)).map(|tracked| tracked.problem.since_ms)
    }
}

/// Sets the start time of a problem that a rule has found, and marks it as reported once it has lasted long enough.
fn advance(new: &mut Tracked, known: Option<&Tracked>, now: WallTime) {
    if let Some(known) = known {
        new.problem.since_ms = known.problem.since_ms;
        new.state = if known.is_in_journal() { State::Reported } else { known.state };
        // Stick with the known cause for a while. If two causes alternate, each switch would restart the alert.
        let is_other_cause = known.state == State::Reported && known.problem.kind != new.problem.kind;
        let is_more_severe = Severity::of(&new.problem) > Severity::of(&known.problem);
        if is_other_cause && !is_more_severe && now.abs_diff(known.confirmed_ms) < NEW_CAUSE_MS {
            new.problem =
                Problem { critical: new.problem.critical, last_ms: new.problem.last_ms, ..known.problem.clone() };
            new.confirmed_ms = known.confirmed_ms;
        }
    } else if new.problem.since_ms == 0 {
        new.problem.since_ms = now.0;
    }
    if let State::Pending { first_seen_ms } = new.state
        && now.abs_diff(first_seen_ms) >= Kind::of(&new.problem).delay_ms()
    {
        new.state = State::Reported;
    }
}
