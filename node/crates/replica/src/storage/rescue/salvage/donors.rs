//! Fills the gaps in one salvaged copy, the *base*, from the other copies, the *donors*, and from the logs.
//!
//! A donor may be at a different index. We therefore take no job that the base has finished or deleted, and only take a
//! payload if its digest matches. For other rows, the state hash shows afterwards whether we got the right versions.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{Job, JobId, Meta, Payload};
use raftdeck_raft::EntryKind;
use tokio_rusqlite::rusqlite::{self, Connection, params_from_iter, types::Value};

use super::copy::{Gap, SalvagedCopy, insert_job, insert_row};
use crate::{
    group::Command,
    storage::{
        Record, STATE, StorageError, Tail,
        jobs::{self, payloads},
        rescue::repair::{Verdict, repair},
        sqlite::read_rows,
        transaction::{Database, Transaction},
    },
};

/// Another salvaged copy, from which we can take rows.
pub(super) struct Donor<'a> {
    pub(super) conn: Connection,
    pub(super) salvaged: &'a SalvagedCopy,
}

/// The base, and the donors that may fill its gaps.
pub(super) struct Donors<'a> {
    pub(super) base: &'a SalvagedCopy,
    /// Sorted by their distance from the base's index, nearest first.
    pub(super) all: Vec<Donor<'a>>,
}

