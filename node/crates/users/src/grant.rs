//! A user's permissions: roles, and the queues and keys that they apply to.

use std::collections::BTreeSet;

use compact_str::CompactString;
use raftdeck_types::Role;
use serde::{Deserialize, Serialize};

/// The prefix of all of Celery's keys.
pub const CELERY_KEYS: &str = "celery/";

/// The key prefix with which a request asks for all keys. It is never stored.
pub const ALL_KEYS: &str = "";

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

    /// Returns whether this is the grant of an application that may use all keys.
    pub fn opens_keys_to_application(&self) -> bool {
        let has_any = |roles: [Role; 2]| roles.iter().any(|role| self.roles.contains(role));
        !self.is_limited() && has_any([Role::Submitter, Role::Worker]) && !has_any([Role::Operator, Role::Admin])
    }

    /// Turns a requested grant into the one to store. An application that is given no keys gets only Celery's, unless
    /// it is `replacing` a grant with which it already had all keys.
    #[must_use]
    pub fn with_default_keys(mut self, replacing: Option<&Grant>) -> Grant {
        if self.key_prefixes.contains(ALL_KEYS) {
            self.key_prefixes.clear();
        } else if self.opens_keys_to_application() && !replacing.is_some_and(Grant::opens_keys_to_application) {
            self.key_prefixes.insert(CELERY_KEYS.to_owned());
        }
        self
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
    format!("{CELERY_KEYS}queues/{queue}/")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prefixes(requested: &Grant, replacing: Option<Role>) -> Vec<String> {
        Vec::from_iter(requested.clone().with_default_keys(replacing.map(Grant::of).as_ref()).key_prefixes)
    }

    #[test]
    fn only_an_application_that_had_all_keys_keeps_them_without_asking() {
        let worker = Grant::of(Role::Worker);
        for before in [None, Some(Role::Viewer), Some(Role::Admin)] {
            assert_eq!(prefixes(&worker, before), [CELERY_KEYS]);
        }
        assert!(prefixes(&worker, Some(Role::Submitter)).is_empty());
        assert!(prefixes(&Grant { key_prefixes: [ALL_KEYS.into()].into(), ..worker.clone() }, None).is_empty());
        let with = |role| Grant { roles: [Role::Worker, role].into(), ..worker.clone() };
        assert_eq!(prefixes(&with(Role::Viewer), None), [CELERY_KEYS]);
        assert!(prefixes(&with(Role::Operator), None).is_empty());
    }
}
