//! A user's permissions: roles, and the queues and keys that they apply to.

use std::collections::BTreeSet;

use compact_str::CompactString;
use raftdeck_types::Role;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The user may do anything that one of these roles allows.
    pub roles: BTreeSet<Role>,
    /// The queues that the user may use. Empty means all queues.
    pub queues: BTreeSet<CompactString>,
    /// The key prefixes that the user may use. Empty means all keys, unless the user is limited to `queues`.
    pub key_prefixes: BTreeSet<String>,
}

impl Grant {
    /// Creates a grant of one role for all queues and keys.
    pub fn of(role: Role) -> Grant {
        Grant { roles: [role].into(), queues: BTreeSet::new(), key_prefixes: BTreeSet::new() }
    }

    /// Returns the role to report to programs that support only one role per user.
    pub fn main_role(&self) -> Role {
        self.roles.last().copied().unwrap_or(Role::Viewer)
    }

    /// Returns the key prefixes that a limited user may use. These default to the Celery directories of its queues.
    pub fn usable_prefixes(&self) -> BTreeSet<String> {
        let of_queues = self.queues.iter().map(|queue| celery_prefix(queue));
        if self.key_prefixes.is_empty() { of_queues.collect() } else { self.key_prefixes.clone() }
    }

    /// Returns whether the user is restricted to certain queues or keys.
    pub fn is_limited(&self) -> bool {
        !self.queues.is_empty() || !self.key_prefixes.is_empty()
    }
}

/// Returns the prefix of Celery's keys for a queue.
pub fn celery_prefix(queue: &str) -> String {
    format!("celery/queues/{queue}/")
}
