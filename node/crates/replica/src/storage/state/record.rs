//! Identifies a record of the state database, in the same way on every replica.

use std::fmt;

use raftdeck_jobs::JobId;
use raftdeck_keys::{CHANGE_TABLE, VALUE_TABLE};
use raftdeck_shared::wire::StoredRecord;
use serde::{Deserialize, Serialize};
use tokio_rusqlite::rusqlite::types::Value;

/// The unit of repair. It is sent between nodes, so add new variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Record {
    /// A live or finished job, with its payload and its result.
    Job(JobId),
    /// A row of a table that a service declares, such as the value of a key or a session.
    Row { table: String, key: RowKey },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowKey {
    Number(i64),
    Text(String),
}

impl RowKey {
    pub(crate) fn to_sql(&self) -> Value {
        match self {
            RowKey::Number(number) => Value::Integer(*number),
            RowKey::Text(text) => Value::Text(text.clone()),
        }
    }
}

impl Record {
    /// Converts the record for observers. A row's key is omitted, because it may contain user text.
    #[must_use]
    pub fn to_wire(&self) -> StoredRecord {
        match self {
            Record::Job(job) => StoredRecord { job: job.0, value: false },
            Record::Row { table, .. } => StoredRecord { job: 0, value: table == CHANGE_TABLE || table == VALUE_TABLE },
        }
    }
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_wire().fmt(f)
    }
}
