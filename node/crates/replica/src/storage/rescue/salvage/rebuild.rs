//! Turns a salvaged copy into a consistent state. If the donors allow, this is exactly the state that was written.
//! Otherwise it is that state without the lost records.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Census, JobId, Meta, Recent, Stored};
use raftdeck_keys::{CHANGE_TABLE, VALUE_TABLE};
use raftdeck_raft::{EntryKind, GroupId, LogStart};
use raftdeck_shared::groups::job_id_offset;
use raftdeck_state_machine::{LogFormat, Persisted, SessionId};
use raftdeck_types::LogTime;
use tokio_rusqlite::rusqlite::{self, Connection};

use super::{
    donors::{Donors, for_each_job, has_job},
    losses::Losses,
};
use crate::{
    group::{Command, Machine, State},
    storage::{
        STATE, StorageError, Tail,
        jobs::{
            self, deletion, expiries,
            payloads::{self, PIECE_IDS_PER_JOB, PIECES},
        },
        sqlite::{blob, delete_rows, read_rows},
        state::{
            self,
            offline_copy::StateCopy,
            store::{checked, pack, unpack},
        },
        transaction::{Database, Transaction},
    },
};

/// Tables that are derived from the jobs, and that we recompute.
const DERIVED: [&str; 4] = ["queues", "idle_queues", "recent", "finished_numbers"];

/// Tables that startup reads, but that the state hash does not cover.
const UNHASHED: [&str; 2] = ["origins", "log_format"];

/// The rebuilding of one salvaged copy, the *base*, which `conn` has open. The *donors* are the other salvaged copies,
/// and *twins* are donors at the same index as the base.
pub(super) struct Rebuild<'a> {
    pub(super) conn: Connection,
    pub(super) donors: Donors<'a>,
    pub(super) logs: &'a [Tail],
}

