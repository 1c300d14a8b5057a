//! The transaction type that storage uses for every change to a database.
//!
//! When a statement fails, SQLite may roll back the whole transaction by itself. Even a read can cause this, by
//! spilling the page cache to a full disk. Each later statement would then commit on its own.
//!
//! Invariant: after an error, a [`Transaction`] runs no more statements and does not commit, whatever the caller does
//! with the error. To ensure this, it never exposes its connection, and no prepared statement outlives a call.

use std::cell::OnceCell;

use tokio_rusqlite::rusqlite::{self, Connection, OptionalExtension as _, Params, Row, Statement, ffi};

/// A connection or a transaction, for reads that run in both.
pub(crate) trait Database {
    /// Prepares one statement and lets `run` execute it. `run` must return the first error of that statement.
    fn with_statement<T>(
        &self,
        sql: &str,
        run: impl FnOnce(&mut Statement<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T>;

    /// Whether the table exists.
    fn has_table(&self, name: &str) -> rusqlite::Result<bool>;

    /// Reads the first row of a query, if it has one.
    fn first_row<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnOnce(&Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Option<T>> {
        self.with_statement(sql, |select| select.query_row(params, read).optional())
    }

    /// Reads the value of a query that always has one, such as a count or a pragma.
    fn value<T: rusqlite::types::FromSql>(&self, sql: &str) -> rusqlite::Result<T> {
        self.with_statement(sql, |select| select.query_row([], |row| row.get(0)))
    }
}

impl Database for Connection {
    fn with_statement<T>(
        &self,
        sql: &str,
        run: impl FnOnce(&mut Statement<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        run(&mut *self.prepare_cached(sql)?)
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        self.table_exists(None, name)
    }
}

/// A transaction that is rolled back unless [`Transaction::commit`] succeeds.
pub(crate) struct Transaction<'a> {
    conn: &'a Connection,
    /// The first error's code and text. Later calls repeat it, so that a full disk is never mistaken for corruption.
    failure: OnceCell<(ffi::Error, String)>,
}

impl Transaction<'_> {
    /// Begins a transaction. Unlike rusqlite, we don't parse `begin` and `commit` again for every log flush.
    pub(super) fn begin(conn: &Connection) -> rusqlite::Result<Transaction<'_>> {
        // A background checkpoint may briefly hold the write lock. Take it now: SQLite only waits for it before the
        // first read.
        conn.with_statement("begin immediate", |begin| begin.execute([]))?;
        Ok(Transaction { conn, failure: OnceCell::new() })
    }

    /// Runs `write` in a transaction of its own, and commits it.
    pub(super) fn run<T>(
        conn: &Connection,
        write: impl FnOnce(&Transaction<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        let tx = Transaction::begin(conn)?;
        let value = write(&tx)?;
        tx.commit()?;
        Ok(value)
    }

    pub(super) fn execute(&self, sql: &str, params: impl Params) -> rusqlite::Result<()> {
        self.execute_each(sql, [params])
    }

    /// Executes a statement once for each set of parameters.
    pub(super) fn execute_each(&self, sql: &str, rows: impl IntoIterator<Item = impl Params>) -> rusqlite::Result<()> {
        self.with_statement(sql, |statement| rows.into_iter().try_for_each(|row| statement.execute(row).map(drop)))
    }

    /// Executes several statements without parameters, up to the first that fails.
    pub(super) fn execute_batch(&self, sql: &str) -> rusqlite::Result<()> {
        self.guard(|conn| conn.execute_batch(sql))
    }

    pub(super) fn commit(self) -> rusqlite::Result<()> {
        self.execute("commit", [])
    }

    /// Runs `work` unless the transaction has failed, and records its error.
    fn guard<T>(&self, work: impl FnOnce(&Connection) -> rusqlite::Result<T>) -> rusqlite::Result<T> {
        self.check()?;
        work(self.conn).inspect_err(|error| {
            // An error without a code means that a column has another type than was written.
            let code = error.sqlite_error().copied().unwrap_or_else(|| ffi::Error::new(ffi::SQLITE_MISMATCH));
            self.failure.get_or_init(|| (code, error.to_string()));
        })
    }

    fn check(&self) -> rusqlite::Result<()> {
        // Ask SQLite too, in case the closure passed to `with_statement` swallowed an error.
        if self.conn.is_autocommit() {
            self.failure.get_or_init(|| (ffi::Error::new(ffi::SQLITE_ABORT), "the transaction was rolled back".into()));
        }
        match self.failure.get() {
            Some((code, text)) => Err(rusqlite::Error::SqliteFailure(*code, Some(text.clone()))),
            None => Ok(()),
        }
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if !self.conn.is_autocommit() {
            let _ = self.conn.execute_batch("rollback"); // If it stays open, the next `begin` fails.
        }
    }
}

impl Database for Transaction<'_> {
    fn with_statement<T>(
        &self,
        sql: &str,
        run: impl FnOnce(&mut Statement<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<T> {
        self.guard(|conn| conn.with_statement(sql, run))
    }

    fn has_table(&self, name: &str) -> rusqlite::Result<bool> {
        self.guard(|conn| conn.has_table(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table_with_one_row() -> Connection {
        let conn = Connection::open_in_memory().unwrap();
        conn.execute_batch("create table t (id integer primary key); insert into t values (1)").unwrap();
        conn
    }

    fn ids(conn: &Connection) -> String {
        conn.value("select group_concat(id) from t").unwrap()
    }

    #[test]
    fn after_an_error_each_call_repeats_it_and_nothing_is_written() {
        // SQLite ends the transaction after the first of these, and keeps it open after the others.
        for failing in ["insert or rollback into t values (1)", "insert into t values (1)", "delete from absent"] {
            let conn = table_with_one_row();
            let tx = Transaction::begin(&conn).unwrap();
            tx.execute("insert into t values (2)", []).unwrap();
            let first = tx.execute(failing, []).unwrap_err().to_string();
            let later = [
                tx.execute("delete from t", []),
                tx.execute_batch("delete from t"),
                tx.value::<i64>("select 1").map(drop),
                tx.commit(),
            ];
            assert_eq!(later.map(|result| result.unwrap_err().to_string()), [first.as_str(); 4]);
            assert_eq!(ids(&conn), "1", "{failing}");
        }
    }

    #[test]
    fn a_rollback_is_noticed_although_its_error_was_dropped() {
        let conn = table_with_one_row();
        let tx = Transaction::begin(&conn).unwrap();
        assert!(tx.with_statement("insert or rollback into t values (1)", |s| Ok(s.execute([]).is_err())).unwrap());
        assert_eq!(tx.execute("delete from t", []).unwrap_err().to_string(), "the transaction was rolled back");
        assert_eq!(ids(&conn), "1");
    }

    #[test]
    fn a_query_without_a_row_is_no_error() {
        let conn = table_with_one_row();
        let written = Transaction::run(&conn, |tx| {
            assert_eq!(tx.first_row("select id from t where id = 2", [], |_| Ok(()))?, None);
            tx.execute_each("insert into t values (?)", [[2], [3]])
        });
        assert_eq!(written, Ok(()));
        assert_eq!(ids(&conn), "1,2,3");
    }
}
