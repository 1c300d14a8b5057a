//! Encodes calls for the log. Job operations use the variants of [`Logged`], whose tags count up from 0. The tags of
//! all other operations count down from 127.

use std::fmt;

use raftdeck_jobs::Logged;
use raftdeck_state_machine::{Call, LogFormat, Operation as _};
use raftdeck_users::audit::Note;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{
        DeserializeSeed, EnumAccess, IntoDeserializer as _, VariantAccess as _, Visitor, value::EnumAccessDeserializer,
    },
};

use super::GroupOp;

/// The tag of key operations. It is also the first byte of their replies in a session, whereas replies to job
/// operations start with their format version.
pub(super) const KEYS: u8 = 127;

const USERS: u8 = 126;
const PLACEMENT: u8 = 125;

/// The tag of the operation that raises the log format.
const UPGRADE: u8 = 124;

/// The tags of an operation with an audit log entry, and of an audit log entry on its own.
const AUDITED: u8 = 123;
const RECORD: u8 = 122;

/// The tag of the operation that sets log time back.
const REWIND: u8 = 121;

/// Returns the log format that all nodes must read before a call enters the log.
pub(super) fn format(call: &Call<GroupOp>) -> LogFormat {
    match &call.op {
        GroupOp::Upgrade(format) => *format,
        GroupOp::Jobs(raftdeck_jobs::Op::Submit(submit)) if submit.import.is_some() => {
            raftdeck_state_machine::Feature::Imports.since()
        }
        GroupOp::Jobs(raftdeck_jobs::Op::ForgetTask(_)) => raftdeck_state_machine::Feature::Tasks.since(),
        GroupOp::Jobs(_)
        | GroupOp::Keys(_)
        | GroupOp::Users(_)
        | GroupOp::Placement(_)
        | GroupOp::Record(_)
        | GroupOp::Rewind(_) => LogFormat::FLOOR,
    }
}

/// Serialises a call. A call with an audit log entry (a note) is wrapped in the `AUDITED` variant.
pub(super) fn write<S: Serializer>(call: &Call<GroupOp>, serializer: S) -> Result<S::Ok, S::Error> {
    match &call.audit {
        Some(note) => serializer.serialize_newtype_variant("Op", AUDITED.into(), "Audited", &(note, WithoutNote(call))),
        None => WithoutNote(call).serialize(serializer),
    }
}

/// Serialises a call's operation without its audit log entry.
struct WithoutNote<'a>(&'a Call<GroupOp>);

impl Serialize for WithoutNote<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0.op {
            GroupOp::Jobs(op) => Logged::of(op, self.0.user.as_deref()).serialize(serializer),
            GroupOp::Keys(op) => serializer.serialize_newtype_variant("Op", KEYS.into(), "Keys", op),
            GroupOp::Users(op) => serializer.serialize_newtype_variant("Op", USERS.into(), "Users", op),
            GroupOp::Placement(op) => serializer.serialize_newtype_variant("Op", PLACEMENT.into(), "Placement", op),
            GroupOp::Upgrade(format) => serializer.serialize_newtype_variant("Op", UPGRADE.into(), "Upgrade", format),
            GroupOp::Record(record) => serializer.serialize_newtype_variant("Op", RECORD.into(), "Record", record),
            GroupOp::Rewind(offset) => serializer.serialize_newtype_variant("Op", REWIND.into(), "Rewind", offset),
        }
    }
}

/// Deserialises a call that [`write()`] has serialised.
pub(super) fn read<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Call<GroupOp>, D::Error> {
    deserializer.deserialize_enum("Op", &[], AnyCall)
}

/// The content of the `AUDITED` variant: the audit log entry, followed by the call.
#[derive(Deserialize)]
struct Audited(Box<Note>, #[serde(deserialize_with = "read")] Call<GroupOp>);

/// A serde visitor that decodes a call according to its tag.
struct AnyCall;

impl<'de> Visitor<'de> for AnyCall {
    type Value = Call<GroupOp>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an operation")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, data: A) -> Result<Call<GroupOp>, A::Error> {
        let (tag, content): (u32, _) = data.variant()?;
        Ok(match u8::try_from(tag) {
            Ok(KEYS) => Call::of(GroupOp::Keys(content.newtype_variant()?)),
            Ok(USERS) => Call::of(GroupOp::Users(content.newtype_variant()?)),
            Ok(PLACEMENT) => Call::of(GroupOp::Placement(content.newtype_variant()?)),
            Ok(RECORD) => Call::of(GroupOp::Record(content.newtype_variant()?)),
            Ok(REWIND) => Call::of(GroupOp::Rewind(content.newtype_variant()?)),
            Ok(UPGRADE) => {
                let format: LogFormat = content.newtype_variant()?;
                if format > LogFormat::NEWEST {
                    return Err(serde::de::Error::custom("a log format of a newer release"));
                }
                Call::of(GroupOp::Upgrade(format))
            }
            Ok(AUDITED) => {
                let Audited(note, call) = content.newtype_variant()?;
                Call { audit: Some(note), ..call }
            }
            _ => {
                // Any other tag belongs to a job operation. We have consumed the tag, so we replay it.
                let call = raftdeck_jobs::Op::read(EnumAccessDeserializer::new(TaggedVariant { tag, content }))?;
                Call { user: call.user, ..Call::of(call.op) }
            }
        })
    }
}

/// An enum variant whose tag has already been read.
struct TaggedVariant<V> {
    tag: u32,
    content: V,
}

impl<'de, V: serde::de::VariantAccess<'de>> EnumAccess<'de> for TaggedVariant<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        Ok((seed.deserialize(self.tag.into_deserializer())?, self.content))
    }
}
