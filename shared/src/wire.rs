//! The messages and services of `proto/`, package `raftdeck.v1`.
//!
//! `cargo proto` generates this code. The `.proto` files are the contract, so read those instead. See [`crate::ids`]
//! for typed versions of the ids.
#![allow(missing_docs, unreachable_pub, rust_2018_idioms, clippy::all, clippy::pedantic)]

use std::sync::LazyLock;

use raftdeck_types::limits::{ERROR_BYTES_MAX, RESULT_BYTES_MAX};

include!("generated/raftdeck.v1.rs");

/// The heartbeat interval of an observation stream. If there is nothing else to send, the node sends `still_here`.
#[doc(hidden)]
pub const STILL_HERE_EVERY: std::time::Duration = std::time::Duration::from_millis(400);

/// The number of bytes in a megabyte, as used in settings and messages.
#[doc(hidden)]
pub const MB: u64 = 1_000_000;

/// The start of the error of a job that has completed without a result.
const NO_RESULT: &str = "no result: ";

/// Why a job has no result to read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NoResult(String);

impl Job {
    /// Returns the result. Unlike the field, this does not take a missing result for an empty one.
    ///
    /// # Errors
    /// The job has not completed, or has completed without a result.
    pub fn result(&self) -> Result<&bytes::Bytes, NoResult> {
        let id = self.id;
        if self.state() != JobState::Completed {
            let state = crate::states::from_number(self.state).map_or("unknown", |state| state.as_str());
            return Err(NoResult(format!("job {id} is {state}: it has no output")));
        }
        match self.error.lines().next() {
            Some(why) => Err(NoResult(format!("job {id} completed with {}", crate::plain::plain(why)))),
            None => Ok(&self.result),
        }
    }

    /// Returns `max_attempts`, plus the attempts that the job has begun after a `retry` gave it one more.
    #[doc(hidden)]
    pub fn attempts_granted(&self) -> u32 {
        self.max_attempts.max(self.attempt)
    }
}

impl Ack {
    /// Completes a job with this result, or without one if it is too large.
    #[must_use]
    pub fn of(lease: Option<LeaseRef>, result: bytes::Bytes) -> Ack {
        if result.len() > RESULT_BYTES_MAX {
            let why = format!("it is {} bytes, the limit is {RESULT_BYTES_MAX}", result.len());
            return Ack::without_result(lease, &why);
        }
        Ack { lease, result, lacks_result: false }
    }

    /// Completes a job without a result. The job's error then gives the reason.
    #[must_use]
    pub fn without_result(lease: Option<LeaseRef>, why: &str) -> Ack {
        let prefix = if why.starts_with(NO_RESULT) { "" } else { NO_RESULT };
        let mut text = format!("{prefix}{why}");
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
        Ack { lease, result: text.into(), lacks_result: true }
    }
}

impl ReloadReply {
    /// Summarises the reload in one line.
    #[must_use]
    pub fn summary(&self) -> String {
        let lists = [
            ("handlers added", &self.added),
            ("handlers changed", &self.changed),
            ("handlers removed", &self.removed),
            ("a restart is needed for", &self.needs_restart),
            ("in effect once the files of a majority of the nodes agree", &self.needs_majority),
            ("without effect until `config apply`", &self.needs_apply),
        ];
        let mut text = "reloaded".to_owned();
        for (title, names) in lists.into_iter().filter(|(_, names)| !names.is_empty()) {
            text += &format!("; {title}: {}", names.join(", "));
        }
        crate::plain::plain(&text)
    }
}

impl Observation {
    /// Returns the node's new role, if this observation is a role change.
    pub fn new_role(&self) -> Option<Role> {
        match &self.what {
            Some(observation::What::RoleChanged(changed)) => Some(changed.role()),
            _ => None,
        }
    }
}

impl Grant {
    /// Returns the granted roles: `roles` if it is set, otherwise the single `role`.
    pub fn all_roles(&self) -> &[String] {
        if self.roles.is_empty() { std::slice::from_ref(&self.role) } else { &self.roles }
    }
}

impl Origin {
    /// Returns the caller's roles. See [`Grant::all_roles`].
    pub fn all_roles(&self) -> &[String] {
        if self.roles.is_empty() { std::slice::from_ref(&self.role) } else { &self.roles }
    }
}

impl KeysSummary {
    /// Removes all rows, and adds them to the counts of unlisted rows.
    pub fn keep_only_counts(&mut self) {
        self.more_locks += self.locks.drain(..).len() as u64;
        self.more_keys += self.keys.drain(..).len() as u64;
        self.more_leases += self.leases.drain(..).len() as u64;
        self.more_watchers += self.watches.drain(..).map(|row| row.watchers).sum::<u64>();
    }
}

impl DiskSpace {
    pub fn is_low(&self) -> bool {
        self.free_bytes < self.limit_bytes
    }

    /// Returns true if at least half of the limit would still be free after writing `bytes`.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.free_bytes >= bytes.saturating_add(self.limit_bytes / 2)
    }
}

/// Formats as `120 MB free, the limit is 1000 MB`.
impl std::fmt::Display for DiskSpace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let free_mb = self.free_bytes / MB;
        let limit_mb = self.limit_bytes / MB;
        write!(f, "{free_mb} MB free, the limit is {limit_mb} MB")
    }
}

/// Defines `#[serde(with)]` modules for the generated code, so that JSON shows enums by name instead of by number.
macro_rules! by_name {
    ($($module:ident: $enum:ident),*) => {$(
        pub(crate) mod $module {
            use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

            use super::$enum;

            pub(crate) fn serialize<S: Serializer>(value: &i32, serializer: S) -> Result<S::Ok, S::Error> {
                $enum::try_from(*value).unwrap_or_default().as_str_name().serialize(serializer)
            }

            pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i32, D::Error> {
                let name = std::borrow::Cow::<str>::deserialize(deserializer)?;
                Ok($enum::from_str_name(&name).unwrap_or_default().into())
            }
        }
    )*};
}

by_name!(
    role: Role,
    reason: Reason,
    replication: Replication,
    refusal: VoteRefusal,
    end: FaultEnd,
    link: LinkState,
    job_state: JobState
);

/// The encoded descriptor set of `proto/`, for gRPC reflection.
#[doc(hidden)]
pub static DESCRIPTORS: LazyLock<Vec<u8>> = LazyLock::new(|| {
    // The descriptors are checked in as one string per message, so that changes to different messages merge cleanly.
    let files: &[&[&[u8]]] = &include!("generated/descriptors.rs");
    let mut set = Vec::new();
    for file in files {
        prost::encoding::bytes::encode(1, &file.concat(), &mut set);
    }
    set
});
