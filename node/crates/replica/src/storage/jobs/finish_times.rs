//! Corrects the finish times of jobs for the steps of log time, so that retention knows the age of each job.
//!
//! A job that finished while the clocks were a year ahead must not stay for that year. A job that finished while they
//! were a year behind must not be deleted when they are corrected. But the time for which a cluster was stopped is a
//! step too, and must count. So a job's age is the steady time since it finished, plus the forward steps that are still
//! in effect and that did not just make up for an earlier backward step.
//!
//! The table `time_steps` lists the steps that the writes have seen. Replicas write at different moments, so their
//! lists may differ. That is harmless: only the leader uses its list, and it names the jobs to delete by position.

use raftdeck_jobs::{JobRecords, Meta};
use raftdeck_state_machine::Feature;
use raftdeck_types::{LogTime, Millis};
use serde::{Deserialize, Serialize};
use tokio_rusqlite::rusqlite::{self, Row};

use crate::storage::{
    state::store::{pack, unpack},
    transaction::{Database, Transaction},
};

/// Smaller steps are ignored until they add up to this.
const STEP_MS_MIN: Millis = Millis(10_000);

/// For this long after a forward step, no job is deleted for its age. The clocks may yet be corrected, and unlike a job
/// that runs early, a deletion gains nothing from haste.
const DOUBT_MS: Millis = Millis(60_000);

/// Beyond this number, we merge the oldest steps. The jobs between them then stay longer.
const STEPS_MAX: usize = 256;

/// The steps of log time, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FinishTimes(Vec<Step>);

/// A write during which log time has stepped.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct Step {
    /// The positions in `finish_order` of the jobs of this write. They may have finished on either side of the step, so
    /// we take the steady time of the write as their finish time.
    after_seq: u64,
    through_seq: u64,
    steady_ms: i64,
    /// How far log time is ahead of steady time after the step.
    offset_ms: i64,
    /// The highest offset so far, not counting forward steps that were undone. Steps up to it do not add to the age of
    /// later jobs.
    peak_ms: i64,
}

impl FinishTimes {
    /// Reads the steps. There are none if the table is missing or corrupt.
    pub(crate) fn read(db: &impl Database) -> rusqlite::Result<FinishTimes> {
        if !db.has_table("time_steps")? {
            return Ok(FinishTimes::default());
        }
        let intact = |row: &Row<'_>| unpack::<FinishTimes>(row.get_ref(0).ok()?.as_blob().ok()?).ok();
        Ok(db.first_row("select record from time_steps", [], |row| Ok(intact(row)))?.flatten().unwrap_or_default())
    }

    /// Returns the finish time of the job at position `seq`, such that the current log time minus it is the job's age.
    /// `at_ms` is the log time at which the job finished.
    pub(crate) fn corrected_ms(&self, seq: u64, at_ms: LogTime) -> LogTime {
        let Some(current) = self.0.last() else { return at_ms };
        let (earlier, later) = self.0.split_at(self.0.partition_point(|step| step.after_seq < seq));
        let mut finished_ms = at_ms.0.cast_signed();
        if let Some(step) = earlier.last() {
            let steady_ms = if seq <= step.through_seq { step.steady_ms } else { finished_ms - step.offset_ms };
            finished_ms = steady_ms + current.offset_ms.min(step.peak_ms);
        }
        // The job finished before the next step. This also limits the jobs from before the first step that we know.
        if let Some(next) = later.first() {
            finished_ms = finished_ms.min(next.steady_ms + current.offset_ms);
        }
        LogTime(finished_ms.max(0).cast_unsigned())
    }

    /// Returns the log time of the last step, if it went forwards so recently that it may still be taken back.
    pub(crate) fn doubtful_step_ms(&self, now: LogTime) -> Option<LogTime> {
        let [.., before, last] = self.0[..] else { return None };
        let step_ms = LogTime((last.steady_ms + last.offset_ms).cast_unsigned());
        (last.offset_ms > before.offset_ms && now < step_ms + DOUBT_MS).then_some(step_ms)
    }

    fn has_stepped(&self, offset_ms: i64) -> bool {
        self.0.last().is_none_or(|last| last.offset_ms.abs_diff(offset_ms) >= STEP_MS_MIN.0)
    }

    /// Adds a write with the jobs after `after_seq`, up to `through_seq`.
    fn add(&mut self, after_seq: u64, through_seq: u64, steady_ms: i64, offset_ms: i64) {
        let peak_ms = match self.0[..] {
            // Log time has returned to where it was before the last step, so we forget how high that step went.
            [.., before, _] if before.offset_ms.abs_diff(offset_ms) < 2 * STEP_MS_MIN.0 => before.peak_ms,
            [.., last] => last.peak_ms,
            [] => offset_ms,
        };
        let after_seq = self.0.last().map_or(after_seq, |last| after_seq.max(last.through_seq));
        self.0.push(Step { after_seq, through_seq, steady_ms, offset_ms, peak_ms: peak_ms.max(offset_ms) });
        if self.0.len() > STEPS_MAX {
            let oldest = self.0.remove(0);
            self.0[0].after_seq = oldest.after_seq;
        }
    }
}

