//! Copies a corrupt state database, the *base*, and takes the rows that it has lost from other databases, the *donors*.
//!
//! A donor may be as of another entry. So only tables that the state hash covers get its rows, and the caller must check the copy.

use raftdeck_jobs::JobId;
use tokio_rusqlite::rusqlite::{
    self, Connection, OptionalExtension as _, params_from_iter,
    types::{Type, Value},
};

use super::{
    Record, STATE,
    copy::Copying,
    error::StorageError,
    job_store,
    payloads::{PIECES, piece_ids},
    repair::{Verdict, read_copy, repair},
    state_store::checked,
    transaction::Transaction,
};
use crate::group::Machine;

const JOB_TABLES: [&str; 4] = ["live", "finished", "payloads", PIECES];

const PROBES_MAX: i64 = 100_000;

/// Earlier donors are preferred. `next_job` is the first id that the base has not issued. Returns the jobs without a good copy.
pub(super) fn merge(
    base: &Connection,
    donors: &[&Connection],
    next_job: JobId,
    to: &Connection,
) -> Result<Vec<JobId>, StorageError> {
    let error = StorageError::sqlite(STATE);
    let schemas = Vec::from_iter(Machine::new().tables().into_iter().map(|table| table.schema()));
    let copying = Copying::begin(base, to, &|| ()).map_err(&error)?;
    for (name, _) in copying.objects("table").map_err(&error)? {
        if JOB_TABLES.contains(&name.as_str()) {
            Table { name: &name, key: "id", base, donors }.copy(&copying.tx)?;
            let later_jobs = format!("delete from {name} where id >= ?");
            let job = next_job.0.cast_signed();
            let first_id = if name == PIECES { *piece_ids(job..=job).start() } else { job };
            copying.tx.execute(&later_jobs, [first_id]).map_err(&error)?;
        } else if let Some(schema) = schemas.iter().find(|schema| schema.table == name) {
            Table { name: &name, key: schema.key, base, donors }.copy(&copying.tx)?;
        } else if name != "blocks" {
            // Blocks only repeat the records of jobs, and would hide wrong ones from the check.
            copying.rows(&name, "")?;
        }
    }
    copying.finish().map_err(&error)?;

    let mut corrupt = Vec::new();
    for job in job_store::find_corrupt(to)? {
        if !repair_from(donors, &Record::Job(job), to)? {
            corrupt.push(job);
        }
    }
    Ok(corrupt)
}

fn repair_from(donors: &[&Connection], record: &Record, to: &Connection) -> Result<bool, StorageError> {
    for copy in donors.iter().filter_map(|donor| read_copy(donor, record).ok().flatten()) {
        if repair(to, record, Some(&copy))? != Verdict::Corrupt {
            return Ok(true);
        }
    }
    Ok(false)
}

#[derive(Clone, Copy)]
enum Direction {
    Ascending,
    Descending,
}

/// Its key is the first column.
type Row = Vec<Value>;

struct Table<'a> {
    name: &'a str,
    key: &'a str,
    base: &'a Connection,
    donors: &'a [&'a Connection],
}

impl Table<'_> {
    fn copy(&self, to: &Transaction<'_>) -> Result<(), StorageError> {
        // The donors may lack the rows that follow a bad page, so these are also approached from the end.
        if !self.walk(Direction::Ascending, to)? {
            self.walk(Direction::Descending, to)?;
        }
        Ok(())
    }

    /// Copies row after row. Where the base cannot tell the next key, a donor does. Returns whether that was never needed.
    fn walk(&self, direction: Direction, to: &Transaction<'_>) -> Result<bool, StorageError> {
        let mut is_readable = true;
        let mut last = None;
        loop {
            let key = self.next_key(self.base, direction, last.as_ref()).unwrap_or_else(|_| {
                is_readable = false;
                self.next_key_anywhere(direction, last.as_ref())
            });
            let Some(key) = key else { return Ok(is_readable) };
            if let Some(row) = self.best_row(&key) {
                let sql = format!("insert or ignore into {} values ({})", self.name, vec!["?"; row.len()].join(", "));
                to.execute(&sql, params_from_iter(row)).map_err(StorageError::sqlite(STATE))?;
            }
            last = Some(key);
        }
    }

    /// A search begins in the page of the last key, which the database with the next page may have lost. So it also tries the next numbers.
    fn next_key_anywhere(&self, direction: Direction, last: Option<&Value>) -> Option<Value> {
        let sources = || self.donors.iter().chain([&self.base]);
        let found = sources().find_map(|source| self.next_key(source, direction, last).ok().flatten());
        let (None, Some(Value::Integer(last))) = (&found, last) else { return found };
        let mut numbers = (1..=PROBES_MAX).filter_map(|distance| match direction {
            Direction::Ascending => last.checked_add(distance),
            Direction::Descending => last.checked_sub(distance),
        });
        numbers
            .find(|key| sources().any(|source| self.row(source, &Value::Integer(*key)).is_ok_and(|row| row.is_some())))
            .map(Value::Integer)
    }

    fn next_key(
        &self,
        from: &Connection,
        direction: Direction,
        last: Option<&Value>,
    ) -> rusqlite::Result<Option<Value>> {
        let Table { name, key, .. } = self;
        let (beyond, order) = match direction {
            Direction::Ascending => (">", "asc"),
            Direction::Descending => ("<", "desc"),
        };
        // The second term makes SQLite compare each key. In a corrupt tree, a search alone could lead in a circle.
        let condition = last.map_or(String::new(), |_| format!("where {key} {beyond} ?1 and +{key} {beyond} ?1"));
        let sql = format!("select {key} from {name} {condition} order by {key} {order} limit 1");
        from.prepare_cached(&sql)?.query_row(params_from_iter(last), |row| value(row, 0)).optional()
    }

    fn best_row(&self, key: &Value) -> Option<Row> {
        let corrupt = match self.row(self.base, key) {
            Ok(Some(row)) if !self.matches_checksum(&row) => Some(row),
            Ok(known) => return known,
            Err(_) => None,
        };
        let mut copies = self.donors.iter().filter_map(|donor| self.row(donor, key).ok().flatten());
        copies.find(|row| self.matches_checksum(row)).or(corrupt)
    }

    fn row(&self, from: &Connection, key: &Value) -> rusqlite::Result<Option<Row>> {
        let mut select = from.prepare_cached(&format!("select * from {} where {} = ?", self.name, self.key))?;
        let columns = select.column_count();
        select.query_row([key], |row| (0..columns).map(|column| value(row, column)).collect()).optional()
    }

    /// A payload is checked later, together with its job.
    fn matches_checksum(&self, row: &[Value]) -> bool {
        match row {
            _ if matches!(self.name, "payloads" | PIECES) => true,
            [.., Value::Blob(record), Value::Integer(crc)] => i64::from(crc32fast::hash(record)) == *crc,
            [_, Value::Blob(record)] => checked(record).is_ok(),
            [_] => true,
            _ => false,
        }
    }
}

/// Corrupt text may be invalid UTF-8, which must be an error.
fn value(row: &rusqlite::Row<'_>, column: usize) -> rusqlite::Result<Value> {
    if row.get_ref(column)?.data_type() == Type::Text { row.get(column).map(Value::Text) } else { row.get(column) }
}
