//! The retention rules for finished jobs: one for each queue under `[jobs.queues]`, and a general rule for all others.
//!
//! A rule limits the number and the age of the jobs that have not failed. Failed jobs count towards no limit, and have
//! a rule only where `keep_failed_days` is set.
//!
//! A queue with its own rule does not count towards the general rule, so its jobs and those of other queues never push
//! each other out. If there are such queues, the table `retention` has a row for each rule, with its number of finished
//! jobs (maintained by triggers). Otherwise the table does not exist, and writes pay nothing.

use std::collections::BTreeMap;

use raftdeck_jobs::Queues;
use raftdeck_shared::cluster::{JobSettings, QueueSettings};
use raftdeck_types::Millis;
use tokio_rusqlite::rusqlite;

use super::failed;
use crate::storage::transaction::{Database, Transaction};

/// The name of the general rule. No queue has an empty name.
const GENERAL: &str = "";

/// A retention rule, with the number of jobs that it covers.
pub(crate) struct Rule {
    pub(crate) queues: Queues,
    pub(crate) jobs: u64,
    /// How many of the jobs exceed the limit.
    pub(crate) surplus: u64,
    /// How long a job is kept.
    pub(crate) age_ms: Millis,
}

/// The finished jobs of the queues that share their settings.
struct Counted {
    queues: Queues,
    settings: QueueSettings,
    finished: u64,
    failed: u64,
}

/// What the settings keep of the queues that share them.
pub(crate) struct Limits {
    pub(crate) jobs: u64,
    pub(crate) age_ms: Millis,
    pub(crate) failed_age_ms: Option<Millis>,
}

impl Limits {
    pub(crate) fn of(settings: &JobSettings, own: QueueSettings) -> Limits {
        let in_ms = |days: u32| u64::from(days) * Millis::DAY;
        Limits {
            jobs: own.keep_finished.unwrap_or(settings.keep_finished),
            age_ms: in_ms(own.keep_finished_days.unwrap_or(settings.keep_finished_days)),
            failed_age_ms: own.keep_failed_days.or(settings.keep_failed_days).map(in_ms),
        }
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
fn counts_for(rows: &BTreeMap<String, u64>, settings: &JobSettings) -> bool {
    rows.keys().filter(|name| *name != GENERAL).eq(settings.queues.keys())
}

/// Returns the rules for a database with `stored` finished jobs, beginning with the general rule for jobs that have not
/// failed. There are none until [`count_for`] has seen these settings, and the index of failed jobs is complete.
pub(crate) fn rules(db: &impl Database, settings: &JobSettings, stored: u64) -> rusqlite::Result<Vec<Rule>> {
    let rows = read_table(db)?;
    if !counts_for(&rows, settings) || !failed::is_complete(db)? {
        return Ok(Vec::new());
    }
    // All jobs fall under the general rule, except those of the queues with their own.
    let mut general = Counted {
        queues: general_queues(settings),
        settings: QueueSettings::default(),
        finished: stored,
        failed: failed::count(db, GENERAL)?,
    };
    let mut own_rules = Vec::new();
    for (name, own) in &settings.queues {
        let finished = rows[name];
        let failed = failed::count(db, name)?;
        general.finished = general.finished.saturating_sub(finished);
        general.failed = general.failed.saturating_sub(failed);
        own_rules.push(Counted { queues: Queues::Only(name.into()), settings: *own, finished, failed });
    }
    let mut rules = Vec::new();
    for counted in [general].into_iter().chain(own_rules) {
        let limits = Limits::of(settings, counted.settings);
        let jobs = counted.finished.saturating_sub(counted.failed);
        let queues = counted.queues.clone().without_failed();
        rules.push(Rule { queues, jobs, surplus: jobs.saturating_sub(limits.jobs), age_ms: limits.age_ms });
        if let Some(age_ms) = limits.failed_age_ms {
            let queues = Queues::FailedIn(Box::new(counted.queues));
            rules.push(Rule { queues, jobs: counted.failed, surplus: 0, age_ms });
        }
    }
    Ok(rules)
}

fn read_table(db: &impl Database) -> rusqlite::Result<BTreeMap<String, u64>> {
    if !db.has_table("retention")? {
        return Ok(BTreeMap::new());
    }
    db.with_statement("select queue, jobs from retention", |select| {
        select.query_map([], |row| Ok((row.get(0)?, row.get::<_, i64>(1)?.cast_unsigned())))?.collect()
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
        "create table retention (queue text primary key, jobs integer not null) strict, without rowid;
         create trigger retention_add before insert on finished when not exists (select 1 from finished where id = new.id)
             begin update retention set jobs = jobs + 1 where queue = new.queue; end;
         create trigger retention_remove after delete on finished
             begin update retention set jobs = jobs - 1 where queue = old.queue; end;",
    )?;
    for name in settings.queues.keys().map(String::as_str).chain([GENERAL]) {
        tx.execute("insert into retention values (?, 0)", [name])?;
    }
    tx.execute_batch(
        "update retention set jobs = counted.jobs
         from (select queue, count(*) as jobs from finished group by queue) as counted where counted.queue = retention.queue",
    )
}
