//! The table of users, and the operations that change it.

use std::{collections::BTreeSet, fmt};

use compact_str::CompactString;
use raftdeck_state_machine::{At, Footprint as _, Persisted, Table, Tracked, tree_bytes};
use raftdeck_types::{Role, WallTime};
use serde::{Deserialize, Serialize};

use crate::{Certificate, Certificates, Grant, TooManyNames};

const USERS_MAX: usize = 1_000;

/// Maximum number of removed users whose names are remembered.
const REMOVED_MAX: usize = 10_000;

/// Maximum number of unexpired tokens per user.
const TOKENS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    pub role: Role,
    /// The queues that the user may use; empty for all.
    pub queues: BTreeSet<CompactString>,
    /// Neither the tokens nor the certificates of a disabled user are accepted.
    pub is_disabled: bool,
    pub tokens: Vec<Token>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub hash: [u8; 32],
    /// Unix time in milliseconds.
    pub expires_ms: WallTime,
}

impl Token {
    /// Returns the id used to list and revoke the token. The id is not secret.
    pub fn id(&self) -> String {
        Token::id_of(&self.hash)
    }

    pub fn id_of(hash: &[u8; 32]) -> String {
        hash[..6].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// An operation that changes one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Op {
    pub user: CompactString,
    pub change: Change,
}

/// A change to a user. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds the user, or replaces its role and queues and enables it. Its tokens stay valid.
    Set {
        role: Role,
        queues: BTreeSet<CompactString>,
    },
    /// Locks the user out and revokes its tokens. Also works for a certificate name that is not yet a user.
    Disable,
    /// Deletes the user, so that its certificates get their own role again. Logs before format 9 have this.
    Remove,
    AddToken(Token),
    RevokeToken {
        id: String,
    },
    /// Like `Set`, but allows several roles and key prefixes.
    Grant(Grant),
    /// Records that a certificate with this name exists. Does not add a user or change any permission.
    RecordCertificate(Certificate),
    /// Deletes the user, and refuses the certificates with its name until it is added again.
    Retire,
}

impl Change {
    /// Returns the change that sets a grant, using the oldest variant that can express it.
    pub fn set(grant: Grant) -> Change {
        if grant.roles.len() == 1 && grant.key_prefixes.is_empty() {
            Change::Set { role: grant.main_role(), queues: grant.queues }
        } else {
            Change::Grant(grant)
        }
    }
}

pub type Reply = Result<(), Refusal>;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("there is no user {0}")]
    NoUser(CompactString),
    #[error("user {0} has no token {1}")]
    NoToken(CompactString, String),
    #[error("user {0} is disabled")]
    Disabled(CompactString),
    #[error("the cluster has {USERS_MAX} users, the limit")]
    TooManyUsers,
    #[error("the cluster refuses the certificates of {REMOVED_MAX} removed users, the limit")]
    TooManyRemoved,
    #[error("user {0} has {TOKENS_MAX} tokens, the limit")]
    TooManyTokens(CompactString),
    #[error(transparent)]
    TooManyNames(#[from] TooManyNames),
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.change {
            // Escape the name, since it may come from another CA and contain anything.
            Change::RecordCertificate(_) => write!(f, "record a certificate of {}", self.user.escape_debug()),
            _ => write!(f, "change user {}", self.user),
        }
    }
}

#[derive(Clone, Debug)]
struct UserTable;

impl Table for UserTable {
    const NAME: &'static str = "users";
    type Key = CompactString;
    type Value = User;

    fn heap_bytes(user: &User) -> u64 {
        let names: u64 = user.queues.iter().map(CompactString::heap_bytes).sum();
        tree_bytes::<CompactString>(user.queues.len()) + names + size_of_val(&user.tokens[..]) as u64
    }
}

/// The grants that do not fit into a [`User`], whose encoding has been released and cannot change.
#[derive(Clone, Debug)]
struct GrantTable;

impl Table for GrantTable {
    const NAME: &'static str = "user_grants";
    type Key = CompactString;
    type Value = Grant;

    fn heap_bytes(Grant { roles, queues, key_prefixes }: &Grant) -> u64 {
        let trees = tree_bytes::<Role>(roles.len())
            + tree_bytes::<CompactString>(queues.len())
            + tree_bytes::<String>(key_prefixes.len());
        let names: u64 = queues.iter().map(CompactString::heap_bytes).sum();
        trees + names + key_prefixes.iter().map(|prefix| prefix.len() as u64).sum::<u64>()
    }
}

/// The names of removed users, each with the index of its removal.
#[derive(Clone, Debug)]
struct RemovedTable;

