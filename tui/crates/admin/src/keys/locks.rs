//! `locks`: the clients that hold a lock or wait for it.

use clap::Args;
use raftdeck_shared::wire::LockRow;
use raftdeck_text::tone::Tone;
use serde::Serialize;

use super::rows::{key_id, locks_and_leases, missing_if_truncated};
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Clone, Debug, Args)]
pub struct Locks {}

impl Resource for Locks {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = &[
        column("lock", 0),
        column("state", 0),
        column("client", 0),
        column("token", 0),
        column("lease", 2),
        column("left", 1),
    ];
    const JSON_FIELD: Option<&str> = Some("locks");
    type Report = Vec<Claim>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Claim>>, Failure> {
        let summary = locks_and_leases(reader).await?;
        let missing = missing_if_truncated("locks", summary.more_locks > 0 || summary.locks_unknown);
        Ok(Partial { found: summary.locks.iter().map(Claim::of).collect(), missing })
    }

    fn rows(locks: &Self::Report) -> Vec<Row> {
        locks.iter().map(Claim::row).collect()
    }
}

/// A client that holds a lock or is queued for it.
#[derive(Debug, Serialize)]
pub struct Claim {
    lock: String,
    holds: bool,
    client: String,
    token: i64,
    lease: String,
    left_s: u64,
    #[serde(skip)]
    key: Option<ObjectId>,
}

impl Claim {
    pub fn of(row: &LockRow) -> Claim {
        let LockRow { lock, holds, token, client, lease, left_s, whole_key } = row.clone();
        Claim { lock, holds, client, token, lease: format!("{lease:x}"), left_s, key: key_id(&whole_key) }
    }

    pub fn row(&self) -> Row {
        let (state, tone) = if self.holds { ("holds", Tone::Good) } else { ("waits", Tone::Plain) };
        Row::new(&format!("{} {}", self.lock, self.token))
            .name("lock", &self.lock)
            .toned("state", state, tone)
            .field("client", &*self.client)
            .field("token", self.token.unsigned_abs())
            .field("lease", &*self.lease)
            .field("left", Value::Span(self.left_s.saturating_mul(1000)))
            .with_object(self.key.clone())
    }
}
