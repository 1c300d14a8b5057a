//! The keys in the key-value store, except those of locks. A node performs the search.

use std::time::Instant;

use base64::{Engine as _, prelude::BASE64_STANDARD as BASE64};
use bytes::Bytes;
use raftdeck_admin::{
    failure::Failure,
    keys::{self, rows::key_row as row},
};
use raftdeck_shared::{
    cluster_time,
    operations::roles::READERS,
    wire::{FindKeysRequest, KeyRow, KeysSummary},
};
use raftdeck_text::count;

use super::{
    declaration::{Arity, FieldKind, FormSpec, List, ListAction, Operation, Scope, bind, column},
    row::{Table, Value},
    source::{Answer, CALL_TIMEOUT, LocalData, Reader, Request, SEARCH_TIME_SLICE},
};

pub(crate) const LIST: List = List {
    name: "keys",
    about: "coordination keys",
    view: "keys",
    columns: &[column("key", 0), column("revision", 1), column("lease", 2), column("value", 0)],
    scope: Scope::Group,
    read: Some(|reader, request| Box::pin(read(reader, request))),
    local_rows: Some(|LocalData { world, .. }| Table {
        is_partial: true,
        ..world.key_summary().map(table).unwrap_or_default()
    }),
    read_details: Some(|reader, request| Box::pin(read_details(reader, request))),
    details: &["value"],
    roles: READERS,
    empty: "none (A writes one)",
    actions: &[
        bind(&["e"], "edit-key", "change the value of the key", ListAction::Form(&EDIT)),
        bind(&["A"], "add-key", "write a key", ListAction::Form(&PUT)),
        bind(
            &["D"],
            "delete-key",
            "delete the marked keys, or the one under the cursor",
            ListAction::Apply(Operation::new("keys delete", Arity::Each)),
        ),
    ],
    ..List::DEFAULT
};

const PUT: FormSpec = FormSpec {
    options: &["group"],
    ..FormSpec::new("Write a key", "keys put _ _", &[("key", FieldKind::Value), ("value", FieldKind::Value)])
};

const EDIT: FormSpec = FormSpec { edits: true, options: &["group", "if-revision"], ..PUT };

/// We keep searching until we have this many keys, run out of keys, or run out of time.
const PAGE_MIN: usize = 100;

/// Searches for locks and leases. If `from` is given, also searches the keys, starting at that key.
pub(super) async fn find(reader: &Reader, request: &Request, from: Option<Bytes>) -> Result<KeysSummary, Failure> {
    // Send the node only the filter words that it can search for. The console applies the whole filter afterwards.
    let words = request
        .query
        .filter
        .parts()
        .flatten()
        .filter(|(field, _)| matches!(*field, "" | "key" | "value" | "lock" | "client"));
    let without_keys = from.is_none();
    let words = words.map(|(_, word)| word.to_owned()).collect();
    let message = FindKeysRequest { from: from.unwrap_or_default(), words, without_keys };
    keys::rows::find(reader, request.query.group, message).await
}

/// Reads a page of keys. Keys are arbitrary bytes, so page positions and row ids are in base64.
async fn read(reader: Reader, request: Request) -> Answer {
    let started = Instant::now();
    let mut found = find(&reader, &request, Some(BASE64.decode(&request.query.from)?.into())).await?;
    while !found.next.is_empty() && found.keys.len() < PAGE_MIN && started.elapsed() < SEARCH_TIME_SLICE {
        let more = find(&reader, &request, Some(found.next)).await?;
        found = KeysSummary { keys: [found.keys, more.keys].concat(), ..more };
    }
    Ok(table(&found))
}

pub(crate) fn table(summary: &KeysSummary) -> Table {
    let compacted = if summary.compacted > 0 { format!(", compacted at {}", summary.compacted) } else { String::new() };
    let state = format!("{}, revision {}{compacted}", count(summary.key_count as usize, "key"), summary.revision);
    Table {
        state,
        next: (!summary.next.is_empty()).then(|| BASE64.encode(&summary.next)),
        ..summary.keys.iter().map(row).collect()
    }
}

/// Reads one key with its whole value and its revisions.
async fn read_details(reader: Reader, request: Request) -> Answer {
    let keys = reader
        .target
        .credentials
        .keys([request.snapshot.server(request.group())?.api.clone()])?
        .in_group(request.group());
    let keys = keys.without_waiting();
    let name = BASE64.decode(&request.query.from)?;
    let key = cluster_time::timeout(CALL_TIMEOUT, Box::pin(keys.get(name))).await.ok_or("no answer")?;
    let key = key?.ok_or("the key is gone")?;
    let whole_value = Some(key.value.clone()).filter(|value| value.len() <= 4096);
    let mut row = row(&KeyRow {
        whole_key: key.key,
        whole_value,
        modified: key.mod_revision,
        lease: key.lease,
        ..KeyRow::default()
    });
    // Replace the row's short value with the full one, after the other fields.
    row.fields.retain(|(name, ..)| *name != "value");
    let row = row.field("created", key.create_revision.unsigned_abs()).field("version", key.version.unsigned_abs());
    Ok([row.field("value", Value::block(&key.value)).argument("content", Some(String::from_utf8_lossy(&key.value)))]
        .into_iter()
        .collect())
}