impl Table for RemovedTable {
    const NAME: &'static str = "removed_users";
    type Key = CompactString;
    type Value = u64;
}

/// All users, by name.
#[derive(Clone, Debug, Default)]
pub struct Users {
    users: Tracked<UserTable>,
    grants: Tracked<GrantTable>,
    removed: Tracked<RemovedTable>,
    certificates: Certificates,
}

impl Users {
    pub fn apply(&mut self, Op { user: name, change }: &Op, at: At) -> Reply {
        let no_user = || Refusal::NoUser(name.clone());
        match change {
            Change::Set { role, queues } => {
                let user = self.get_or_add(name)?;
                user.role = *role;
                user.queues = queues.clone();
                user.is_disabled = false;
                self.grants.remove(name);
            }
            Change::Grant(grant) => {
                let user = self.get_or_add(name)?;
                user.role = grant.main_role();
                user.queues.clone_from(&grant.queues);
                user.is_disabled = false;
                self.grants.insert(name.clone(), grant.clone());
            }
            Change::RecordCertificate(certificate) => {
                self.certificates.record(name, *certificate, at.now.as_wall_time())?;
            }
            Change::Disable => {
                let user = self.get_or_add(name)?;
                user.is_disabled = true;
                user.tokens.clear();
            }
            Change::Remove => {
                self.users.remove(name).ok_or_else(no_user)?;
                self.grants.remove(name);
            }
            Change::Retire => {
                self.users.get(name).ok_or_else(no_user)?;
                self.make_room_for_removal(at.now.as_wall_time())?;
                self.users.remove(name);
                self.grants.remove(name);
                self.removed.insert(name.clone(), at.index);
            }
            Change::AddToken(token) => {
                let user = self.users.get_mut(name).ok_or_else(no_user)?;
                if user.is_disabled {
                    return Err(Refusal::Disabled(name.clone()));
                }
                user.tokens.retain(|token| token.expires_ms > at.now.as_wall_time());
                if user.tokens.len() >= TOKENS_MAX {
                    return Err(Refusal::TooManyTokens(name.clone()));
                }
                user.tokens.push(*token);
            }
            Change::RevokeToken { id } => {
                let tokens = &mut self.users.get_mut(name).ok_or_else(no_user)?.tokens;
                let position = tokens.iter().position(|token| token.id() == *id);
                tokens.remove(position.ok_or_else(|| Refusal::NoToken(name.clone(), id.clone()))?);
            }
        }
        Ok(())
    }

    /// Returns the user, first adding it as a disabled viewer if it does not exist. Fails if the table is full.
    fn get_or_add(&mut self, name: &CompactString) -> Result<&mut User, Refusal> {
        if self.users.get(name).is_none() && self.users.len() < USERS_MAX {
            let user = User { role: Role::Viewer, queues: BTreeSet::new(), is_disabled: true, tokens: Vec::new() };
            self.users.insert(name.clone(), user);
            self.removed.remove(name);
        }
        self.users.get_mut(name).ok_or(Refusal::TooManyUsers)
    }

    /// At the limit, forgets the earliest removal of a name that has no known, unexpired certificate.
    fn make_room_for_removal(&mut self, now: WallTime) -> Reply {
        if self.removed.len() < REMOVED_MAX {
            return Ok(());
        }
        let certified = BTreeSet::from_iter(self.certificates.unexpired(now).map(|(name, _)| name));
        let forgettable = self.removed.iter().filter(|(name, _)| !certified.contains(name));
        let (earliest, _) = forgettable.min_by_key(|(_, index)| **index).ok_or(Refusal::TooManyRemoved)?;
        let earliest = earliest.clone();
        self.removed.remove(&earliest);
        Ok(())
    }

    /// Returns whether the certificates with this name are refused, because its user is disabled or was removed.
    pub fn is_disabled(&self, name: &str) -> bool {
        self.get(name).is_some_and(|user| user.is_disabled) || self.removed.get(name).is_some()
    }

    pub fn removed(&self) -> impl Iterator<Item = &CompactString> {
        self.removed.iter().map(|(name, _)| name)
    }

