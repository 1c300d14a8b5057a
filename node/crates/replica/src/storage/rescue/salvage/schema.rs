//! Finds the root page of each table of a state database, even if its schema is corrupt.
//!
//! SQLite gives new tables and indexes consecutive root pages. The order in which they were created therefore tells
//! the roots that the schema no longer has. The rows that are left, and the kinds of the root pages, show which order
//! this file has.

use std::{collections::BTreeMap, ops::RangeInclusive};

use tokio_rusqlite::rusqlite::{self, types::Value};

use super::pages::{Found, Pages, SCHEMA_ROOT};
use crate::storage::{
    STATE, StorageError,
    jobs::{
        expiries,
        payloads::{self, PIECES},
    },
    state,
    transaction::{Database as _, Transaction},
};

/// The schema and the first pointer map come before it.
const FIRST_ROOT: u32 = 3;

/// The tables that each release has added, newest first. A file from before that release lacks them, or has them after
/// all others.
const ADDED_TABLES: [&[&str]; 6] = [
    &["kept_inputs", "jumps", "schedule_runs", "imports", "tasks", "task_queues"],
    &["rewinds", "removed_users"],
    &["user_certificates", "recorded_files", "hold", "epoch"],
    &["agreed_settings"],
    &[
        "limit_sweeps",
        "rotations",
        "shares",
        "charges",
        "user_grants",
        "audit_ends",
        "audit_administration",
        "audit_routine",
        "audit_applications",
        "audit_teams",
        "audit_access",
        "cluster_config",
        "log_format",
    ],
    &[
        "late_events",
        "lock_readings",
        "parent_results",
        "key_pieces",
        "key_replies",
        "key_lease_pauses",
        "key_values",
        "origins",
        "skipped_time",
        "payloads",
        "blocks",
    ],
];

/// A table or an index of a new database.
struct Object {
    name: String,
    is_table: bool,
    has_row_ids: bool,
}

/// The root page of each table and index of the original. `has_gap` is true if some schema rows could not be read.
pub(super) struct Schema {
    roots: BTreeMap<String, u32>,
    has_gap: bool,
}

impl Schema {
    pub(super) fn read(pages: &Pages<'_>) -> Result<Schema, StorageError> {
        let mut rows = Vec::new();
        let mut has_gap = false;
        pages.walk(SCHEMA_ROOT, &mut |found| {
            if let Found::Row { values, .. } = &found
                && let [Value::Text(kind), Value::Text(name), Value::Text(table), Value::Integer(root), _] = &values[..]
                && (kind != "table" || name == table)
            {
                // Triggers and views have no pages.
                if matches!(kind.as_str(), "table" | "index") {
                    rows.push((name.clone(), *root as u32));
                }
            } else {
                has_gap = true;
            }
            Ok(())
        })?;
        let all_roots = FIRST_ROOT..=pages.largest_root()?.unwrap_or(0);
        correct_roots(&mut rows, &all_roots);
        // A page of the schema can also lose rows and still look whole.
        has_gap |= all_roots.into_iter().any(|root| claims(&rows, root) == 0);
        Ok(Schema { roots: rows.into_iter().collect(), has_gap })
    }

    /// Creates the tables of the salvaged copy. Returns the tables that the original has or may have had, with their
    /// root pages in the original.
    pub(super) fn make_tables(
        &self,
        tx: &Transaction<'_>,
        pages: &Pages<'_>,
    ) -> Result<BTreeMap<String, Option<u32>>, StorageError> {
        let objects = self.make_objects(tx).map_err(StorageError::sqlite(STATE))?;
        let inferred = if self.has_gap { self.infer_roots(&objects, pages)? } else { BTreeMap::new() };
        let mut tables = BTreeMap::new();
        for Object { name, .. } in objects.iter().filter(|object| object.is_table) {
            if self.has_gap || self.roots.contains_key(name) {
                tables.insert(name.clone(), self.roots.get(name).or(inferred.get(name)).copied());
            }
        }
        if let Some(root) = self.roots.get(expiries::TABLE) {
            expiries::make_table(tx).map_err(StorageError::sqlite(STATE))?;
            tables.insert(expiries::TABLE.to_owned(), Some(*root));
        }
        Ok(tables)
    }

    /// Creates the objects of a new database, and returns them in that order.
    fn make_objects(&self, tx: &Transaction<'_>) -> rusqlite::Result<Vec<Object>> {
        state::store::make_tables(tx)?;
        if self.roots.contains_key(PIECES) || self.has_gap {
            payloads::allow_pieces(tx)?;
        }
        let sql = "select name, type = 'table', type = 'table' and sql not like '%without rowid%'
                   from sqlite_schema where rootpage > 0 order by rootpage";
        tx.with_statement(sql, |select| {
            select
                .query_map([], |row| Ok(Object { name: row.get(0)?, is_table: row.get(1)?, has_row_ids: row.get(2)? }))?
                .collect()
        })
    }

    /// Returns the roots of the newest order that fits the file, or none.
    fn infer_roots(&self, objects: &[Object], pages: &Pages<'_>) -> Result<BTreeMap<String, u32>, StorageError> {
        for releases in 0..=ADDED_TABLES.len() {
            let later = ADDED_TABLES[..releases].concat();
            // A file that was copied row by row has its indexes after all tables.
            for is_copy in [false, true] {
                let order = objects.iter().filter(|object| object.is_table || !is_copy);
                let order = Vec::from_iter(order.filter(|object| !later.contains(&object.name.as_str())));
                if self.fits(&order, pages)? {
                    return Ok(order.iter().map(|object| object.name.clone()).zip(FIRST_ROOT..).collect());
                }
            }
        }
        Ok(BTreeMap::new())
    }

    /// Returns whether the file may have begun with these objects.
    fn fits(&self, order: &[&Object], pages: &Pages<'_>) -> Result<bool, StorageError> {
        // The table of pieces is created by a write, so it may be absent or come after others.
        for (object, root) in order.iter().zip(FIRST_ROOT..).filter(|(object, _)| object.name != PIECES) {
            let fits = match self.roots.get(&object.name) {
                Some(found) => *found == root,
                None => pages.has_row_ids(root)?.is_none_or(|has_row_ids| has_row_ids == object.has_row_ids),
            };
            if !fits {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

/// Returns how many rows of the schema name this root page.
fn claims(rows: &[(String, u32)], root: u32) -> usize {
    rows.iter().filter(|(_, claimed)| *claimed == root).count()
}

/// Gives each row with a shared or impossible root the root after that of the row before it, if no row names that one.
fn correct_roots(rows: &mut [(String, u32)], all_roots: &RangeInclusive<u32>) {
    let mut expected = FIRST_ROOT;
    for place in 0..rows.len() {
        let (_, root) = rows[place];
        let is_doubtful = claims(rows, root) > 1 || !all_roots.contains(&root);
        if is_doubtful && all_roots.contains(&expected) && claims(rows, expected) == 0 {
            rows[place].1 = expected;
        }
        expected = rows[place].1.saturating_add(1);
    }
}
