//! Searches for keys, locks and leases, and builds a key's row.

use base64::{Engine as _, prelude::BASE64_STANDARD as BASE64};
use raftdeck_shared::{
    ids::GroupId,
    plain::escaped,
    wire::{FindKeysRequest, KeyRow, KeysSummary},
};
use raftdeck_text::cells::clean;

use crate::{
    failure::Failure,
    list::{Missing, ObjectId, Reader, Row},
};

/// Asks a node to search a group's keys, locks and leases.
pub async fn find(reader: &Reader, group: Option<GroupId>, message: FindKeysRequest) -> Result<KeysSummary, Failure> {
    let node = reader.snapshot().await?.server(group.unwrap_or(GroupId::FIRST))?;
    Ok(reader
        .admin((&node.api, group), message, |mut admin, request| async move { admin.find_keys(request).await })
        .await?)
}

/// Returns a key's id, or `None` if the summary holds only a truncated key, which cannot identify it.
pub(super) fn key_id(full_key: &[u8]) -> Option<ObjectId> {
    (!full_key.is_empty()).then(|| ObjectId::Key(full_key.to_vec()))
}

/// Builds a key's row. `key.key` and `key.value` are shortened for display. The `whole_` fields hold the exact bytes,
/// but only if the node sent them.
pub fn key_row(key: &KeyRow) -> Row {
    let name = if key.whole_key.is_empty() { key.key.as_bytes() } else { &key.whole_key };
    let value = key.whole_value.as_deref();
    // Work out why the console must not offer to edit the value, if there is a reason.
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
        .with_object(key_id(&key.whole_key))
        .argument("key", form_text(&key.whole_key))
        .argument("copy", form_text(&key.whole_key))
        .argument("value", value.and_then(form_text))
        .argument("if-revision", Some(key.modified))
        .argument("not editable", refusal)
}

/// Returns the bytes as text for a form field, or `None` if they are empty or binary.
fn form_text(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.is_empty() && !text.contains('\0'))
}

/// Fetches the locks and leases of the selected group, without its keys.
pub(super) async fn locks_and_leases(reader: &Reader) -> Result<KeysSummary, Failure> {
    find(reader, reader.target.group, FindKeysRequest { without_keys: true, ..FindKeysRequest::default() }).await
}

/// Reports the remaining `things` as missing if the node truncated its list.
pub(super) fn missing_if_truncated(things: &str, has_more: bool) -> Vec<Missing> {
    if !has_more {
        return Vec::new();
    }
    vec![Missing::new(&format!("further {things}"), "a node lists only the first ones")]
}
