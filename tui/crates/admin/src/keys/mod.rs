//! `raftdeck keys`: reads and watches coordination keys. `services` lists those below `services/`. Each command that
//! writes has a file of its own.

pub mod delete;
pub mod held;
pub mod lock;
pub mod put;
mod range;
pub mod register;
pub mod revoke;
pub mod rows;

use clap::Args;
use raftdeck_shared::{
    client::{KeyRange, Keys},
    etcd::etcdserverpb::{KeyValue, event::EventType},
    ids::GroupId,
    plain::plain,
};
use raftdeck_text::add_bytes;
use serde_json::{Value, json};

use self::range::Range;
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Shown},
    connect::{InGroup, Target},
    failure::Failure,
    list::{Table, row::Row},
    out::Out,
};

/// Where services say that they are there: `services/NAME/INSTANCE`.
const SERVICES: &str = "services/";

const TABLE: Table<3> = Table {
    columns: [("SERVICE", "service"), ("INSTANCE", "instance"), ("ADDRESS", "address")],
    short: None,
    optional: &[],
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
        get(&keys, &self.range, &context.out).await?;
        Ok(Outcome::PRINTED)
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

fn to_json(key: &KeyValue) -> Value {
    let mut json = json!({});
    add_bytes(&mut json, "key", Some(&key.key));
    add_bytes(&mut json, "value", Some(&key.value));
    json["revision"] = key.mod_revision.into();
    json["version"] = key.version.into();
    json["lease"] = (key.lease != 0).then(|| format!("{:x}", key.lease)).into();
    json
}

async fn get(keys: &Keys, range: &Range, out: &Out) -> Result<(), Failure> {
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

#[derive(Debug, Args)]
pub struct Services {
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Services {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        services(&self.group.select(context.target()?).await?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Services { group: self.group.default_to(group)? })
    }
}

#[derive(serde::Serialize)]
struct Service {
    service: String,
    instance: String,
    address: String,
}

impl Service {
    fn row(&self) -> Row {
        Row::default()
            .name("service", &self.service)
            .field("instance", &*self.instance)
            .field("address", &*self.address)
    }
}

/// Lists the services that are there.
async fn services(target: &Target, out: &Out) -> Result<(), Failure> {
    let (found, _) = target.keys()?.read_all(KeyRange::prefix(SERVICES)).await?;
    let service = |key: &KeyValue| {
        let path = text(&key.key[SERVICES.len()..]);
        let (service, instance) = path.split_once('/').unwrap_or((&path, ""));
        Service { service: service.to_owned(), instance: instance.to_owned(), address: text(&key.value) }
    };
    let services: Vec<Service> = found.iter().map(service).collect();
    out.print(&json!({ "services": services }), || {
        TABLE.text(out.columns, &Vec::from_iter(services.iter().map(Service::row)))
    })
}

fn text(bytes: &[u8]) -> String {
    plain(&String::from_utf8_lossy(bytes))
}
