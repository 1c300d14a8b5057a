//! Pause, resume or remove a schedule, or backfill the runs that it missed.

use raftdeck_state_machine::At;
use raftdeck_types::{
    LogTime, Millis, Name, Subject,
    validation::{Invalid, at_most, name},
};
use serde::{Deserialize, Serialize};

use super::{ScheduleOutcome, ScheduleRefusal, job_op::JobOp};
use crate::{
    job::event::{JobEvent, JobSpan},
    limits::{BACKFILL_MAX, ERROR_BYTES_MAX},
    schedule::Fire,
    state::{Jobs, firing::Trigger, ledger::ResourceKind},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeSchedule {
    pub name: Name,
    pub change: ScheduleChange,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    /// Runs that fall into the pause are not made up.
    Pause {
        /// The reason for the pause. May be empty.
        note: String,
    },
    Resume,
    /// Deletes the schedule and its history, but keeps its jobs.
    Remove,
    /// Runs the past times from `from_ms` to `until_ms` that have not run yet. The resulting jobs may overlap.
    Backfill {
        from_ms: LogTime,
        until_ms: LogTime,
    },
}

impl JobOp for ChangeSchedule {
    type Reply = Result<ScheduleOutcome, ScheduleRefusal>;

    fn describe(&self) -> String {
        let what = match self.change {
            ScheduleChange::Pause { .. } => "pause",
            ScheduleChange::Resume => "resume",
            ScheduleChange::Remove => "remove",
            ScheduleChange::Backfill { .. } => "backfill",
        };
        format!("{what} schedule {}", self.name)
    }

    fn validate(&self) -> Result<(), Invalid> {
        if let ScheduleChange::Pause { note } = &self.change {
            at_most(Subject::Note, note.len(), ERROR_BYTES_MAX, " bytes")?;
        }
        name(Subject::ScheduleName, &self.name)
    }

    fn weight_bytes(&self) -> usize {
        self.name.len() + if let ScheduleChange::Pause { note } = &self.change { note.len() } else { 16 }
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let outcome = jobs.change_schedule(&self.name, &self.change, at, events);
        events.extend(outcome.as_ref().err().map(|refusal| JobEvent::Refused { reason: refusal.to_string() }));
        outcome
    }
}

impl Jobs {
    fn change_schedule(
        &mut self,
        name: &Name,
        change: &ScheduleChange,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> Result<ScheduleOutcome, ScheduleRefusal> {
        let state = self.schedules.states.get(name).ok_or_else(|| ScheduleRefusal::Unknown { name: name.clone() })?;
        let paused = match change {
            ScheduleChange::Pause { note } => Some(note.clone()),
            ScheduleChange::Resume => None,
            ScheduleChange::Remove => {
                self.schedules.remove(name);
                self.ledger.refund(ResourceKind::Schedules, name);
                self.ledger.refund(ResourceKind::ScheduleHistories, name);
                return Ok(ScheduleOutcome { changed: true, next_ms: None, submitted: 0 });
            }
            ScheduleChange::Backfill { from_ms, until_ms } => {
                return self.backfill(name, *from_ms, *until_ms, at, events);
            }
        };
        let changed = state.paused != paused;
        if changed {
            self.schedules.pause(name, paused, at.now);
        }
        self.schedule_outcome(name, changed, 0)
    }

    /// Submits a job for each scheduled time in the range that has not run yet.
    fn backfill(
        &mut self,
        name: &Name,
        from_ms: LogTime,
        until_ms: LogTime,
        at: At,
        events: &mut Vec<JobEvent>,
    ) -> Result<ScheduleOutcome, ScheduleRefusal> {
        // Leave times that are currently due to the next tick.
        let due_ms = self.schedules.states.get(name).and_then(|state| state.next_ms).unwrap_or(LogTime::MAX);
        let until_ms = until_ms.min(at.now).min(due_ms - Millis(1));
        let has_run = |time_ms: &LogTime| matches!(self.schedules.fire_at(name, *time_ms), Some(Fire::Submitted(_)));
        // Bound the search, but leave room for as many times that have already run as times that we may submit.
        let candidates = self.schedules.times(name, from_ms, until_ms).take(2 * BACKFILL_MAX + 1);
        let times: Vec<LogTime> = candidates.filter(|time_ms| !has_run(time_ms)).collect();
        if times.len() > BACKFILL_MAX {
            return Err(ScheduleRefusal::TooManyTimes { limit: BACKFILL_MAX as u64 });
        }
        let submitted: Vec<_> =
            times.into_iter().filter_map(|time_ms| self.fire(name, time_ms, Trigger::Backfill, at)).collect();
        let count = submitted.len() as u64;
        events.extend(JobSpan::of(submitted).map(|jobs| JobEvent::Submitted { jobs }));
        self.schedule_outcome(name, count > 0, count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ops::Op, tests::*};

    fn change(log: &mut TestLog, change: ScheduleChange) -> Result<ScheduleOutcome, ScheduleRefusal> {
        match log.apply(Op::ChangeSchedule(ChangeSchedule { name: "s".into(), change })) {
            Reply::Scheduled(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_backfill_needs_disk_space_and_a_pause_does_not() {
        use raftdeck_state_machine::Operation as _;
        let adds_data = |change| Op::ChangeSchedule(ChangeSchedule { name: "s".into(), change }).adds_data();
        assert!(adds_data(ScheduleChange::Backfill { from_ms: LogTime::ZERO, until_ms: LogTime(5000) }));
        assert!(!adds_data(ScheduleChange::Pause { note: "full".into() }));
    }

    #[test]
    fn times_during_a_pause_are_left_out_and_can_be_backfilled_once() {
        let mut log = TestLog::new();
        log.schedule(every_5s(Overlap::Skip)).unwrap();
        log.wait(4000).tick();
        let paused = change(&mut log, ScheduleChange::Pause { note: "moving".into() }).unwrap();
        assert_eq!((paused.changed, paused.next_ms, log.jobs().next_due_ms()), (true, None, None));
        log.wait(11_000);
        assert_eq!(change(&mut log, ScheduleChange::Resume).unwrap().next_ms, Some(LogTime(20_000)));
        assert!(!change(&mut log, ScheduleChange::Resume).unwrap().changed);
        let backfill = ScheduleChange::Backfill { from_ms: LogTime::ZERO, until_ms: LogTime::MAX };
        assert_eq!(change(&mut log, backfill.clone()).unwrap().submitted, 2);
        assert_eq!(change(&mut log, backfill).unwrap().submitted, 0);
        let history: Vec<_> = log.jobs().schedule_history("s").map(|(time_ms, _)| time_ms).collect();
        assert_eq!(history, [5000, 10_000, 15_000].map(LogTime));
        log.wait(10_000_000);
        let all = ScheduleChange::Backfill { from_ms: LogTime::ZERO, until_ms: LogTime::MAX };
        assert_eq!(
            change(&mut log, all.clone()).unwrap().submitted,
            0,
            "the next tick decides about times that are due"
        );
        while log.tick() > 0 {}
        assert!(change(&mut log, all).is_err(), "too many");
    }

    #[test]
    fn a_removed_schedule_leaves_nothing_but_its_jobs() {
        let mut log = TestLog::new();
        let before = log.machine.service().schedules.digest();
        log.schedule(every_5s(Overlap::Skip)).unwrap();
        log.wait(4000).tick();
        assert!(change(&mut log, ScheduleChange::Remove).unwrap().changed);
        assert_eq!(change(&mut log, ScheduleChange::Remove).unwrap_err().to_string(), "there is no schedule s");
        assert_eq!((log.jobs().next_due_ms(), log.jobs().schedule_history("s").count()), (None, 0));
        assert_eq!((log.jobs().schedules.digest(), log.jobs().live_count()), (before, 1));
    }
}
