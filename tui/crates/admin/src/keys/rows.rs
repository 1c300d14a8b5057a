//! Coordination keys, and their locks, leases and watches.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_STANDARD as BASE64};
use raftdeck_shared::{
    ids::GroupId,
    plain::escaped,
    wire::{FindKeysRequest, KeyRow, KeysSummary, LeaseRow, LockRow},
};
use raftdeck_text::{cells::clean, tone::Tone};
use serde::Serialize;
use serde_json::json;

use crate::{
    failure::Failure,
    list::{
        object::ObjectId,
        reader::Reader,
        row::{Row, Value},
        table::Columns,
    },
};

pub const LOCK_COLUMNS: Columns = &[("lock", 0), ("state", 0), ("client", 0), ("token", 0), ("lease", 2), ("left", 1)];

pub const LEASE_COLUMNS: Columns = &[("lease", 0), ("ttl", 1), ("left", 0), ("keys", 0), ("first key", 0)];

pub const WATCH_COLUMNS: Columns = &[("watched", 0), ("watchers", 0), ("by node", 0)];

/// Lets a node search the keys, locks and leases of a group.
pub async fn find(reader: &Reader, group: Option<GroupId>, message: FindKeysRequest) -> Result<KeysSummary, Failure> {
    let node = reader.snapshot().await?.server(group.unwrap_or(GroupId::FIRST))?;
    Ok(reader
        .admin((&node.api, group), message, |mut admin, request| async move { admin.find_keys(request).await })
        .await?)
}

/// A summary may have only the beginning of a key, which names nothing.
fn key_id(whole: &[u8]) -> Option<ObjectId> {
    (!whole.is_empty()).then(|| ObjectId::Key(whole.to_vec()))
}

pub fn key_row(key: &KeyRow) -> Row {
    let name = if key.whole_key.is_empty() { key.key.as_bytes() } else { &key.whole_key };
    let value = key.whole_value.as_deref();
    let refusal = match value.map(str::from_utf8) {
        _ if key.lease != 0 => Some("it has a lease, which a new value would take off"),
        Some(Ok(text)) if !text.contains('\0') => None,
        _ => Some("its value is too long or is binary; `:keys put` replaces it"),
    };
    Row::new(&BASE64.encode(name))
        .field("key", if key.whole_key.is_empty() { key.key.clone() } else { escaped(name) })
        .field("revision", key.modified.unsigned_abs())
        .field("lease", (key.lease != 0).then(|| format!("{:x}", key.lease)))
        .field("value", value.map_or_else(|| key.value.clone(), |value| clean(&escaped(value))))
        .of(key_id(&key.whole_key))
        .argument("key", word(&key.whole_key))
        .argument("copy", word(&key.whole_key))
        .argument("value", value.and_then(word))
        .argument("if-revision", Some(key.modified))
        .argument("not editable", refusal)
}

/// Bytes as a field of a form, if they can be one.
fn word(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !text.contains('\0'))
}

pub fn lock_row(place: &LockRow) -> Row {
    Row::new(&format!("{} {}", place.lock, place.token))
        .name("lock", &place.lock)
        .toned("state", if place.holds { "holds" } else { "waits" }, if place.holds { Tone::Good } else { Tone::Plain })
        .field("client", &*place.client)
        .field("token", place.token.unsigned_abs())
        .field("lease", format!("{:x}", place.lease))
        .field("left", Value::Span(place.left_s.saturating_mul(1000)))
        .of(key_id(&place.whole_key))
}

pub fn lease_row(lease: &LeaseRow) -> Row {
    let id = format!("{:x}", lease.lease);
    Row::new(&id)
        .of(ObjectId::Lease(lease.lease))
        .name("lease", &id)
        .field("ttl", Value::Span(lease.ttl_s.unsigned_abs().saturating_mul(1000)))
        .field("left", Value::Span(lease.left_s.saturating_mul(1000)))
        .field("keys", lease.key_count)
        .field("first key", &*lease.first_key)
}

pub fn lock_json(place: &LockRow) -> serde_json::Value {
    json!({
        "lock": place.lock, "holds": place.holds, "client": place.client, "token": place.token,
        "lease": format!("{:x}", place.lease), "left_s": place.left_s,
    })
}

pub fn lease_json(lease: &LeaseRow) -> serde_json::Value {
    json!({
        "lease": format!("{:x}", lease.lease), "ttl_s": lease.ttl_s, "left_s": lease.left_s,
        "keys": lease.key_count, "first_key": lease.first_key,
    })
}

/// A range of keys that clients watch. Each node has watches of its own.
#[derive(Debug, Serialize)]
pub struct Watched {
    watched: String,
    watchers: u64,
    by_node: BTreeMap<String, u64>,
}

impl Watched {
    /// Takes the summary of each node, with its name.
    pub fn of_all<'a>(summaries: impl IntoIterator<Item = (&'a str, &'a KeysSummary)>) -> Vec<Watched> {
        let mut spans: BTreeMap<&str, BTreeMap<String, u64>> = BTreeMap::new();
        for (node, summary) in summaries {
            for row in &summary.watches {
                spans.entry(&row.span).or_default().insert(node.to_owned(), row.watchers);
            }
        }
        let all = spans.into_iter().map(|(span, by_node)| Watched {
            watched: span.to_owned(),
            watchers: by_node.values().copied().fold(0, u64::saturating_add),
            by_node,
        });
        all.collect()
    }

    pub fn row(&self) -> Row {
        let nodes = Vec::from_iter(self.by_node.iter().map(|(node, watchers)| format!("{watchers} on {node}")));
        Row::new(&self.watched)
            .name("watched", &self.watched)
            .field("watchers", self.watchers)
            .field("by node", nodes.join(", "))
    }
}
