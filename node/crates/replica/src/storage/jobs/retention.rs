//! The retention rules for finished jobs: one for each queue under `[jobs.queues]`, and a general rule for all others.
//!
//! A queue with its own rule does not count towards the general rule, so its jobs and those of other queues never push
//! each other out. If there are such queues, the table `retention` has a row for each rule, with its job count
//! (maintained by triggers) and the progress of its deletion. Otherwise the table does not exist, and writes pay
//! nothing.

use std::collections::BTreeMap;

use raftdeck_jobs::Queues;
use raftdeck_shared::cluster::{JobSettings, QueueSettings};
use tokio_rusqlite::{params, rusqlite};

use crate::storage::transaction::{Database, Transaction};

/// The name of the general rule. No queue has an empty name.
const GENERAL: &str = "";

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// A retention rule, with the progress of its deletion.
pub(crate) struct Rule<'a> {
    settings: &'a JobSettings,
    name: &'a str,
    pub(crate) jobs: u64,
    /// How many of the jobs exceed the limit.
    pub(crate) surplus: u64,
    /// How long a job is kept, in log time.
    pub(crate) age_ms: u64,
    /// All jobs of this rule have been deleted up to this position in `finish_order`.
    pub(crate) after_seq: i64,
}

/// A row of the table `retention`.
#[derive(Clone, Copy, Default)]
struct RetentionRow {
    jobs: u64,
    after_seq: i64,
}

impl Rule<'_> {
    pub(crate) fn is_general(&self) -> bool {
        self.name == GENERAL
    }

    pub(crate) fn queues(&self) -> Queues {
        if self.is_general() { general_queues(self.settings) } else { Queues::Only(self.name.into()) }
    }

    /// Records the progress of the deletion, so that the next step does not scan the jobs of other rules again.
    pub(crate) fn continue_after(&self, tx: &Transaction<'_>, seq: i64) -> rusqlite::Result<()> {
        if seq > self.after_seq && !self.settings.queues.is_empty() {
            tx.execute("update retention set after_seq = ? where queue = ?", params![seq, self.name])?;
        }
        Ok(())
    }
}

/// The queues without a rule of their own.
#[must_use]
pub fn general_queues(settings: &JobSettings) -> Queues {
    Queues::AllBut(settings.queues.keys().map(Into::into).collect())
}

/// Makes sure that the table counts the jobs of each queue that has its own rule in `settings`.
pub(crate) fn count_for(tx: &Transaction<'_>, settings: &JobSettings) -> rusqlite::Result<()> {
    if counts_for(&read_table(tx)?, settings) { Ok(()) } else { rebuild_table(tx, settings) }
}

/// Returns whether the table's rows are for exactly the queues that have their own rule in `settings`.
fn counts_for(rows: &BTreeMap<String, RetentionRow>, settings: &JobSettings) -> bool {
    rows.keys().filter(|name| *name != GENERAL).eq(settings.queues.keys())
}

/// Returns the rules for a database with `stored` finished jobs, or none until [`count_for`] has seen these settings.
pub(crate) fn rules<'a>(db: &impl Database, settings: &'a JobSettings, stored: u64) -> rusqlite::Result<Vec<Rule<'a>>> {
    let mut rows = read_table(db)?;
    if !counts_for(&rows, settings) {
        return Ok(Vec::new());
    }
    // The triggers only count the queues with their own rule. All other jobs fall under the general rule.
    let in_own_rules: u64 = rows.values().map(|row| row.jobs).sum();
    rows.entry(GENERAL.into()).or_default().jobs = stored.saturating_sub(in_own_rules);
    let queues = settings.queues.iter().map(|(name, own)| (name.as_str(), *own));
    let rule = |(name, own): (&'a str, QueueSettings)| {
        let RetentionRow { jobs, after_seq } = rows[name];
        let (jobs_max, age_ms) = limits(settings, own);
        Rule { settings, name, jobs, surplus: jobs.saturating_sub(jobs_max), age_ms, after_seq }
    };
    Ok(queues.chain([(GENERAL, QueueSettings::default())]).map(rule).collect())
}

/// Returns how many jobs a rule keeps, and for how many milliseconds.
pub(crate) fn limits(settings: &JobSettings, own: QueueSettings) -> (u64, u64) {
    let days = own.keep_finished_days.unwrap_or(settings.keep_finished_days);
    (own.keep_finished.unwrap_or(settings.keep_finished), u64::from(days) * DAY_MS)
}

fn read_table(db: &impl Database) -> rusqlite::Result<BTreeMap<String, RetentionRow>> {
    if !db.has_table("retention")? {
        return Ok(BTreeMap::new());
    }
    db.with_statement("select queue, jobs, after_seq from retention", |select| {
        let rows = select.query_map([], |row| {
            Ok((row.get(0)?, RetentionRow { jobs: row.get::<_, i64>(1)?.cast_unsigned(), after_seq: row.get(2)? }))
        })?;
        rows.collect()
    })
}

/// Recreates the table and counts the jobs again, after the set of queues with their own rule has changed.
fn rebuild_table(tx: &Transaction<'_>, settings: &JobSettings) -> rusqlite::Result<()> {
    tx.execute_batch(
        "drop trigger if exists retention_add; drop trigger if exists retention_remove; drop table if exists retention",
    )?;
    if settings.queues.is_empty() {
        return Ok(());
    }
    tx.execute_batch(
        "create table retention (queue text primary key, jobs integer not null, after_seq integer not null) strict, without rowid;
         create trigger retention_add before insert on finished when not exists (select 1 from finished where id = new.id)
             begin update retention set jobs = jobs + 1 where queue = new.queue; end;
         create trigger retention_remove after delete on finished
             begin update retention set jobs = jobs - 1 where queue = old.queue; end;",
    )?;
    for name in settings.queues.keys().map(String::as_str).chain([GENERAL]) {
        tx.execute("insert into retention values (?, 0, 0)", [name])?;
    }
    tx.execute_batch(
        "update retention set jobs = counted.jobs
         from (select queue, count(*) as jobs from finished group by queue) as counted where counted.queue = retention.queue",
    )
}
