//! The messages and services of `proto/`, package `raftdeck.v1`.
//!
//! `cargo proto` generates this code. The `.proto` files are the contract, so read those instead. See [`crate::ids`]
//! for typed versions of the ids.
#![allow(missing_docs, unreachable_pub, rust_2018_idioms, clippy::all, clippy::pedantic)]

use std::sync::LazyLock;

include!("generated/raftdeck.v1.rs");

/// The heartbeat interval of an observation stream. If there is nothing else to send, the node sends `still_here`.
#[doc(hidden)]
pub const STILL_HERE_EVERY: std::time::Duration = std::time::Duration::from_millis(400);

/// The number of bytes in a megabyte, as used in settings and messages.
#[doc(hidden)]
pub const MB: u64 = 1_000_000;

impl NewJob {
    /// Returns true if the job, submitted at `now_ms`, would expire before it is due and so never run.
    #[must_use]
    pub fn expires_before_due(&self, now_ms: u64) -> bool {
        let wait_ms = self.run_at_ms.map_or(self.delay_ms, |run_at_ms| run_at_ms.saturating_sub(now_ms));
        self.expires_ms.is_some_and(|expires_ms| expires_ms < wait_ms)
    }
}

impl Submitted {
    /// Returns a warning if the job was accepted but is probably a mistake.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.expires_before_due
            .then(|| format!("job {} will never run: its expiry counts from the submit, and it is due later", self.id))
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