impl Donors<'_> {
    /// Returns the donors at the same index as the base.
    pub(super) fn twins(&self) -> impl Iterator<Item = &SalvagedCopy> {
        self.all.iter().map(|donor| donor.salvaged).filter(|donor| donor.applied == self.base.applied)
    }

    /// Fills the gaps in a table from each donor in turn, stopping after a donor whose table is complete.
    pub(super) fn fill(&self, tx: &Transaction<'_>, table: &str, key: &str) -> rusqlite::Result<()> {
        let Some(gaps) = self.base.gaps.get(table) else { return Ok(()) };
        for donor in &self.all {
            if !donor.conn.has_table(table)? {
                continue;
            }
            for Gap { after, before } in gaps {
                let lower = if after.is_some() { format!("and {key} > ?") } else { String::new() };
                let upper = if before.is_some() { format!("and {key} < ?") } else { String::new() };
                donor.conn.with_statement(&format!("select * from {table} where true {lower} {upper}"), |select| {
                    let columns = select.column_count();
                    let read = |row: &rusqlite::Row<'_>| {
                        (0..columns).map(|column| row.get(column)).collect::<Result<Vec<Value>, _>>()
                    };
                    select
                        .query_map(params_from_iter(after.iter().chain(before)), read)?
                        .try_for_each(|row| insert_row(tx, table, &row?))
                })?;
            }
            if !donor.salvaged.has_gap(table) {
                break;
            }
        }
        Ok(())
    }

    /// Copies the finished jobs that the base lacks. `missing` has those listed in `finish_order`, with positions.
    pub(super) fn fill_finished(
        &self,
        tx: &Transaction<'_>,
        meta: &Meta,
        missing: &BTreeMap<JobId, u64>,
    ) -> rusqlite::Result<()> {
        if missing.is_empty() && !self.base.has_gap("finished") {
            return Ok(());
        }
        for donor in &self.all {
            // Take a job if the base's `finish_order` lists it as missing. If that table has gaps itself, also trust a
            // donor that is at least as recent, for jobs that had finished by the base's index.
            let replaces_finish_order =
                self.base.has_gap("finish_order") && donor.salvaged.applied >= self.base.applied;
            for_each_job(&donor.conn, "finished", |job, record| {
                let is_listed = missing.get(&job.id) == job.end.finish_seq.as_ref();
                let is_in_gap = replaces_finish_order
                    && self.base.may_lack("finished", job.id)
                    && job.end.finish_seq <= Some(meta.finish_seq);
                if is_listed || is_in_gap { insert_job(tx, job, record) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    /// Copies the unfinished jobs that the base lacks. Returns those that may have finished and been deleted since
    /// their donor was written.
    pub(super) fn fill_live(
        &self,
        tx: &Transaction<'_>,
        meta: &Meta,
        lost_finished: &BTreeSet<JobId>,
    ) -> Result<Vec<JobId>, StorageError> {
        let error = StorageError::sqlite(STATE);
        // First recover jobs from the base's own blocks, which duplicate the records of waiting jobs.
        let keep_heads = |row: &rusqlite::Row<'_>| {
            jobs::blocks::read_block(row)?
                .heads()
                .try_for_each(|job| insert_job(tx, &job, &jobs::rows::head(&job)))
                .map_err(&error)
        };
        read_rows(tx, "select record, crc from blocks", Vec::new(), keep_heads)?;

        let mut doubtful = Vec::new();
        for donor in &self.all {
            // A donor is "current" if none of its live jobs can have finished and been deleted in the base without a
            // trace.
            let is_current = donor.salvaged.applied >= self.base.applied
                || has_all_finished_since(tx, meta, donor.salvaged).map_err(&error)?;
            let filled = for_each_job(&donor.conn, "live", |job, record| {
                let id = job.id;
                if id >= meta.next_id || lost_finished.contains(&id) || has_job(tx, id)? {
                    return Ok(());
                }
                // From any other donor, only take a job that the base has a corrupt row or a gap for. In the case of a
                // gap, the job is doubtful.
                if !is_current && !self.base.corrupt_live.contains(&id) {
                    if !self.base.may_lack("live", id) {
                        return Ok(());
                    }
                    doubtful.push(id);
                }
                insert_job(tx, job, record)
            });
            filled.map_err(&error)?;
        }
        Ok(doubtful)
    }

    /// Restores corrupt payloads from a donor, or from the log entry that submitted the job.
    pub(super) fn repair_payloads(&self, conn: &Connection, logs: &[Tail]) -> Result<(), StorageError> {
        let corrupt = jobs::store::find_corrupt(conn)?;
        let mut heads = Vec::new();
        for id in corrupt {
            let sql =
                "select record, crc from live where id = ?1 union all select record, crc from finished where id = ?1";
            heads.extend(read_rows(conn, sql, vec![id.0.cast_signed().into()], jobs::rows::read_job)?);
        }
        let logged = logged_payloads(logs, &heads.iter().map(|head| head.payload_digest).collect());
        for head in heads {
            // Try the donors' whole jobs first, then their payload rows, then the logs, until a repair succeeds.
            let donors = || self.all.iter().map(|donor| &donor.conn);
            let full_jobs = donors().filter_map(|donor| jobs::store::find_all(donor, &[head.id]).ok()?.pop());
            let payload_rows = donors().filter_map(|donor| payloads::read(donor, head.id).ok().flatten());
            let payloads = payload_rows.chain(logged.get(&head.payload_digest).cloned());
            for copy in full_jobs.chain(payloads.filter_map(|payload| head.with_payload(payload))) {
                if !copy.has_evicted_notes()
                    && repair(conn, &Record::Job(head.id), Some(&copy.encode()))? != Verdict::Corrupt
                {
                    break;
                }
            }
        }
        Ok(())
    }
}

/// Whether the base still has every job that has finished since a donor was written.
fn has_all_finished_since(tx: &Transaction<'_>, meta: &Meta, donor: &SalvagedCopy) -> rusqlite::Result<bool> {
    let Some(earlier) = donor.meta else { return Ok(false) };
    let kept =
        tx.first_row("select count(*) from finish_order where seq > ?", [earlier.finish_seq.cast_signed()], |row| {
            row.get(0)
        })?;
    Ok(kept.map(i64::cast_unsigned) == meta.finish_seq.checked_sub(earlier.finish_seq))
}

pub(super) fn has_job(db: &impl Database, job: JobId) -> rusqlite::Result<bool> {
    let sql = "select 1 from live where id = ?1 union all select 1 from finished where id = ?1";
    Ok(db.first_row(sql, [job.0.cast_signed()], |_| Ok(()))?.is_some())
}

/// Visits each job of a salvaged copy with its stored record.
pub(super) fn for_each_job(
    db: &impl Database,
    table: &str,
    mut visit: impl FnMut(&Job, &[u8]) -> rusqlite::Result<()>,
) -> rusqlite::Result<()> {
    db.with_statement(&format!("select record, crc from {table}"), |select| {
        let mut rows = select.query([])?;
        while let Some(row) = rows.next()? {
            if let Ok(job) = jobs::rows::read_job(row) {
                visit(&job, row.get_ref(0)?.as_blob()?)?;
            }
        }
        Ok(())
    })
}

/// Returns the payloads with these digests that are still in the logs.
fn logged_payloads(logs: &[Tail], digests: &BTreeSet<u64>) -> BTreeMap<u64, Payload> {
    let mut found = BTreeMap::new();
    for entry in logs.iter().flat_map(|log| &log.entries) {
        if found.len() == digests.len() {
            break;
        }
        let EntryKind::Command(bytes) = &entry.kind else { continue };
        let Ok(command) = Command::decode(bytes) else { continue };
        for new in command.calls.iter().filter_map(|call| call.op.as_jobs()).flat_map(raftdeck_jobs::Op::new_jobs) {
            let digest = new.payload.digest();
            if digests.contains(&digest) {
                found.insert(digest, new.payload.clone());
            }
        }
    }
    found
}
