//! The messages and services of `proto/`, package `raftdeck.v1`.
//!
//! The contract is the `.proto` files: read those. `cargo proto` generates this code from them.
//! [`crate::ids`] gives the numbers of the wire their types.
#![allow(missing_docs, unreachable_pub, rust_2018_idioms, clippy::all, clippy::pedantic)]

use std::sync::LazyLock;

include!("generated/raftdeck.v1.rs");

/// A stream of observations carries a message at least this often: `still_here` if there is nothing else to send.
pub const STILL_HERE_EVERY: std::time::Duration = std::time::Duration::from_millis(400);

/// The unit of disk space in settings and texts, in bytes.
pub const MB: u64 = 1_000_000;

impl NewJob {
    /// Whether the job would be discarded without an attempt, if it were submitted at `now_ms`.
    #[must_use]
    pub fn expires_before_due(&self, now_ms: u64) -> bool {
        let wait_ms = self.run_at_ms.map_or(self.delay_ms, |run_at_ms| run_at_ms.saturating_sub(now_ms));
        self.expires_ms.is_some_and(|expires_ms| expires_ms < wait_ms)
    }
}

impl Submitted {
    /// What is doubtful about the job, although it was accepted.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.expires_before_due
            .then(|| format!("job {} will never run: its expiry counts from the submit, and it is due later", self.id))
    }
}

impl ReloadReply {
    /// Says in one line what a reload has done.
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
    /// The role that the node changed to, if that is what it observed.
    pub fn new_role(&self) -> Option<Role> {
        match &self.what {
            Some(observation::What::RoleChanged(changed)) => Some(changed.role()),
            _ => None,
        }
    }
}

impl Grant {
    /// Its roles, from whichever field has them.
    pub fn all_roles(&self) -> &[String] {
        if self.roles.is_empty() { std::slice::from_ref(&self.role) } else { &self.roles }
    }
}

impl Origin {
    /// As [`Grant::all_roles`].
    pub fn all_roles(&self) -> &[String] {
        if self.roles.is_empty() { std::slice::from_ref(&self.role) } else { &self.roles }
    }
}

impl KeysSummary {
    /// Removes all rows, and adds them to the numbers of those that are not listed.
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

    /// Whether so many bytes more leave the floor free, which is half of the limit.
    pub fn has_room_for(&self, bytes: u64) -> bool {
        self.free_bytes >= bytes.saturating_add(self.limit_bytes / 2)
    }
}

/// Such as `120 MB free, the limit is 1000 MB`.
impl std::fmt::Display for DiskSpace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (free_mb, limit_mb) = (self.free_bytes / MB, self.limit_bytes / MB);
        write!(f, "{free_mb} MB free, the limit is {limit_mb} MB")
    }
}

/// Modules for `#[serde(with)]` in the generated code: in JSON, an enum is the name of its value and not its number.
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
pub static DESCRIPTORS: LazyLock<Vec<u8>> = LazyLock::new(|| {
    // Checked in as one string for each message, so that changes to two messages merge.
    let files: &[&[&[u8]]] = &include!("generated/descriptors.rs");
    let mut set = Vec::new();
    for file in files {
        prost::encoding::bytes::encode(1, &file.concat(), &mut set);
    }
    set
});
