//! `leases`: lists the leases in the key-value store. When a lease expires, the keys attached to it are deleted.

use clap::Args;
use raftdeck_shared::wire::LeaseRow;
use serde::Serialize;

use super::rows::{locks_and_leases, missing_if_truncated};
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, ObjectId, Partial, Reader, Resource, Row, Value, column},
};

#[derive(Clone, Debug, Args)]
pub struct Leases {}

impl Resource for Leases {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns =
        &[column("lease", 0), column("ttl", 1), column("left", 0), column("keys", 0), column("first key", 0)];
    const JSON_FIELD: Option<&str> = Some("leases");
    type Report = Vec<Lease>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Lease>>, Failure> {
        let summary = locks_and_leases(reader).await?;
        let missing = missing_if_truncated("leases", summary.more_leases > 0);
        Ok(Partial { found: summary.leases.iter().map(Lease::of).collect(), missing })
    }

    fn rows(leases: &Self::Report) -> Vec<Row> {
        leases.iter().map(Lease::row).collect()
    }
}

#[derive(Debug, Serialize)]
pub struct Lease {
    lease: String,
    ttl_s: i64,
    left_s: u64,
    keys: u64,
    first_key: String,
    #[serde(skip)]
    id: i64,
}

impl Lease {
    pub fn of(row: &LeaseRow) -> Lease {
        let LeaseRow { lease: id, ttl_s, left_s, key_count, first_key } = row.clone();
        Lease { lease: format!("{id:x}"), ttl_s, left_s, keys: key_count, first_key, id }
    }

    pub fn row(&self) -> Row {
        Row::new(&self.lease)
            .with_object(ObjectId::Lease(self.id))
            .name("lease", &self.lease)
            .field("ttl", Value::Span(self.ttl_s.unsigned_abs().saturating_mul(1000)))
            .field("left", Value::Span(self.left_s.saturating_mul(1000)))
            .field("keys", self.keys)
            .field("first key", &*self.first_key)
    }
}