/// Records a step if log time has stepped since the last write. `before` is the `meta` row of that write.
pub(crate) fn write(
    tx: &Transaction<'_>,
    before: Option<&Meta>,
    meta: &Meta,
    records: &JobRecords,
) -> rusqlite::Result<()> {
    if !records.format.has(Feature::LoggedRetention) {
        return Ok(());
    }
    let steady_ms = records.skipped.to_steady(meta.now).0.cast_signed();
    let offset_ms = meta.now.0.cast_signed() - steady_ms;
    // Log time may also have stepped and returned between the two writes. Only the finish times show that.
    let before_ms = before.map_or(LogTime::ZERO, |before| before.now);
    let plausible_ms = (before_ms - STEP_MS_MIN)..=meta.now + STEP_MS_MIN;
    let finish_times = || records.jobs.iter().filter_map(|job| job.end.finished_at_ms);
    let has_returned = finish_times().any(|at_ms| !plausible_ms.contains(&at_ms));
    let mut steps = FinishTimes::read(tx)?;
    if !has_returned && !steps.has_stepped(offset_ms) {
        return Ok(());
    }
    let after_seq = before.map_or(0, |before| before.finish_seq);
    // The first record only notes where log time stands. Jobs that have just finished keep their own times.
    let is_recent = |at_ms: LogTime| at_ms.abs_diff(meta.now) < STEP_MS_MIN;
    let is_start = steps.0.is_empty() && finish_times().all(is_recent);
    steps.add(after_seq, if is_start { after_seq } else { meta.finish_seq }, steady_ms, offset_ms);
    tx.execute_batch("create table if not exists time_steps (record blob not null) strict; delete from time_steps")?;
    tx.execute("insert into time_steps values (?)", [pack(&steps)])
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;

    /// A group whose steady time starts on day 1,000. All times are in days.
    struct Group {
        steps: FinishTimes,
        steady: i64,
        offset: i64,
        /// The log time at which each job finished.
        jobs: Vec<i64>,
    }

    impl Group {
        fn new() -> Group {
            let mut group = Group { steps: FinishTimes::default(), steady: 1_000, offset: 0, jobs: Vec::new() };
            group.step(0);
            group
        }

        fn finish(&mut self) -> &mut Group {
            self.jobs.push(self.steady + self.offset);
            self
        }

        fn wait(&mut self, days: i64) -> &mut Group {
            self.steady += days;
            self
        }

        fn step(&mut self, days: i64) -> &mut Group {
            self.offset += days;
            let seq = self.jobs.len() as u64;
            self.steps.add(seq, seq, self.steady * DAY_MS, self.offset * DAY_MS);
            self
        }

        fn ages(&self) -> Vec<i64> {
            let finished_ms =
                |seq, at: i64| self.steps.corrected_ms(seq, LogTime((at * DAY_MS).cast_unsigned())).0.cast_signed();
            (1..).zip(&self.jobs).map(|(seq, at)| self.steady + self.offset - finished_ms(seq, *at) / DAY_MS).collect()
        }
    }

    #[test]
    fn the_time_for_which_a_cluster_was_stopped_counts() {
        assert_eq!(Group::new().finish().step(8).finish().wait(1).ages(), [9, 1]);
    }

    #[test]
    fn a_false_future_leaves_no_trace_after_its_correction() {
        let mut group = Group::new();
        group.finish().wait(1).step(365).finish().wait(1).step(-365).finish().wait(1);
        assert_eq!(group.ages(), [3, 2, 1]);
        assert_eq!(group.step(8).ages(), [11, 2, 9], "a later stop counts for the jobs that finished at the true time");
    }

    #[test]
    fn a_false_past_and_its_correction_make_no_job_older() {
        let mut group = Group::new();
        group.finish().wait(1).step(-365).finish().wait(1);
        assert_eq!(group.ages(), [2, 1]);
        assert_eq!(group.step(365).finish().wait(1).ages(), [3, 2, 1]);
        assert_eq!(group.step(8).ages(), [11, 10, 9]);
    }

    #[test]
    fn jobs_from_before_the_first_known_step_keep_their_times_unless_those_are_in_the_future() {
        let mut group = Group { steps: FinishTimes::default(), steady: 1_000, offset: 365, jobs: vec![998, 1_364] };
        assert_eq!(group.step(0).ages(), [367, 1]);
        assert_eq!(group.step(-365).wait(1).ages(), [3, 1]);
    }

    #[test]
    fn merged_steps_make_no_job_older() {
        let mut group = Group::new();
        for _ in 0..2 * STEPS_MAX {
            group.finish().step(1);
        }
        assert_eq!(group.steps.0.len(), STEPS_MAX);
        let true_ages = (1..=group.offset).rev();
        assert!(group.ages().into_iter().zip(true_ages).all(|(age, true_age)| age == true_age.min(255)));
    }
}
