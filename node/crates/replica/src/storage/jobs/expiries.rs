//! The table `expiries`. For each retention rule, it records which finished jobs the log has expired, and how many of
//! them this replica has deleted so far.
//!
//! The first write of a log with [`Feature::LoggedRetention`] creates the table.

use std::collections::BTreeSet;

use raftdeck_jobs::{Expiry, JobRecords, Queues};
use raftdeck_state_machine::{Feature, decode_record, encode_record};
use raftdeck_types::LogTime;
use tokio_rusqlite::{
    params,
    rusqlite::{self, Row},
};

use crate::storage::transaction::{Database, Transaction};

pub(crate) const TABLE: &str = "expiries";

/// The finished jobs that a leader has selected for deletion.
#[derive(Debug, Default)]
pub struct Expired {
    pub expiries: Vec<Expiry>,
    /// The positions in `finish_order` of the jobs that are only deleted because `keep_finished_mb` is set: jobs in
    /// queues with their own retention.
    pub early_seqs: BTreeSet<u64>,
    /// The log time at which the next job reaches its maximum age.
    pub next_ms: Option<LogTime>,
}

/// A row of the table: which jobs have expired, and how far their deletion has got.
pub(crate) struct ExpiryCursor {
    pub(crate) expiry: Expiry,
    /// All jobs of these queues have been deleted up to this position in `finish_order`.
    pub(crate) after_seq: i64,
}

/// Returns whether finished jobs only expire through log entries.
pub(crate) fn are_logged(db: &impl Database) -> rusqlite::Result<bool> {
    db.has_table(TABLE)
}

pub(crate) fn make_table(tx: &Transaction<'_>) -> rusqlite::Result<()> {
    tx.execute_batch(
        "create table expiries (expiry blob not null, crc integer not null, after_seq integer not null) strict",
    )
}

/// Merges new expiries from the log into the table. Each set of queues has one row, whose bounds only advance.
pub(crate) fn write(tx: &Transaction<'_>, records: &JobRecords) -> rusqlite::Result<()> {
    if !records.format.has(Feature::LoggedRetention) {
        return Ok(());
    }
    if !are_logged(tx)? {
        make_table(tx)?;
    }
    if records.expiries.is_empty() {
        return Ok(());
    }
    let mut all = read(tx)?;
    for new in &records.expiries {
        match all.iter_mut().find(|known| known.expiry.queues == new.queues) {
            Some(ExpiryCursor { expiry, .. }) => {
                expiry.through_seq = expiry.through_seq.max(new.through_seq);
                expiry.before_ms = expiry.before_ms.max(new.before_ms);
            }
            None => all.push(ExpiryCursor { expiry: new.clone(), after_seq: 0 }),
        }
    }
    replace(tx, &all)
}

/// Replaces all rows of the table.
pub(crate) fn replace(tx: &Transaction<'_>, all: &[ExpiryCursor]) -> rusqlite::Result<()> {
    tx.execute("delete from expiries", [])?;
    for ExpiryCursor { expiry, after_seq } in all {
        let record = encode_record(expiry);
        tx.execute("insert into expiries values (?, ?, ?)", params![record, checksum(&record, *after_seq), after_seq])?;
    }
    Ok(())
}

/// Reads the table. Skips corrupt rows, because acting on one could delete the wrong jobs. The next expiry for the same
/// queues recreates a skipped row.
pub(crate) fn read(db: &impl Database) -> rusqlite::Result<Vec<ExpiryCursor>> {
    if !are_logged(db)? {
        return Ok(Vec::new());
    }
    let intact = |row: &Row<'_>| {
        let (record, crc, after_seq): (Vec<u8>, u32, i64) = row.try_into().ok()?;
        let expiry = decode_record(&record).ok()?;
        (crc == checksum(&record, after_seq)).then_some(ExpiryCursor { expiry, after_seq })
    };
    db.with_statement("select expiry, crc, after_seq from expiries", |select| {
        select.query_map([], |row| Ok(intact(row)))?.filter_map(Result::transpose).collect()
    })
}

/// Returns the position up to which all jobs of these queues have been deleted.
pub(crate) fn after_seq(all: &[ExpiryCursor], queues: &Queues) -> i64 {
    all.iter().find(|known| known.expiry.queues == *queues).map_or(0, |known| known.after_seq)
}

fn checksum(record: &[u8], after_seq: i64) -> u32 {
    crc32fast::hash(&[record, &after_seq.to_le_bytes()].concat())
}
