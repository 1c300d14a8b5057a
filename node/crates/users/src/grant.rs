//! What a user may do, and where.

use std::collections::BTreeSet;

use compact_str::CompactString;
use raftdeck_types::Role;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The user may do what any of them allows.
    pub roles: BTreeSet<Role>,
    /// The queues that it may use; empty for all.
    pub queues: BTreeSet<CompactString>,
    /// The keys that it may use begin with one of these. If there is none, it may use all keys, unless it has `queues`.
    pub key_prefixes: BTreeSet<String>,
}

impl Grant {
    /// One role, for all queues and keys.
    pub fn of(role: Role) -> Grant {
        Grant { roles: [role].into(), queues: BTreeSet::new(), key_prefixes: BTreeSet::new() }
    }

    /// The role that is shown to programs which know only one.
    pub fn main_role(&self) -> Role {
        self.roles.last().copied().unwrap_or(Role::Viewer)
    }

    /// The prefixes of the keys that a limited user may use. If it names none, each of its queues has a folder for Celery.
    pub fn usable_prefixes(&self) -> BTreeSet<String> {
        let of_queues = self.queues.iter().map(|queue| celery_prefix(queue));
        if self.key_prefixes.is_empty() { of_queues.collect() } else { self.key_prefixes.clone() }
    }

    pub fn is_limited(&self) -> bool {
        !self.queues.is_empty() || !self.key_prefixes.is_empty()
    }
}

/// The prefix of the keys that Celery keeps for a queue.
pub fn celery_prefix(queue: &str) -> String {
    format!("celery/queues/{queue}/")
}
