//! `raftdeck keys`: reads, writes and watches coordination keys. `services` lists those below `services/`.

pub mod held;
pub mod lock;

use std::{ffi::OsString, time::Duration};

use clap::{Args, Subcommand};
use raftdeck_control::{
    cluster::Target,
    failure::Failure,
    text::{Table, add_bytes, duration},
};
use raftdeck_shared::{
    client::{KeyRange, Keys},
    etcd::etcdserverpb::{KeyValue, event::EventType},
    plain::plain,
};
use serde_json::{Value, json};

use self::held::Hold;
use crate::Out;

/// Where services say that they are there: `services/NAME/INSTANCE`.
const SERVICES: &str = "services/";

const TABLE: Table<3> = Table {
    columns: [("SERVICE", "service"), ("INSTANCE", "instance"), ("ADDRESS", "address")],
    short: None,
    optional: &[],
};

#[derive(Debug, Subcommand)]
pub enum KeysCommand {
    /// Print keys with their values
    Get(Range),
    /// Give a key a value; with a command, only while the command runs
    Put(Put),
    /// Delete keys
    Delete(Range),
    /// End a lease now, and delete its keys
    Revoke {
        /// Id of the lease, in hexadecimal
        #[arg(value_parser = lease_id)]
        lease: i64,
    },
    /// Print each change of keys as it happens
    Watch(Watch),
}

#[derive(Debug, Args)]
pub struct Range {
    /// Name of the key
    key: String,
    /// All keys whose names begin with this
    #[arg(long)]
    prefix: bool,
}

#[derive(Debug, Args)]
pub struct Put {
    /// Name of the key
    key: String,
    /// Its new value
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// Write only if this is the revision of its last change; 0: only if it does not exist
    #[arg(long, value_name = "N", conflicts_with = "command", value_parser = clap::value_parser!(i64).range(0..))]
    if_revision: Option<i64>,
    /// If this machine fails while the command runs, the key expires after this time
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration, requires = "command")]
    ttl: Duration,
    /// Command that runs while the key exists, such as a service whose address it is
    #[arg(last = true)]
    command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct Watch {
    #[command(flatten)]
    keys: Range,
    /// Begin with the changes of this revision
    #[arg(long, value_name = "REVISION")]
    from: Option<i64>,
}

fn lease_id(text: &str) -> Result<i64, &'static str> {
    u64::from_str_radix(text, 16).map(u64::cast_signed).map_err(|_| "expected up to 16 hexadecimal digits")
}

impl KeysCommand {
    pub fn changes_cluster(&self) -> bool {
        matches!(self, KeysCommand::Put(_) | KeysCommand::Delete(_) | KeysCommand::Revoke { .. })
    }
}

impl Range {
    fn keys(&self) -> KeyRange {
        match self.key.clone() {
            key if self.prefix => KeyRange::prefix(key),
            key if key.is_empty() => KeyRange::one("\0"),
            key => KeyRange::one(key),
        }
    }
}

pub async fn run(target: &Target, command: &KeysCommand, out: Out) -> Result<(), Failure> {
    if let KeysCommand::Put(Put { key, value, ttl, command, .. }) = command
        && !command.is_empty()
    {
        let (value, what) = (value.clone(), format!("key {key}"));
        return held::run(target, &Hold { key, limit: None, value, ttl: *ttl, what }, command).await;
    }
    let keys = target.keys()?;
    match command {
        KeysCommand::Get(range) => get(&keys, range, out).await,
        KeysCommand::Put(put) => {
            let (key, value) = (put.key.clone(), put.value.clone());
            let revision = match put.if_revision {
                None => keys.put(key, value).await?,
                Some(revision) => (keys.replace(key, value, revision).await?)
                    .ok_or_else(|| format!("{} was not written: it is not at revision {revision}", put.key))?,
            };
            out.print(&json!({ "revision": revision }), || format!("{} written at revision {revision}", put.key))
        }
        KeysCommand::Delete(range) => {
            let deleted = keys.delete(range.keys()).await?;
            out.print(&json!({ "deleted": deleted }), || format!("{deleted} deleted"))
        }
        KeysCommand::Revoke { lease } => {
            keys.revoke(*lease).await?;
            out.print(&json!({ "lease": format!("{lease:x}") }), || format!("lease {lease:x} revoked"))
        }
        KeysCommand::Watch(Watch { keys: range, from }) => watch(&keys, range, from.unwrap_or(0), out).await,
    }
}

fn to_json(key: &KeyValue) -> Value {
    let mut json = json!({});
    add_bytes(&mut json, "key", Some(&key.key));
    add_bytes(&mut json, "value", Some(&key.value));
    json["revision"] = key.mod_revision.into();
    json["version"] = key.version.into();
    json["lease"] = (key.lease != 0).then(|| format!("{:x}", key.lease)).into();
    json
}

fn text(bytes: &[u8]) -> String {
    plain(&String::from_utf8_lossy(bytes))
}

async fn get(keys: &Keys, range: &Range, out: Out) -> Result<(), Failure> {
    let (found, revision) = keys.read_all(range.keys()).await?;
    if found.is_empty() && !range.prefix {
        return Err(format!("there is no key {:?}", range.key).into());
    }
    let all: Vec<Value> = found.iter().map(to_json).collect();
    out.print(&json!({ "keys": all, "revision": revision }), || {
        let line = |key: &KeyValue| match range.prefix {
            true => format!("{} = {}", text(&key.key), text(&key.value)),
            false => text(&key.value),
        };
        found.iter().map(line).collect::<Vec<_>>().join("\n")
    })
}

/// Prints changes until it is interrupted. If a node fails, another one continues where it was.
async fn watch(keys: &Keys, range: &Range, mut from: i64, out: Out) -> Result<(), Failure> {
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
            // The first response has the newest revision, and changes before that may be still to come.
            if from == 0 || !response.created {
                from = from.max(response.header.unwrap_or_default().revision + 1);
            }
            for event in response.events {
                let is_deleted = event.r#type() == EventType::Delete;
                let key = event.kv.unwrap_or_default();
                let mut json = to_json(&key);
                json["deleted"] = is_deleted.into();
                out.print(&json, || match is_deleted {
                    true => format!("{} {} deleted", key.mod_revision, text(&key.key)),
                    false => format!("{} {} = {}", key.mod_revision, text(&key.key), text(&key.value)),
                })?;
            }
        }
    }
}

/// Lists the services that are there.
pub async fn services(target: &Target, out: Out) -> Result<(), Failure> {
    let (found, _) = target.keys()?.read_all(KeyRange::prefix(SERVICES)).await?;
    let service = |key: &KeyValue| {
        let path = text(&key.key[SERVICES.len()..]);
        let (service, instance) = path.split_once('/').unwrap_or((&path, ""));
        json!({ "service": service, "instance": instance, "address": text(&key.value) })
    };
    let services: Vec<Value> = found.iter().map(service).collect();
    out.print(&json!({ "services": services }), || TABLE.of(out.columns, &services))
}