impl Rebuild<'_> {
    /// Rebuilds the base, which is at `position`. Jobs that only lack their payloads are kept until
    /// [`drop_jobs_without_payload`].
    pub(super) fn run(self, group: GroupId, position: &LogStart) -> Result<(StateCopy, Losses), StorageError> {
        // Find the counters and the state hash, then restore the finished jobs and the tables that the hash does not
        // cover.
        let written = self.donors.base.meta.or_else(|| self.donors.twins().find_map(|twin| twin.meta));
        let meta = written.map_or_else(|| self.infer_meta(group), Ok)?;
        let mut losses = self.write(|tx| self.complete_finished(tx, &meta))?;
        let possibly_lost_jobs = self.possibly_lost_jobs().map_err(StorageError::sqlite(STATE))?;
        self.fill_tables(false)?;

        let matches_hash = || {
            Ok::<_, StorageError>(
                load(&self.conn, position, &meta, Mode::AsWritten)?.machine.state_hash() == meta.state_hash,
            )
        };
        // Donor rows may be other versions, so only take them if the base alone does not match the state hash.
        let mut is_verified = matches_hash()?;
        if !is_verified {
            self.fill_tables(true)?;
            let tx = Transaction::begin(&self.conn).map_err(StorageError::sqlite(STATE))?;
            let doubtful = self.donors.fill_live(&tx, &meta, &losses.jobs)?;
            tx.execute_batch("delete from blocks").and_then(|()| tx.commit()).map_err(StorageError::sqlite(STATE))?;
            is_verified = matches_hash()?;
            if !is_verified && !doubtful.is_empty() {
                // A job whose payload the base still has was not deleted.
                let unproven = doubtful.iter().filter(|job| !possibly_lost_jobs.contains(job));
                self.write(|tx| delete_rows(tx, "live", unproven.map(|job| job.0.cast_signed()).collect()))?;
                is_verified = matches_hash()?;
            }
        }
        self.write(|tx| self.complete_payloads(tx))?;
        self.donors.repair_payloads(&self.conn, self.logs)?;

        // Load the result, dropping whatever refers to lost records, and work out the losses.
        let lost_values = self.lost_values()?;
        let mode =
            if is_verified && lost_values.is_empty() { Mode::AsWritten } else { Mode::WithoutLost(&lost_values) };
        let Loaded { mut machine, missing_jobs } = load(&self.conn, position, &meta, mode)?;
        losses.tables.extend(self.incomplete_tables(is_verified));
        if !lost_values.is_empty() {
            losses.tables.insert(VALUE_TABLE.to_owned());
        }
        if !is_verified {
            self.add_lost_live(&mut losses, &possibly_lost_jobs, missing_jobs).map_err(StorageError::sqlite(STATE))?;
            if written.is_none() {
                losses.tables.insert("meta".to_owned());
            } else if losses.is_empty() {
                losses.tables.insert("unknown".to_owned());
            }
        }
        if ["sessions", "skipped_time", "unknown"].iter().any(|table| losses.tables.contains(*table)) {
            // Otherwise the submits of a session whose row is lost would be refused.
            self.sessions_after(position).for_each(|session| machine.revive_session(session));
        }
        state::store::load_absent_values(&self.conn, &mut machine, |machine| {
            machine.service().keys.absent_in_flight()
        })?;
        Ok((StateCopy { conn: self.conn, machine, end: position.clone() }, losses))
    }

    fn write<T>(&self, write: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T>) -> Result<T, StorageError> {
        Transaction::run(&self.conn, write).map_err(StorageError::sqlite(STATE))
    }

    /// Infers the counters of a state that has lost its `meta` row. Log time resumes with the next entry.
    fn infer_meta(&self, group: GroupId) -> Result<Meta, StorageError> {
        let last = |sql: &str| {
            self.conn
                .value::<Option<i64>>(sql)
                .map(|last| last.map_or(0, i64::cast_unsigned))
                .map_err(StorageError::sqlite(STATE))
        };
        let mut last_job =
            job_id_offset(group).max(last("select max(id) from live")?).max(last("select max(id) from finished")?);
        let mut finish_seq = last("select max(seq) from finish_order")?;
        for recent in
            read_rows(&self.conn, "select record from recent", Vec::new(), |row| unpack::<Recent>(blob(row, 0)?))?
        {
            last_job = last_job.max(recent.job.0);
            finish_seq = finish_seq.max(recent.finish_seq);
        }
        Ok(Meta { next_id: JobId(last_job + 1), now: LogTime::ZERO, finish_seq, finished_digest: 0, state_hash: 0 })
    }

    /// Restores the missing finished jobs that `finish_order` lists. That table has no checksum, so we then rebuild it
    /// from the records.
    fn complete_finished(&self, tx: &Transaction<'_>, meta: &Meta) -> rusqlite::Result<Losses> {
        let base = self.donors.base;
        let missing: BTreeMap<JobId, u64> = tx.with_statement(
            "select job, seq from finish_order where job not in (select id from finished)",
            |select| {
                select
                    .query_map([], |row| {
                        Ok((JobId(row.get::<_, i64>(0)?.cast_unsigned()), row.get::<_, i64>(1)?.cast_unsigned()))
                    })?
                    .collect()
            },
        )?;
        self.donors.fill_finished(tx, meta, &missing)?;

        // Rebuild `finish_order`. Every job that ever finished but has no record now counts as deleted, so that the
        // totals add up.
        let (deleted_before, _) = deletion::deleted(tx)?;
        let mut absent_jobs = meta.finish_seq;
        let mut absent_digest = meta.finished_digest;
        tx.execute_batch("delete from finish_order; delete from deleted")?;
        for_each_job(tx, "finished", |job, _| {
            let digest = job.digest();
            absent_jobs = absent_jobs.saturating_sub(1);
            absent_digest = absent_digest.wrapping_sub(digest);
            tx.execute_each("insert or replace into finish_order values (?, ?, ?, ?)", deletion::order_row(job, digest))
        })?;
        tx.execute("insert into deleted values (1, ?, ?)", [absent_jobs, absent_digest].map(u64::cast_signed))?;

        // A missing job is lost, unless its row in `finish_order` was itself wrong.
        let mut losses = Losses::default();
        for (job, seq) in missing {
            let is_taken =
                tx.first_row("select 1 from finish_order where seq = ?", [seq.cast_signed()], |_| Ok(()))?.is_some();
            if !is_taken && seq <= meta.finish_seq && !has_job(tx, job)? {
                losses.jobs.insert(job);
            }
        }
        if base.has_gap("finished") && base.has_gap("finish_order") {
            losses.unnamed_jobs = absent_jobs.saturating_sub(deleted_before).saturating_sub(losses.jobs.len() as u64);
        }
        Ok(losses)
    }

    /// Returns the unfinished jobs for which the base has traces but no good record.
    fn possibly_lost_jobs(&self) -> rusqlite::Result<BTreeSet<JobId>> {
        let base = self.donors.base;
        let orphans = orphans(&self.conn)?.into_iter().map(|id| JobId(id.cast_unsigned()));
        Ok(orphans.chain(base.corrupt_live.iter().copied()).filter(|job| base.may_lack("live", *job)).collect())
    }

    /// Fills either the tables that the state hash covers, or the others.
    fn fill_tables(&self, hashed: bool) -> Result<(), StorageError> {
        self.write(|tx| {
            for table in Machine::new().tables() {
                let schema = table.schema();
                if is_hashed(table) == hashed {
                    self.donors.fill(tx, schema.table, schema.key)?;
                }
            }
            // The records may need any format since the one that added `expiries`, so assume the newest.
            if self.donors.base.has_gap("log_format") && expiries::are_logged(tx)? {
                tx.execute("insert or ignore into log_format values (1, ?)", [pack(&LogFormat::NEWEST)])?;
            }
            Ok(())
        })
    }

    /// Fills the gaps among payloads, and deletes the payloads and values that nothing refers to.
    fn complete_payloads(&self, tx: &Transaction<'_>) -> rusqlite::Result<()> {
        self.donors.fill(tx, "payloads", "id")?;
        self.donors.fill(tx, PIECES, "id")?;
        payloads::delete(tx, orphans(tx)?)?;
        if tx.has_table(PIECES)? {
            tx.execute_batch(&format!(
                "delete from {PIECES} where id / {PIECE_IDS_PER_JOB} not in (select id from payloads)"
            ))?;
        }
        tx.execute_batch(&format!("delete from {VALUE_TABLE} where id not in (select id from {CHANGE_TABLE})"))
    }

    /// Returns the ids of the key changes whose long values are missing.
    fn lost_values(&self) -> Result<Vec<u64>, StorageError> {
        let sql = format!("select id, record from {CHANGE_TABLE} where id not in (select id from {VALUE_TABLE})");
        let mut ids = Vec::new();
        read_rows(&self.conn, &sql, Vec::new(), |row| {
            if raftdeck_keys::is_head(checked(blob(row, 1)?)?) {
                ids.push(row.get::<_, i64>(0).map_err(StorageError::sqlite(STATE))?.cast_unsigned());
            }
            Ok(())
        })?;
        Ok(ids)
    }

    /// Returns the tables with a gap that neither the state hash nor a donor at the same index accounts for.
    fn incomplete_tables(&self, is_verified: bool) -> Vec<String> {
        let mut incomplete = Vec::new();
        for table in Machine::new().tables() {
            let name = table.schema().table;
            let is_accounted_for = DERIVED.contains(&name) || name == VALUE_TABLE || (is_verified && is_hashed(table));
            if self.is_unfilled(name) && !is_accounted_for {
                incomplete.push(name.to_owned());
            }
        }
        incomplete
    }

    /// Returns whether a table has a gap in the base, and in every donor at the same index.
    fn is_unfilled(&self, table: &str) -> bool {
        self.donors.base.has_gap(table) && self.donors.twins().all(|twin| twin.has_gap(table))
    }

    /// Adds the lost unfinished jobs to `losses`. `missing_jobs` is their number according to the queue counts.
    fn add_lost_live(
        &self,
        losses: &mut Losses,
        possibly_lost_jobs: &BTreeSet<JobId>,
        missing_jobs: u64,
    ) -> rusqlite::Result<()> {
        let mut identified = 0;
        for job in possibly_lost_jobs {
            if !has_job(&self.conn, *job)? && !losses.jobs.contains(job) {
                losses.jobs.insert(*job);
                identified += 1;
            }
        }
        losses.unnamed_jobs += missing_jobs.saturating_sub(identified);
        // Without the counts, the number of lost jobs is unknown. A donor at another index may also have supplied the
        // wrong version of a job.
        if self.is_unfilled("live") && (self.is_unfilled("queues") || missing_jobs == 0) {
            losses.tables.insert("live".to_owned());
        }
        Ok(())
    }

    /// Returns the sessions that the log entries after `position` use.
    fn sessions_after(&self, position: &LogStart) -> impl Iterator<Item = SessionId> {
        let entries = self.logs.iter().flat_map(|log| &log.entries).filter(|entry| entry.index > position.index);
        let commands = entries.filter_map(|entry| match &entry.kind {
            EntryKind::Command(bytes) => Command::decode(bytes).ok(),
            EntryKind::Noop | EntryKind::Membership(_) => None,
        });
        commands.flat_map(|command| command.calls).filter_map(|call| Some(call.session?.session))
    }
}

