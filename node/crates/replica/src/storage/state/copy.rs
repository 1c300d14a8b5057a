//! Copies a state database row by row, so that the copy has new pages and indexes, and refers to no segment.
//!
//! A job or payload on an unreadable page becomes a row that fails its checksum. This turns a broken table into
//! individual corrupt records, which [`repair`](crate::storage::rescue::repair) fetches from a peer.

use raftdeck_jobs::{JobId, JobState, limits::PAYLOAD_ROW_BYTES_MIN};
use tokio_rusqlite::{
    params,
    rusqlite::{self, Connection},
};

use super::{schema, store::lacks_finished_jobs};
use crate::storage::{
    STATE,
    error::StorageError,
    jobs::{
        payloads::{PIECES, piece_ids},
        rows::read_job,
    },
    segments::references::{self, USES},
    transaction::{Database as _, Transaction},
};

/// Bytes to copy between two calls of `serve_reads`.
const COPIED_BYTES_MAX: usize = 1 << 20;

/// Copies a database like `vacuum into`, calling `serve_reads` every few rows. The copy is not synced.
///
/// `live` lists the ids and digests of the unfinished jobs. Without it, an unreadable page in their table is an error.
pub(crate) fn copy_rows(
    from: &Connection,
    to: &Connection,
    live: &[(JobId, u64)],
    serve_reads: &dyn Fn(),
) -> Result<(), StorageError> {
    let error = StorageError::sqlite(STATE);
    schema::check(from)?;
    let copying = Copying::begin(from, to, serve_reads).map_err(&error)?;
    // Copy each table in one scan. If a table of jobs or payloads has an unreadable page, fetch its remaining rows one
    // by one.
    let mut broken = Vec::new();
    for (table, _) in copying.objects("table").map_err(&error)? {
        match copying.rows(&table, "") {
            Err(error) if error.is_corruption() && matches!(table.as_str(), "finished" | "payloads" | PIECES) => {
                broken.push(table);
            }
            Err(error) if error.is_corruption() && table == "live" && !live.is_empty() => copying.rest_of_live(live)?,
            Ok(rows) if table == "finished" && lacks_finished_jobs(from, rows) => broken.push(table),
            copied => drop(copied?),
        }
    }
    if broken.iter().any(|table| table == "finished") {
        copying.rest_of_finished()?;
    }
    if broken.iter().any(|table| table == "payloads") {
        copying.rest_of_payloads(to)?;
    }
    if broken.iter().any(|table| table == PIECES) {
        copying.rest_of_pieces(to)?;
    }
    references::resolve(&copying.tx, |place| {
        serve_reads();
        place.read_beside(from)
    })?;
    copying.finish().map_err(error)
}

/// A copy in progress. `tx` writes to the new database.
struct Copying<'a> {
    from: &'a Connection,
    tx: Transaction<'a>,
    serve_reads: &'a dyn Fn(),
}

impl<'a> Copying<'a> {
    fn begin(from: &'a Connection, to: &'a Connection, serve_reads: &'a dyn Fn()) -> rusqlite::Result<Self> {
        to.execute_batch("pragma auto_vacuum = incremental; pragma journal_mode = off; pragma synchronous = off")?;
        let copying = Copying { from, tx: Transaction::begin(to)?, serve_reads };
        // Create indexes first: building one later would scan a table without a break. Triggers must not fire yet.
        copying.create_objects(["table", "index"])?;
        Ok(copying)
    }

    fn finish(self) -> rusqlite::Result<()> {
        self.create_objects(["view", "trigger"])?;
        self.tx.commit()
    }

    /// Returns the names and definitions of the schema objects of one kind, as far as the copy needs them.
    fn objects(&self, kind: &str) -> rusqlite::Result<Vec<(String, String)>> {
        let sql = "select name, sql from sqlite_schema where type = ? and name not like 'sqlite%' and name != ?
                   order by rowid";
        self.from.prepare(sql)?.query_map([kind, USES], |row| row.try_into())?.collect()
    }

    /// Creates the original's schema objects of these kinds in the copy.
    fn create_objects(&self, kinds: [&str; 2]) -> rusqlite::Result<()> {
        for kind in kinds {
            for (_, sql) in self.objects(kind)? {
                self.tx.execute_batch(&sql)?;
            }
        }
        Ok(())
    }

