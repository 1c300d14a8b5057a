//! The roles of clients.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A set of permitted calls (see `docs/reference/roles.md`). Add new roles at the end: the log stores their position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Role {
    /// Sees everything, and changes nothing.
    Viewer,
    /// Submits jobs, and reads their results.
    Submitter,
    /// Runs jobs.
    Worker,
    /// Has all of the roles above; also manages jobs and queues, moves leadership and makes backups.
    Operator,
    /// An operator that also changes members and users, and injects faults.
    Admin,
}

impl Role {
    pub const ALL: [Role; 5] = [Role::Viewer, Role::Submitter, Role::Worker, Role::Operator, Role::Admin];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Role::Viewer => "viewer",
            Role::Submitter => "submitter",
            Role::Worker => "worker",
            Role::Operator => "operator",
            Role::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Role, String> {
        let known = Role::ALL.into_iter().find(|role| role.as_str() == text);
        known.ok_or_else(|| format!("expected one of {}", Role::ALL.map(Role::as_str).join(", ")))
    }
}