/// Returns whether the state hash covers a table that we cannot recompute.
fn is_hashed(table: &dyn Persisted) -> bool {
    let name = table.schema().table;
    table.is_loaded() && !UNHASHED.contains(&name) && !DERIVED.contains(&name)
}

/// The ids of the payloads without a job.
fn orphans(db: &impl Database) -> rusqlite::Result<Vec<i64>> {
    let sql = "select id from payloads where id not in (select id from live) and id not in (select id from finished)";
    db.with_statement(sql, |select| select.query_map([], |row| row.get(0))?.collect())
}

/// Deletes the jobs that have no payload, and ends all waits for lost jobs. This must run after the log is replayed, or
/// the log's claims would take different jobs than they originally did.
pub(super) fn drop_jobs_without_payload(mut state: StateCopy, losses: &mut Losses) -> Result<StateCopy, StorageError> {
    state.write("")?;
    let corrupt = jobs::store::find_corrupt(&state.conn)?;
    losses.jobs.extend(&corrupt);
    if losses.job_count() == 0 {
        return Ok(state);
    }
    let StateCopy { conn, mut machine, end } = state;
    let meta = machine.take_changes().meta;
    drop(machine);
    let deleted = Transaction::run(&conn, |tx| {
        let ids = Vec::from_iter(corrupt.iter().map(|job| job.0.cast_signed()));
        deletion::delete_unread(tx, &corrupt)?;
        delete_rows(tx, "live", ids.clone())?;
        payloads::delete(tx, ids)?;
        tx.execute_batch("delete from blocks")
    });
    deleted.map_err(StorageError::sqlite(STATE))?;
    let Loaded { machine, .. } = load(&conn, &end, &meta, Mode::WithoutLost(&[]))?;
    Ok(StateCopy { conn, machine, end })
}

