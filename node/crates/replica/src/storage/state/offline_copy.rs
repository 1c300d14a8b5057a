//! An offline copy of a state database, onto which log entries can be replayed.

use raftdeck_raft::{Entry, EntryKind, GroupId, Index, LogStart};
use tokio_rusqlite::rusqlite::Connection;

use super::store::{self, StateStore, new_machine};
use crate::{
    group::{Command, Machine},
    storage::{STATE, error::StorageError, files::Files, log::tail::Tail, sqlite::close},
};

/// An open copy, and its state machine in memory. `end` is the log position of the last applied entry.
pub(crate) struct StateCopy {
    pub(crate) conn: Connection,
    pub(crate) machine: Machine,
    pub(crate) end: LogStart,
}

impl StateCopy {
    /// Opens a copy, or makes an empty one.
    pub(crate) fn open(files: &dyn Files, group: GroupId, name: &str) -> Result<StateCopy, StorageError> {
        let mut conn = files.connect(name)?;
        let read = store::read(&mut conn)?;
        let index = Index(read.machine.applied());
        let end = read.position.map_or(LogStart { index, ..LogStart::default() }, |position| position.start);
        let machine = if index == Index(0) { new_machine(group) } else { read.machine };
        Ok(StateCopy { conn, machine, end })
    }

    /// Applies the entries of a log that begins at this state.
    pub(crate) fn replay(&mut self, tail: &Tail) -> Result<(), StorageError> {
        for entry in &tail.entries {
            apply(&self.conn, &mut self.machine, entry)?;
        }
        self.end = tail.position_at(Index(self.machine.applied())).expect("the log begins at the state");
        Ok(())
    }

    /// Writes the machine's changes to the copy.
    pub(crate) fn write(&mut self, storage_id: &str) -> Result<(), StorageError> {
        let changes = self.machine.take_changes();
        StateStore::new(storage_id).write(&mut self.conn, &changes, &self.end)?;
        self.machine.persisted(&changes);
        Ok(())
    }

    /// Writes the state and marks the copy as a snapshot for the directory with `storage_id`. Durable when it returns.
    pub(crate) fn close(mut self, storage_id: &str) -> Result<Machine, StorageError> {
        self.write(storage_id)?;
        store::adopt(&self.conn, storage_id, &self.end)?;
        // Leave a single file without a write-ahead log, like every other copy.
        self.conn.execute_batch("pragma journal_mode = delete").map_err(StorageError::sqlite(STATE))?;
        close(self.conn).map(|()| self.machine)
    }
}

/// Applies an entry, unless the state has it already.
fn apply(conn: &Connection, machine: &mut Machine, entry: &Entry) -> Result<(), StorageError> {
    let index = entry.index.0;
    if index <= machine.applied() {
        return Ok(());
    }
    match &entry.kind {
        EntryKind::Noop | EntryKind::Membership(_) => machine.apply_nothing(index),
        EntryKind::Command(bytes) => {
            let command = Command::decode(bytes);
            let command = command.map_err(|e| StorageError::Corrupt(format!("entry {index} cannot be read: {e}")))?;
            store::load_absent_values(conn, machine, |machine| machine.absent(&command))?;
            let _ = machine.apply(index, &command); // No client waits for the answers.
        }
    }
    Ok(())
}
