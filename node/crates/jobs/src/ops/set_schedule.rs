//! Add a schedule, or replace the schedule with the same name.

use raftdeck_state_machine::{At, Feature};
use raftdeck_types::{
    LogTime, Name, Subject,
    validation::{Invalid, name},
};
use serde::{Deserialize, Serialize};

use super::{Op, job_op::JobOp};
use crate::{
    job::{event::JobEvent, options::JobOption},
    schedule::Schedule,
    state::{Jobs, ledger::ResourceKind},
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetSchedule {
    pub name: Name,
    pub schedule: Box<Schedule>,
    /// Whether to replace an existing schedule with this name. The history is kept.
    pub replace: bool,
}

impl From<SetSchedule> for Op {
    fn from(request: SetSchedule) -> Op {
        Op::SetSchedule(request)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleOutcome {
    /// False if the schedule was already in the requested state.
    pub changed: bool,
    /// When the schedule fires next. `None` if it is paused or has ended.
    pub next_ms: Option<LogTime>,
    /// The number of jobs that a backfill submitted.
    pub submitted: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ScheduleRefusal {
    #[error("there is no schedule {name}")]
    Unknown { name: Name },
    #[error("schedule {name} exists with different settings: replace it to change them")]
    Exists { name: Name },
    #[error("number of schedules would be {}, the limit is {limit}", limit + 1)]
    TooMany { limit: u64 },
    #[error("the backfill would submit over {limit} jobs, which is the limit")]
    TooManyTimes { limit: u64 },
}

impl JobOp for SetSchedule {
    type Reply = Result<ScheduleOutcome, ScheduleRefusal>;

    fn describe(&self) -> String {
        format!("set schedule {}", self.name)
    }

    fn validate(&self) -> Result<(), Invalid> {
        name(Subject::ScheduleName, &self.name)?;
        self.schedule.validate()
    }

    fn weight_bytes(&self) -> usize {
        let Schedule { expression, zone, job, extras, .. } = &*self.schedule;
        let options: usize = extras.options.iter().map(JobOption::weight_bytes).sum();
        128 + self.name.len() + expression.len() + zone.rules.len() + job.weight_bytes() + options
    }

    fn apply(&self, jobs: &mut Jobs, at: At, events: &mut Vec<JobEvent>) -> Self::Reply {
        let outcome = jobs.set_schedule(self, at);
        events.extend(outcome.as_ref().err().map(|refusal| JobEvent::Refused { reason: refusal.to_string() }));
        outcome
    }
}

impl SetSchedule {
    /// Returns the number of bytes that the schedule's user is charged for.
    fn data_bytes(&self) -> usize {
        // The parsed time zone takes about three times the size of its rules.
        self.weight_bytes() + 3 * self.schedule.zone.rules.len()
    }

    /// Returns whether the request changes the schedule and needs more bytes than this user is already charged for it.
    pub(crate) fn grows(&self, jobs: &Jobs, user: &str) -> bool {
        let is_changed = jobs.schedules.get(&self.name) != Some(&*self.schedule);
        is_changed
            && jobs
                .ledger
                .paid_bytes(user, ResourceKind::Schedules, &self.name)
                .is_none_or(|paid| self.data_bytes() > paid)
    }
}

impl Jobs {
    fn set_schedule(&mut self, request: &SetSchedule, at: At) -> Result<ScheduleOutcome, ScheduleRefusal> {
        let SetSchedule { name, schedule, replace } = request;
        let limit = self.bounds.schedules_max;
        let changed = match self.schedules.get(name) {
            Some(known) if known == &**schedule => false,
            Some(_) if !replace => return Err(ScheduleRefusal::Exists { name: name.clone() }),
            None if self.schedules.table.len() >= limit => {
                return Err(ScheduleRefusal::TooMany { limit: limit as u64 });
            }
            Some(_) | None => true,
        };
        if changed {
            let next_ms = self.schedules.states.get(name).and_then(|state| state.next_ms);
            self.schedules.set(name, (**schedule).clone(), at.now);
            // Keep the pending run time where possible, so that replacing a schedule does not lose a due run.
            if self.format.has(Feature::NarrowChanges)
                && let Some(next_ms) = next_ms
            {
                self.schedules.keep_next(name, next_ms, at.now);
            }
            // The last job belongs to the old definition, so the next run may supersede it.
            if self.format.has(Feature::SupersededJobs)
                && let Some(state) = self.schedules.states.get_mut(name)
            {
                state.is_last_job_outdated = state.last_job.is_some();
            }
        }
        // Charge the caller for a changed schedule, and for an unchanged schedule that nobody pays for yet.
        if changed || self.ledger.payer(ResourceKind::Schedules, name).is_none() {
            self.ledger.charge_caller(ResourceKind::Schedules, name, request.data_bytes());
        }
        self.schedule_outcome(name, changed, 0)
    }

    pub(super) fn schedule_outcome(
        &self,
        name: &Name,
        changed: bool,
        submitted: u64,
    ) -> Result<ScheduleOutcome, ScheduleRefusal> {
        match self.schedules.states.get(name) {
            Some(state) => Ok(ScheduleOutcome { changed, next_ms: state.next_ms, submitted }),
            None => Err(ScheduleRefusal::Unknown { name: name.clone() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::{LogTime, Millis};

    use crate::tests::*;

    /// Returns the history of schedule "s", with times in seconds.
    fn history(log: &TestLog) -> Vec<(u64, Fire)> {
        log.jobs().schedule_history("s").map(|(time_ms, fire)| (time_ms.0 / 1000, fire)).collect()
    }

    fn submitted(job: u64) -> Fire {
        Fire::Submitted(JobId(job))
    }

    #[test]
    fn a_schedule_submits_a_job_at_each_of_its_times() {
        let mut log = TestLog::new();
        let outcome = log.schedule(every_5s(Overlap::Allow)).unwrap();
        assert_eq!(outcome, ScheduleOutcome { changed: true, next_ms: Some(LogTime(5000)), submitted: 0 });
        assert_eq!(log.jobs().next_due_ms(), Some(LogTime(5000)));
        assert_eq!(log.wait(3999).tick(), 0);
        assert_eq!(log.wait(1).tick(), 1);
        assert_eq!(log.tick(), 0, "a time runs once");
        assert_eq!(log.wait(10_000).tick(), 2, "both times are late, none is missed");
        assert_eq!(history(&log), [(5, submitted(1)), (10, submitted(2)), (15, submitted(3))]);
        assert_eq!(log.state(JobId(3)), JobState::Available);
        assert_eq!(log.job(JobId(3)).history[0].note, "schedule s");
    }

    #[test]
    fn a_schedule_is_replaced_only_on_request() {
        let mut log = TestLog::with_bounds(|bounds| bounds.schedules_max = 1);
        log.schedule(every_5s(Overlap::Allow)).unwrap();
        assert!(!log.schedule(every_5s(Overlap::Allow)).unwrap().changed);
        let other = || Box::new(every_5s(Overlap::Cancel));
        let refusal = log.schedule(*other()).unwrap_err();
        assert_eq!(refusal.to_string(), "schedule s exists with different settings: replace it to change them");
        log.wait(4000).tick();
        let replace = SetSchedule { name: "s".into(), schedule: other(), replace: true };
        assert!(matches!(log.apply(Op::SetSchedule(replace.clone())), Reply::Scheduled(Ok(_))));
        assert_eq!(history(&log), [(5, submitted(1))], "the history stays");
        let second = SetSchedule { name: "t".into(), ..replace };
        assert_eq!(
            log.apply(Op::SetSchedule(second)).refusal().as_deref(),
            Some("number of schedules would be 2, the limit is 1")
        );
    }

    #[test]
    fn an_unfinished_job_is_skipped_over_joined_or_cancelled() {
        let run = |overlap| {
            let mut log = TestLog::new();
            log.schedule(every_5s(overlap)).unwrap();
            log.wait(4000).tick();
            log.wait(5000).tick();
            let lease = log.claim();
            log.ack(lease, "").unwrap();
            log.wait(5000).tick();
            (history(&log).into_iter().map(|(_, fire)| fire).collect::<Vec<_>>(), log.state(JobId(1)))
        };
        assert_eq!(run(Overlap::Skip), (vec![submitted(1), Fire::Overlapped, submitted(2)], JobState::Completed));
        assert_eq!(run(Overlap::Allow), (vec![submitted(1), submitted(2), submitted(3)], JobState::Completed));
        assert_eq!(run(Overlap::Cancel), (vec![submitted(1), submitted(2), submitted(3)], JobState::Cancelled));
    }

    #[test]
    fn missed_times_are_made_up_as_the_schedule_says() {
        let run = |catch_up, catch_up_ms, away_ms| {
            let mut log = TestLog::new();
            log.schedule(Schedule { catch_up, catch_up_ms, ..every_5s(Overlap::Allow) }).unwrap();
            log.wait(away_ms).tick();
            history(&log).into_iter().map(|(time_s, fire)| (time_s, fire == Fire::Missed)).collect::<Vec<_>>()
        };
        let on_time = [(25, false), (30, false), (35, false)];
        assert_eq!(run(CatchUp::None, Millis(60_000), 34_000), [&[(5, true)][..], &on_time].concat());
        assert_eq!(
            run(CatchUp::Last, Millis(60_000), 34_000),
            [&[(5, true)][..], &on_time].concat(),
            "newer times are due"
        );
        assert_eq!(
            run(CatchUp::All, Millis(20_000), 34_000),
            [&[(5, true), (15, false), (20, false)][..], &on_time].concat()
        );
        assert_eq!(run(CatchUp::All, Millis(60_000), 34_000).len(), 7);

        // An hourly schedule, after an outage of three and a half hours.
        let hourly = |catch_up_ms| {
            let mut log = TestLog::new();
            let cron = Cron::parse("@hourly").unwrap();
            log.schedule(Schedule { cron, catch_up_ms, ..every_5s(Overlap::Allow) }).unwrap();
            log.wait(3 * 3_600_000 + 1_800_000).tick();
            history(&log)
        };
        assert_eq!(hourly(Millis(3_600_000)), [(3600, Fire::Missed), (3 * 3600, submitted(1))]);
        assert_eq!(hourly(Millis(60_000)), [(3600, Fire::Missed)]);
    }

    #[test]
    fn jitter_delays_the_job_and_not_the_schedule() {
        let mut log = TestLog::new();
        log.schedule(Schedule { jitter_ms: Millis(4000), ..every_5s(Overlap::Allow) }).unwrap();
        for _ in 0..9 {
            log.wait(5000).tick();
        }
        let delays: Vec<u64> = log.jobs().live().zip(1..).map(|(job, n)| job.run_at_ms.0 - n * 5000).collect();
        assert!(delays.iter().all(|delay_ms| *delay_ms <= 4000), "{delays:?}");
        assert!(delays.iter().max() > delays.iter().min(), "{delays:?}");
        assert_eq!(history(&log).last(), Some(&(45, submitted(9))));
    }

    #[test]
    fn start_and_end_bound_a_schedule() {
        let mut log = TestLog::new();
        let bounded =
            Schedule { start_ms: Some(LogTime(20_000)), end_ms: Some(LogTime(25_000)), ..every_5s(Overlap::Allow) };
        assert_eq!(log.schedule(bounded).unwrap().next_ms, Some(LogTime(20_000)));
        log.wait(28_000).tick();
        assert_eq!(history(&log), [(20, submitted(1)), (25, submitted(2))]);
        assert_eq!(log.jobs().schedule("s").unwrap().1.next_ms, None);
    }

    #[test]
    fn a_schedule_that_never_runs_is_refused() {
        let request = |cron: &str| SetSchedule {
            name: "s".into(),
            schedule: Box::new(Schedule {
                expression: cron.into(),
                cron: Cron::parse(cron).unwrap(),
                ..every_5s(Overlap::Skip)
            }),
            replace: false,
        };
        assert_eq!(Op::SetSchedule(request("0 0 29 2 *")).validate(), Ok(()));
        let refused = message(Op::SetSchedule(request("0 0 31 2 *")).validate());
        assert_eq!(refused, "cron expression is \"0 0 31 2 *\", no such time ever comes");
    }
}