#[derive(Clone, Copy)]
enum Mode<'a> {
    /// Changes nothing that the state hash covers.
    AsWritten,
    /// Drops everything that refers to lost records, and the key changes with these ids.
    WithoutLost(&'a [u64]),
}

struct Loaded {
    machine: Machine,
    /// How many more unfinished jobs the queues had counted than we found.
    missing_jobs: u64,
}

/// Loads a state as at startup, but accepts any state hash.
fn load(conn: &Connection, position: &LogStart, meta: &Meta, mode: Mode<'_>) -> Result<Loaded, StorageError> {
    let census: Census = jobs::store::read_live(conn, |jobs| jobs.collect())?;
    let tables = state::store::load_tables(conn)?;
    let mut missing_jobs = 0;
    let machine = jobs::store::read_live(conn, |jobs| {
        tables.restore_unverified(position.index.0, meta, |state: &mut State| {
            missing_jobs = state.jobs.repair_counts(meta, &census);
            state.jobs.complete(meta, jobs.map(Stored::Job))?;
            match mode {
                Mode::AsWritten => state.keys.restore(),
                Mode::WithoutLost(values) => {
                    state.jobs.forget_lost(&census);
                    state.keys.restore_without(values, meta.now);
                }
            }
            Ok(())
        })
    })?;
    let machine = machine.map_err(|error| StorageError::Corrupt(format!("{STATE}: {error}")))?;
    Ok(Loaded { machine, missing_jobs })
}