    /// Copies the rows that match `condition`, and returns their number. An error in reading the original does not fail
    /// the transaction.
    fn rows(&self, table: &str, condition: &str) -> Result<u64, StorageError> {
        let error = StorageError::sqlite(STATE);
        (self.serve_reads)();
        let mut select = self.from.prepare(&format!("select * from \"{table}\" {condition}")).map_err(&error)?;
        let columns = select.column_count();
        let sql = format!("insert or ignore into \"{table}\" values ({})", vec!["?"; columns].join(", "));
        let copied = self.tx.with_statement(&sql, |insert| {
            let mut rows = select.query([])?;
            let mut bytes = 0;
            let mut count = 0;
            loop {
                let row = match rows.next() {
                    Ok(Some(row)) => row,
                    end => return Ok(end.map(|_| count)),
                };
                for column in 0..columns {
                    let value = row.get_ref(column)?;
                    // Count a fixed cost per column, so that we also pause regularly among small rows.
                    bytes += 100 + value.as_bytes().map_or(0, <[u8]>::len);
                    insert.raw_bind_parameter(column + 1, value)?;
                }
                insert.raw_execute()?;
                count += 1;
                if bytes >= COPIED_BYTES_MAX {
                    bytes = 0;
                    (self.serve_reads)();
                }
            }
        });
        copied.flatten().map_err(error)
    }

    /// Copies one row, if there is one. Returns false if its page is unreadable.
    fn row(&self, table: &str, id: i64) -> Result<bool, StorageError> {
        match self.rows(table, &format!("where id = {id}")) {
            Err(error) if error.is_corruption() => Ok(false),
            copied => copied.map(|_| true),
        }
    }

    /// Copies the remaining live jobs. An unreadable job gets its digest as its record, to verify a peer's copy.
    fn rest_of_live(&self, live: &[(JobId, u64)]) -> Result<(), StorageError> {
        for (id, digest) in live {
            let id = id.0.cast_signed();
            if !self.row("live", id)? {
                let record = digest.to_le_bytes();
                // Invert the checksum, so that the row reads as corrupt and gets repaired.
                let row = params![id, record, !crc32fast::hash(&record)];
                self.tx
                    .execute("insert or ignore into live values (?, ?, ?)", row)
                    .map_err(StorageError::sqlite(STATE))?;
            }
        }
        Ok(())
    }

    /// Copies the finished jobs that `finish_order` lists but the copy still lacks. A job that is unreadable or missing
    /// gets an empty row with a wrong checksum.
    fn rest_of_finished(&self) -> Result<(), StorageError> {
        let error = StorageError::sqlite(STATE);
        let missing = "select distinct job from finish_order where job not in (select id from finished)";
        let ids: Vec<i64> = self
            .tx
            .with_statement(missing, |select| select.query_map([], |row| row.get(0))?.collect())
            .map_err(&error)?;
        for id in ids {
            self.row("finished", id)?;
            let empty = "insert or ignore into finished values (?, ?, '', '', x'', 1)";
            self.tx.execute(empty, params![id, JobState::Completed.number()]).map_err(&error)?;
        }
        Ok(())
    }

    /// Copies the payloads that the copy still lacks. An unreadable payload gets an empty row, which fails its digest
    /// check.
    fn rest_of_payloads(&self, to: &Connection) -> Result<(), StorageError> {
        let error = StorageError::sqlite(STATE);
        for table in ["live", "finished"] {
            let sql = format!("select record, crc, id from {table} where id not in (select id from payloads)");
            let mut select = to.prepare(&sql).map_err(&error)?;
            let mut rows = select.query([]).map_err(&error)?;
            while let Some(row) = rows.next().map_err(&error)? {
                let id: i64 = row.get(2).map_err(&error)?;
                if !self.row("payloads", id)?
                    && let Ok(job) = read_job(row)
                    && job.absent_bytes as usize >= PAYLOAD_ROW_BYTES_MIN
                {
                    let empty = "insert into payloads values (?, ?, x'')";
                    self.tx.execute(empty, [id, job.payload_digest.cast_signed()]).map_err(&error)?;
                }
            }
        }
        Ok(())
    }

    /// Copies the readable pieces. A payload that lacks a piece will fail its digest check.
    fn rest_of_pieces(&self, to: &Connection) -> Result<(), StorageError> {
        let error = StorageError::sqlite(STATE);
        let mut select = to.prepare("select id from payloads").map_err(&error)?;
        for job in select.query_map([], |row| row.get::<_, i64>(0)).map_err(&error)? {
            let job = job.map_err(&error)?;
            let ids = piece_ids(job..=job);
            match self.rows(PIECES, &format!("where id between {} and {}", ids.start(), ids.end())) {
                Err(error) if error.is_corruption() => {}
                copied => drop(copied?),
            }
        }
        Ok(())
    }
}