    pub fn get(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Returns a user's permissions: its row in the grant table if there is one, or else the role and queues in
    /// [`User`].
    pub fn grant(&self, name: &str) -> Option<Grant> {
        let user = self.get(name)?;
        let simple_grant = || Grant { queues: user.queues.clone(), ..Grant::of(user.role) };
        Some(self.grants.get(name).cloned().unwrap_or_else(simple_grant))
    }

    /// Returns whether [`Users::grant`] would return `grant`, without cloning it.
    pub fn has_grant(&self, name: &str, grant: &Grant) -> bool {
        if let Some(own) = self.grants.get(name) {
            return own == grant;
        }
        let is_same = |user: &User| grant.roles.iter().eq([&user.role]) && grant.queues == user.queues;
        grant.key_prefixes.is_empty() && self.get(name).is_some_and(is_same)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&CompactString, &User)> {
        self.users.iter()
    }

    pub fn certificates(&self) -> &Certificates {
        &self.certificates
    }

    /// Returns the users' contribution to the state hash, which is 0 if there are none.
    pub fn digest(&self) -> u64 {
        let Users { users, grants, removed, certificates } = self;
        [users.digest(), grants.digest(), removed.digest(), certificates.table.digest()]
            .into_iter()
            .fold(0, u64::wrapping_add)
    }

    pub fn memory_bytes(&self) -> u64 {
        let Users { users, grants, removed, certificates } = self;
        users.heap_bytes() + grants.heap_bytes() + removed.heap_bytes() + certificates.table.heap_bytes()
    }

    pub fn tables(&mut self) -> [&mut dyn Persisted; 4] {
        [&mut self.users, &mut self.grants, &mut self.removed, &mut self.certificates.table]
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_types::LogTime;

    use super::*;
    use crate::CertificateKind;

    fn apply(users: &mut Users, user: &str, change: Change, now: u64) -> Reply {
        users.apply(&Op { user: user.into(), change }, At { index: 1, now: LogTime(now) })
    }

    fn set() -> Change {
        Change::Set { role: Role::Worker, queues: BTreeSet::new() }
    }

    fn token(number: u8) -> Change {
        Change::AddToken(Token { hash: [number; 32], expires_ms: WallTime(100) })
    }

    #[test]
    fn a_grant_replaces_the_whole_grant_before_it() {
        let users = &mut Users::default();
        let narrow = Grant::of(Role::Worker);
        let wide = Grant {
            roles: [Role::Submitter, Role::Worker].into(),
            key_prefixes: ["a/".into()].into(),
            ..narrow.clone()
        };
        for (new, old) in [(&wide, &narrow), (&narrow, &wide), (&wide, &narrow)] {
            apply(users, "a", Change::set(new.clone()), 0).unwrap();
            assert_eq!(users.grant("a").as_ref(), Some(new));
            assert!(users.has_grant("a", new) && !users.has_grant("a", old));
        }
        apply(users, "a", Change::Remove, 0).unwrap();
        assert_eq!(users.digest(), 0);
    }

    #[test]
    fn tokens_survive_a_new_role_and_not_a_lockout() {
        let users = &mut Users::default();
        assert_eq!(apply(users, "a", token(1), 0), Err(Refusal::NoUser("a".into())));
        let revoke = Change::RevokeToken { id: "010101010101".into() };
        for (change, tokens) in
            [(set(), 0), (token(1), 1), (token(2), 2), (set(), 2), (revoke, 1), (Change::Disable, 0)]
        {
            apply(users, "a", change, 0).unwrap();
            assert_eq!(users.get("a").unwrap().tokens.len(), tokens);
        }
        assert_eq!(apply(users, "a", token(1), 0), Err(Refusal::Disabled("a".into())));
        apply(users, "a", Change::Remove, 0).unwrap();
        assert_eq!(users.digest(), 0);
    }

    #[test]
    fn a_retired_name_is_refused_until_it_is_set_and_is_forgotten_only_without_a_certificate() {
        let users = &mut Users::default();
        let certificate = Certificate { kind: CertificateKind::Etcd, expires_ms: WallTime(100) };
        apply(users, "0", Change::RecordCertificate(certificate), 0).unwrap();
        for number in 0..=REMOVED_MAX {
            apply(users, &number.to_string(), set(), 0).unwrap();
            apply(users, &number.to_string(), Change::Retire, 0).unwrap();
        }
        assert_eq!(users.iter().count(), 0);
        assert_eq!(["0", "1", "2"].map(|name| users.is_disabled(name)), [true, false, true]);
        apply(users, "0", set(), 0).unwrap();
        assert!(!users.is_disabled("0"));
    }

    #[test]
    fn users_and_tokens_are_limited_and_expired_tokens_make_room() {
        let users = &mut Users::default();
        (0..USERS_MAX).for_each(|number| apply(users, &number.to_string(), set(), 0).unwrap());
        assert_eq!(apply(users, "more", set(), 0), Err(Refusal::TooManyUsers));
        (0..16).for_each(|number| apply(users, "0", token(number), 0).unwrap());
        assert_eq!(apply(users, "0", token(16), 99), Err(Refusal::TooManyTokens("0".into())));
        assert_eq!(apply(users, "0", token(16), 100), Ok(()));
    }
}
