//! Finds the finished jobs that exceed the rules in `retention`, for the leader to propose their deletion.

use std::ops::ControlFlow;

use raftdeck_jobs::{Expiry, Meta, Queues, RetentionSample, Stride, TRIM_MAX, Trim};
use raftdeck_shared::cluster::JobSettings;
use raftdeck_types::LogTime;
use tokio_rusqlite::rusqlite::{self, Connection};

use super::{
    deletion,
    expiries::{self, Expired, ExpiryCursor},
    failed,
    finish_times::FinishTimes,
    finished_bytes,
    retention::{self, Rule},
};

/// How many jobs a search examines, on top of twice the number just written.
const SEARCHED_JOBS: usize = 20_000;

/// How many jobs a sample examines.
const SAMPLED_JOBS: usize = 2 * TRIM_MAX as usize;

/// If this many jobs that a rule does not cover lie before its oldest job, we log an expiry that deletes nothing. It
/// moves the rule's cursor, so that later searches do not examine those jobs again.
const SKIPPED_JOBS_MIN: usize = 100;

/// The finished jobs of a database, as far as the searches need to know them.
struct Search<'a> {
    conn: &'a Connection,
    rules: Vec<Rule>,
    logged: Vec<ExpiryCursor>,
    times: FinishTimes,
}

/// The jobs that a [`Search::scan`] has passed.
#[derive(Default)]
struct Passed {
    jobs: usize,
    through_seq: u64,
}

impl<'a> Search<'a> {
    /// Returns `None` if it is too early for a search. `finished` is the number of jobs that ever finished.
    fn begin(conn: &'a Connection, keep: &JobSettings, finished: u64) -> rusqlite::Result<Option<Search<'a>>> {
        // Wait for purges to finish. Their jobs still count towards the limits, and would push out other jobs.
        if !deletion::purges(conn)?.is_empty() {
            return Ok(None);
        }
        let rules = retention::rules(conn, keep, finished.saturating_sub(deletion::deleted(conn)?.0))?;
        if rules.is_empty() {
            return Ok(None);
        }
        Ok(Some(Search { conn, rules, logged: expiries::read(conn)?, times: FinishTimes::read(conn)? }))
    }

    /// Examines up to `jobs_max` jobs after the cursor of `queues`, oldest first. Calls `visit` with the position and
    /// the corrected finish time of each job in `queues`. The job at which `visit` breaks does not count as passed.
    fn scan(
        &self,
        queues: &Queues,
        jobs_max: usize,
        mut visit: impl FnMut(u64, LogTime) -> ControlFlow<()>,
    ) -> rusqlite::Result<Passed> {
        let mut select = self.conn.prepare_cached(&format!(
            "select seq, at_ms, queue, {} from finish_order cross join finished on finished.id = finish_order.job
             where seq > ? order by seq",
            failed::ending_sql(self.conn)?
        ))?;
        let mut rows = select.query([expiries::after_seq(&self.logged, queues)])?;
        let mut passed = Passed::default();
        while passed.jobs < jobs_max
            && let Some(row) = rows.next()?
        {
            let seq = row.get::<_, i64>(0)?.cast_unsigned();
            if queues.contains(row.get_ref(2)?.as_str().unwrap_or_default(), failed::ending(row, 3)) {
                let finished_ms = self.times.corrected_ms(seq, LogTime(row.get::<_, i64>(1)?.cast_unsigned()));
                if visit(seq, finished_ms).is_break() {
                    break;
                }
            }
            passed = Passed { jobs: passed.jobs + 1, through_seq: seq };
        }
        Ok(passed)
    }

    fn is_logged(&self, new: &Expiry) -> bool {
        let mut logged = self.logged.iter().map(|known| &known.expiry);
        logged.any(|known| known.queues == new.queues && known.through_seq >= new.through_seq)
    }
}

/// Finds the finished jobs that have expired. Deletes nothing.
pub(crate) fn find(
    conn: &Connection,
    keep: &JobSettings,
    bytes_max: Option<u64>,
    meta: &Meta,
    written_jobs: usize,
) -> rusqlite::Result<Expired> {
    let Some(search) = Search::begin(conn, keep, meta.finish_seq)? else { return Ok(Expired::default()) };
    let jobs_max = SEARCHED_JOBS + 2 * written_jobs;
    let mut expired = match bytes_max {
        Some(bytes_max) => finished_bytes::expired(conn, keep, &search.logged, bytes_max, jobs_max)?,
        None => Expired::default(),
    };
    let doubtful_step_ms = search.times.doubtful_step_ms(meta.now);
    // For each rule, scan from the oldest job for as long as the rule has too many jobs, or the job is too old.
    for rule in search.rules.iter().filter(|rule| rule.jobs > 0) {
        let mut found = 0;
        let mut next_ms = None;
        let passed = search.scan(&rule.queues, jobs_max, |_, finished_ms| {
            let kept_until_ms = finished_ms + rule.age_ms;
            if found >= rule.surplus && (meta.now <= kept_until_ms || doubtful_step_ms.is_some()) {
                next_ms = Some(kept_until_ms.max(doubtful_step_ms.unwrap_or(LogTime::ZERO)));
                return ControlFlow::Break(());
            }
            found += 1;
            ControlFlow::Continue(())
        })?;
        expired.next_ms = expired.next_ms.into_iter().chain(next_ms).min();
        if found > 0 || passed.jobs >= SKIPPED_JOBS_MIN {
            expired.expiries.push(Expiry {
                queues: rule.queues.clone(),
                through_seq: passed.through_seq,
                before_ms: LogTime::ZERO,
            });
        }
    }
    expired.expiries.retain(|new| !search.is_logged(new));
    Ok(expired)
}

/// Returns the number of jobs under the general rule, and a sample of the oldest `surplus` of them. `finished` is the
/// number of jobs that ever finished.
pub(crate) fn sample(
    conn: &Connection,
    keep: &JobSettings,
    finished: u64,
    surplus: u64,
) -> rusqlite::Result<RetentionSample> {
    let Some(search) = Search::begin(conn, keep, finished)? else { return Ok(RetentionSample::default()) };
    let general = &search.rules[0];
    let mut jobs_left = surplus.min(TRIM_MAX).min(general.jobs);
    let mut oldest: Vec<Stride> = Vec::new();
    if jobs_left > 0 {
        search.scan(&general.queues, SAMPLED_JOBS, |through_seq, finished_ms| {
            let finished_ms = oldest.last().map_or(finished_ms, |last| finished_ms.max(last.finished_ms));
            let unfilled = oldest.pop_if(|last| last.jobs < Trim::stride(surplus));
            oldest.push(Stride { jobs: unfilled.map_or(0, |last| last.jobs) + 1, through_seq, finished_ms });
            jobs_left -= 1;
            if jobs_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
    }
    Ok(RetentionSample { jobs: general.jobs, oldest })
}
