//! `raftdeck keys`: commands for the key-value store. `get` and `watch` are here; the lists and writes have their own
//! modules.

pub mod delete;
pub mod held;
pub mod leases;
pub mod lock;
pub mod locks;
pub mod put;
mod range;
pub mod register;
pub mod revoke;
pub mod rows;
pub mod services;
pub mod watcher;
pub mod watches;

use clap::Args;
use raftdeck_shared::{
    client::Keys,
    etcd::etcdserverpb::{KeyValue, event::EventType},
    ids::GroupId,
    plain::plain,
};
use raftdeck_text::BytesField;
use serde::Serialize;

use self::range::Range;
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Shown},
    connect::InGroup,
    failure::Failure,
    out::Out,
};

#[derive(Clone, Debug, Args)]
pub struct Get {
    #[command(flatten)]
    range: Range,
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Get {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        get(&keys, &self.range, &context.out).await
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Get { group: self.group.default_to(group)?, ..self.clone() })
    }
}

#[derive(Clone, Debug, Args)]
pub struct Watch {
    #[command(flatten)]
    keys: Range,
    /// Begin with the changes of this revision
    #[arg(long, value_name = "REVISION")]
    from: Option<i64>,
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Watch {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const SHOWN: Shown = Shown::Followed;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        let keys = self.group.select(context.target()?).await?.keys()?;
        watch(&keys, &self.keys, self.from.unwrap_or(0), &context.out).await?;
        Ok(Outcome::PRINTED)
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Watch { group: self.group.default_to(group)?, ..self.clone() })
    }
}

#[derive(Serialize)]
struct Key {
    #[serde(flatten)]
    key: BytesField,
    #[serde(flatten)]
    value: BytesField,
    revision: i64,
    version: i64,
    lease: Option<String>,
    /// Only `keys watch` has this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<bool>,
}

impl Key {
    fn of(key: &KeyValue) -> Key {
        Key {
            key: BytesField::new("key", Some(&key.key)),
            value: BytesField::new("value", Some(&key.value)),
            revision: key.mod_revision,
            version: key.version,
            lease: (key.lease != 0).then(|| format!("{:x}", key.lease)),
            deleted: None,
        }
    }
}

#[derive(Serialize)]
struct Found {
    keys: Vec<Key>,
    revision: i64,
}

/// Prints the value of one key, or a `key = value` line for each key with the prefix.
async fn get(keys: &Keys, range: &Range, out: &Out) -> Result<Outcome, Failure> {
    let (found, revision) = keys.read_all(range.keys()).await?;
    if found.is_empty() && !range.prefix {
        return Err(format!("there is no key {:?}", range.key).into());
    }
    let line = |key: &KeyValue| {
        if range.prefix { format!("{} = {}", text(&key.key), text(&key.value)) } else { text(&key.value) }
    };
    let lines = found.iter().map(line).collect::<Vec<_>>().join("\n");
    // An outcome without text prints nothing, but scripts expect a line even for an empty value.
    if lines.is_empty() {
        out.note("")?;
    }
    Ok(Outcome::new(&Found { keys: found.iter().map(Key::of).collect(), revision }, lines))
}

/// Prints changes until interrupted. If the node fails, resumes on another node from the same revision.
async fn watch(keys: &Keys, range: &Range, mut from: i64, out: &Out) -> Result<(), Failure> {
    loop {
        let mut changes = keys.watch(range.keys().watch(from)).await?;
        while let Ok(Some(response)) = changes.message().await {
            if response.compact_revision != 0 {
                let oldest = response.compact_revision;
                return Err(format!("revision {from} has been compacted; the oldest is {oldest}").into());
            }
            if response.canceled {
                return Err(response.cancel_reason.into());
            }
            // Advance the revision to resume from. The first response (`created`) carries the store's current revision,
            // but earlier changes may still follow. We therefore use that response's revision only if we have no start
            // revision.
            if from == 0 || !response.created {
                from = from.max(response.header.unwrap_or_default().revision + 1);
            }
            for event in response.events {
                let is_deleted = event.r#type() == EventType::Delete;
                let key = event.kv.unwrap_or_default();
                out.print(&Key { deleted: Some(is_deleted), ..Key::of(&key) }, || {
                    if is_deleted {
                        format!("{} {} deleted", key.mod_revision, text(&key.key))
                    } else {
                        format!("{} {} = {}", key.mod_revision, text(&key.key), text(&key.value))
                    }
                })?;
            }
        }
    }
}

fn text(bytes: &[u8]) -> String {
    plain(&String::from_utf8_lossy(bytes))
}
