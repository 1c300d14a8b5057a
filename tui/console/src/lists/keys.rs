//! The coordination keys, without those of locks. A node searches them.

use std::{sync::Arc, time::Instant};

use base64::{Engine as _, prelude::BASE64_STANDARD as BASE64};
use bytes::Bytes;
use raftdeck_control::text::count;
use raftdeck_shared::{
    client::Keys,
    operations::roles::READERS,
    plain::escaped,
    wire::{FindKeysRequest, KeyRow, KeysSummary},
};

use super::{
    call::Call,
    declaration::{Does, FormSpec, List, Scope, Word, on},
    row::{Row, Table, Value},
    source::{Answer, Api, CALL_MAX, Known, Request, SEARCH_MAX},
};
use crate::style::text::clean;

pub(crate) const LIST: List = List {
    name: "keys",
    about: "coordination keys",
    view: "keys",
    columns: &[("key", 0), ("revision", 1), ("lease", 2), ("value", 0)],
    scope: Scope::Group,
    read: Some(|api, request| Box::pin(read(api, request))),
    known: Some(|Known { world, .. }| world.key_summary().map(table).unwrap_or_default()),
    read_details: Some(|api, request| Box::pin(read_details(api, request))),
    roles: READERS,
    empty: "none (A writes one)",
    actions: &[
        on(&["e"], "edit-key", "change the value of the key", Does::Form(&EDIT)),
        on(&["A"], "add-key", "write a key", Does::Form(&PUT)),
        on(
            &["D"],
            "delete-key",
            "delete the marked keys, or the one under the cursor",
            Does::Each("keys delete", |row| Some(Call::new("keys delete").value(row.given("key")?))),
        ),
    ],
    ..List::PLAIN
};

const PUT: FormSpec = FormSpec {
    options: &["group"],
    ..FormSpec::new("Write a key", "keys put _ _", &[("key", Word::Value), ("value", Word::Value)])
};

const EDIT: FormSpec = FormSpec { edits: true, options: &["group", "if-revision"], ..PUT };

/// A search goes on until it has so many keys.
const PAGE_MIN: usize = 100;

/// Finds locks and leases, and the keys from one on.
pub(super) async fn find(api: &Api, request: &Request, from: Option<Bytes>) -> Result<KeysSummary, String> {
    let words = request
        .query
        .filter
        .parts()
        .flatten()
        .filter(|(field, _)| matches!(*field, "" | "key" | "value" | "lock" | "client"));
    let (without_keys, words) = (from.is_none(), words.map(|(_, word)| word.to_owned()).collect());
    let message = FindKeysRequest { from: from.unwrap_or_default(), words, without_keys };
    let to = (request.server(request.group())?, request.query.group);
    api.admin(to, message, |mut admin, request| async move { admin.find_keys(request).await }).await
}

async fn read(api: Arc<Api>, request: Request) -> Answer {
    let begun = Instant::now();
    let mut found = find(&api, &request, Some(BASE64.decode(&request.query.from)?.into())).await?;
    while !found.next.is_empty() && found.keys.len() < PAGE_MIN && begun.elapsed() < SEARCH_MAX {
        let more = find(&api, &request, Some(found.next)).await?;
        found = KeysSummary { keys: [found.keys, more.keys].concat(), ..more };
    }
    Ok(table(&found))
}

pub(crate) fn table(of: &KeysSummary) -> Table {
    let compacted = if of.compacted > 0 { format!(", compacted at {}", of.compacted) } else { String::new() };
    let state = format!("{}, revision {}{compacted}", count(of.key_count as usize, "key"), of.revision);
    Table { state, next: (!of.next.is_empty()).then(|| BASE64.encode(&of.next)), ..of.keys.iter().map(row).collect() }
}

/// Bytes as a word of a command, if they can be one.
pub(super) fn word(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !text.contains('\0'))
}

fn row(key: &KeyRow) -> Row {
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
        .argument("key", word(&key.whole_key))
        .argument("copy", word(&key.whole_key))
        .argument("value", value.and_then(word))
        .argument("if-revision", Some(key.modified))
        .argument("not editable", refusal)
}

async fn read_details(api: Arc<Api>, request: Request) -> Answer {
    let keys =
        Keys::new(&api.target.credentials, [request.server(request.group())?.to_owned()])?.in_group(request.group());
    let (keys, name) = (keys.without_waiting(), BASE64.decode(&request.query.from)?);
    let key = tokio::time::timeout(CALL_MAX, keys.get(name)).await??.ok_or("the key is gone")?;
    let whole_value = Some(key.value.clone()).filter(|value| value.len() <= 4096);
    let mut row = row(&KeyRow {
        whole_key: key.key,
        whole_value,
        modified: key.mod_revision,
        lease: key.lease,
        ..KeyRow::default()
    });
    row.fields.retain(|(name, ..)| *name != "value");
    let row = row.field("created", key.create_revision.unsigned_abs()).field("version", key.version.unsigned_abs());
    Ok([row.field("value", Value::block(&key.value)).argument("content", Some(String::from_utf8_lossy(&key.value)))]
        .into_iter()
        .collect())
}
