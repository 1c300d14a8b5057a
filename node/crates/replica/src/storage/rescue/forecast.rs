//! Predicts which jobs a restored cluster will run, expire or delete as soon as it starts.

use std::collections::BTreeMap;

use raftdeck_jobs::{Ending, JobState};
use raftdeck_shared::cluster::JobSettings;
use raftdeck_state_machine::Feature;
use raftdeck_types::LogTime;
use tokio_rusqlite::rusqlite::{self, Connection};

use crate::{
    group::Machine,
    storage::{
        STATE,
        error::StorageError,
        jobs::{self, failed, finish_times::FinishTimes, finished_bytes, retention::Limits},
        transaction::Database as _,
    },
};

/// The numbers of jobs and schedules that will be affected when a restored group starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RestoreForecast {
    /// Unfinished jobs that are due, or were running.
    pub due_jobs: u64,
    /// Schedules that are not paused.
    pub schedules: u64,
    /// Jobs whose deadline to start has passed.
    pub expired_jobs: u64,
    /// Finished jobs that exceed the retention limits on age, number or size.
    pub deleted_jobs: u64,
}

impl RestoreForecast {
    pub(crate) fn of(
        conn: &Connection,
        machine: &Machine,
        keep: &JobSettings,
        finished_bytes_max: Option<u64>,
        now: LogTime,
    ) -> Result<RestoreForecast, StorageError> {
        let jobs = &machine.service().jobs;
        let error = StorageError::sqlite(STATE);
        // The size limit applies if the operator has set one, or if the group has had a default limit from the
        // beginning.
        let is_bounded = keep.keep_finished_mb.is_some() || machine.began_with(Feature::RetentionBytes);
        let over_size_limit = match finished_bytes_max {
            Some(bytes_max) if is_bounded => finished_bytes::count_over_limit(conn, keep, bytes_max).map_err(&error)?,
            _ => 0,
        };
        let mut forecast = RestoreForecast {
            schedules: jobs.schedules_after("").filter(|(_, _, state)| state.next_ms.is_some()).count() as u64,
            deleted_jobs: count_over_retention(conn, keep, now).map_err(&error)?.max(over_size_limit),
            ..RestoreForecast::default()
        };
        jobs::store::read_live(conn, |live| {
            for job in live {
                let waits = matches!(job.state, JobState::Blocked | JobState::Suspended) || jobs.is_paused(&job.queue);
                if job.expires_at_ms().is_some_and(|at_ms| at_ms <= now) {
                    forecast.expired_jobs += 1;
                } else if !waits && job.run_at_ms <= now {
                    forecast.due_jobs += 1;
                }
            }
        })?;
        Ok(forecast)
    }

    /// The sum for two groups.
    #[must_use]
    pub fn plus(self, other: RestoreForecast) -> RestoreForecast {
        RestoreForecast {
            due_jobs: self.due_jobs + other.due_jobs,
            schedules: self.schedules + other.schedules,
            expired_jobs: self.expired_jobs + other.expired_jobs,
            deleted_jobs: self.deleted_jobs + other.deleted_jobs,
        }
    }
}

/// Counts the finished jobs that exceed their retention rule's limit on number or age.
fn count_over_retention(conn: &Connection, keep: &JobSettings, now: LogTime) -> rusqlite::Result<u64> {
    let times = FinishTimes::read(conn)?;
    let newest_first = format!(
        "select queue, seq, at_ms, {} from finish_order cross join finished on finished.id = job order by seq desc",
        failed::ending_sql(conn)?
    );
    conn.with_statement(&newest_first, |select| {
        let mut rows = select.query([])?;
        let mut seen_by_rule = BTreeMap::new();
        let mut deleted = 0;
        while let Some(row) = rows.next()? {
            let (rule, own) = keep.queues.get_key_value(row.get_ref(0)?.as_str().unwrap_or_default()).unzip();
            let limits = Limits::of(keep, own.copied().unwrap_or_default());
            let seq = row.get::<_, i64>(1)?.cast_unsigned();
            let age_ms = now - times.corrected_ms(seq, LogTime(row.get::<_, i64>(2)?.cast_unsigned()));
            let is_deleted = if failed::ending(row, 3) == Ending::Failed {
                limits.failed_age_ms.is_some_and(|age_max_ms| age_ms > age_max_ms)
            } else {
                let seen: &mut u64 = seen_by_rule.entry(rule).or_default();
                *seen += 1;
                *seen > limits.jobs || age_ms > limits.age_ms
            };
            deleted += u64::from(is_deleted);
        }
        Ok(deleted)
    })
}
