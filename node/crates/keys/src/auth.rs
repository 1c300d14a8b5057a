//! Users and roles with etcd's semantics: a role permits reading or writing ranges of keys.
//!
//! Invariants:
//! - While authentication is disabled, a sender may do anything, limited only by its key prefixes if it has any.
//! - While authentication is enabled, the user `root` exists and has the role `root`, which permits everything.
//! - Permissions are checked when an operation is applied, so a revocation takes effect at its log entry.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_state_machine::encode;
use serde::{Deserialize, Serialize};

use crate::{Action, Op, Refusal, Span, limits::AUTH_BYTES_MAX};

/// The name of the user, and of the role, that may do everything.
const ROOT: &str = "root";

/// All users and roles.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Auth {
    pub is_enabled: bool,
    /// Incremented by every change to the users, roles or `is_enabled`.
    pub revision: u64,
    pub users: BTreeMap<String, User>,
    /// Each role's permissions, by role name.
    pub roles: BTreeMap<String, BTreeMap<Span, Access>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// A user without a password can only use a certificate.
    pub password: Option<Password>,
    pub roles: BTreeSet<String>,
}

/// A hashed password. The node hashes a password before proposing it, so the log never has the plain text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Password {
    pub salt: [u8; 16],
    pub hash: [u8; 32],
}

/// The suffix that marks a bcrypt hash, after its 23-byte digest and its cost. All other hashes are PBKDF2.
const BCRYPT: [u8; 8] = *b"$bcrypt$";

impl Password {
    pub fn of_bcrypt(cost: u8, salt: [u8; 16], digest: &[u8; 23]) -> Password {
        Password { salt, hash: [&digest[..], &[cost], &BCRYPT].concat().try_into().expect("23, 1 and 8 bytes") }
    }

    /// Returns the cost and the digest if this is a bcrypt hash.
    pub fn bcrypt(&self) -> Option<(u8, &[u8])> {
        let (cost, digest) = self.hash.strip_suffix(&BCRYPT)?.split_last()?;
        Some((*cost, digest))
    }
}

/// What a role may do with a range of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    Read,
    Write,
    ReadWrite,
}

/// The sender of an operation, as authenticated by the node that received it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sender {
    Anonymous,
    /// A user that logged in with a password. Changing the password changes the salt, which invalidates the login.
    Login {
        name: String,
        salt: [u8; 16],
    },
    /// A user identified by a certificate.
    Certified {
        name: String,
    },
    /// A node itself, which may do everything.
    Node,
    /// A sender that Raftdeck's own access control limits to `spans` (sorted by first key). Its etcd roles apply too.
    Within {
        spans: Vec<Span>,
        sender: Box<Sender>,
    },
}

/// A change to users or roles. Add new variants at the end, because the log stores a variant by its position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AuthChange {
    Enable,
    Disable,
    AddUser { user: String, password: Option<Password> },
    DeleteUser { user: String },
    SetPassword { user: String, password: Password },
    GrantRole { user: String, role: String },
    RevokeRole { user: String, role: String },
    AddRole { role: String },
    DeleteRole { role: String },
    GrantPermission { role: String, span: Span, access: Access },
    RevokePermission { role: String, span: Span },
}

/// The permissions of one sender.
#[derive(Debug)]
pub enum Rights<'a> {
    All,
    /// The ranges from all of the sender's roles, sorted by first key.
    Ranges(Vec<(&'a Span, &'a Access)>),
    /// The intersection of two sets of permissions.
    Both(Box<[Rights<'a>; 2]>),
}

impl Sender {
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::Login { name, .. } | Self::Certified { name } => Some(name),
            Self::Within { sender, .. } => sender.name(),
            Self::Anonymous | Self::Node => None,
        }
    }
}

impl Auth {
    /// The state of a new store.
    pub(crate) const NEW: Auth =
        Auth { is_enabled: false, revision: 0, users: BTreeMap::new(), roles: BTreeMap::new() };

    /// Returns a sender's permissions. Every code path that shows or changes a key must get them from here.
    ///
    /// # Errors
    /// If authentication is enabled and the sender is not a valid user.
    pub fn rights<'a>(&'a self, sender: &'a Sender) -> Result<Rights<'a>, Refusal> {
        let user = match sender {
            Sender::Within { spans, sender } => {
                return Ok(Rights::Both(Box::new([Rights::within(spans), self.rights(sender)?])));
            }
            _ if !self.is_enabled => return Ok(Rights::All),
            Sender::Node => return Ok(Rights::All),
            Sender::Anonymous => return Err(Refusal::EmptyUser),
            Sender::Certified { name } => self.users.get(name).ok_or(Refusal::Denied)?,
            Sender::Login { name, salt } => {
                let has_password = |user: &&User| user.password.is_some_and(|password| password.salt == *salt);
                self.users.get(name).filter(has_password).ok_or(Refusal::InvalidToken)?
            }
        };
        if user.roles.contains(ROOT) {
            return Ok(Rights::All);
        }
        let mut ranges: Vec<_> = user.roles.iter().filter_map(|role| self.roles.get(role)).flatten().collect();
        ranges.sort_by_key(|(span, _)| *span);
        Ok(Rights::Ranges(ranges))
    }

    /// Returns whether authentication is enabled without a root user, in which case nobody could disable it.
    pub fn lacks_root(&self) -> bool {
        self.is_enabled && !self.users.get(ROOT).is_some_and(|root| root.roles.contains(ROOT))
    }

    /// Returns the users and roles after a change.
    pub(crate) fn changed(&self, change: &AuthChange) -> Result<Auth, Refusal> {
        let mut next = Auth { revision: self.revision + 1, ..self.clone() };
        next.change(change.clone())?;
        if next.lacks_root() {
            return Err(match next.users.get(ROOT) {
                _ if self.is_enabled => Refusal::RootIsNeeded,
                None => Refusal::NoRootUser,
                Some(_) => Refusal::NoRootRole,
            });
        }
        // Users imported from an etcd snapshot may exceed the limit, so always allow changes that add no bytes.
        let bytes = |auth: &Auth| encode(&(&auth.users, &auth.roles), 1024).len();
        require(bytes(&next) <= AUTH_BYTES_MAX || bytes(&next) <= bytes(self), Refusal::AuthTooLarge)?;
        Ok(next)
    }

    /// Applies a change in place. After an error, the caller must discard `self`.
    fn change(&mut self, change: AuthChange) -> Result<(), Refusal> {
        match change {
            AuthChange::Enable => self.is_enabled = true,
            AuthChange::Disable => self.is_enabled = false,
            AuthChange::AddUser { user, password } => {
                require(!user.is_empty(), Refusal::EmptyUser)?;
                let old = self.users.insert(user, User { password, roles: BTreeSet::new() });
                require(old.is_none(), Refusal::UserExists)?;
            }
            AuthChange::DeleteUser { user } => require(self.users.remove(&user).is_some(), Refusal::NoUser)?,
            AuthChange::SetPassword { user, password } => self.user(&user)?.password = Some(password),
            AuthChange::GrantRole { user, role } => {
                let exists = role == ROOT || self.roles.contains_key(&role);
                self.user(&user)?.roles.insert(role);
                require(exists, Refusal::NoRole)?;
            }
            AuthChange::RevokeRole { user, role } => {
                require(self.user(&user)?.roles.remove(&role), Refusal::RoleNotGranted)?;
            }
            AuthChange::AddRole { role } => {
                require(!role.is_empty(), Refusal::EmptyRole)?;
                require(self.roles.insert(role, BTreeMap::new()).is_none(), Refusal::RoleExists)?;
            }
            AuthChange::DeleteRole { role } => {
                require(self.roles.remove(&role).is_some(), Refusal::NoRole)?;
                for user in self.users.values_mut() {
                    user.roles.remove(&role);
                }
            }
            AuthChange::GrantPermission { role, span, access } => {
                require(span.bounds().is_some(), Refusal::NoPermissionGiven)?;
                self.role(&role)?.insert(span, access);
            }
            AuthChange::RevokePermission { role, span } => {
                require(self.role(&role)?.remove(&span).is_some(), Refusal::PermissionNotGranted)?;
            }
        }
        Ok(())
    }

    fn user(&mut self, name: &str) -> Result<&mut User, Refusal> {
        self.users.get_mut(name).ok_or(Refusal::NoUser)
    }

    fn role(&mut self, name: &str) -> Result<&mut BTreeMap<Span, Access>, Refusal> {
        self.roles.get_mut(name).ok_or(Refusal::NoRole)
    }
}

impl Rights<'_> {
    /// Returns rights to read and write these ranges, which must be sorted by first key.
    pub fn within(spans: &[Span]) -> Rights<'_> {
        Rights::Ranges(spans.iter().map(|span| (span, &Access::ReadWrite)).collect())
    }

    /// Returns whether another sender's operation may be shown, as in the log viewer. All its keys must be readable.
    pub fn may_see(&self, op: &Op) -> bool {
        match op.split().1 {
            Op::Do(action) | Op::Large(action) => self.may_read_all(action),
            // These may contain a password hash, from which a login token could be forged.
            Op::Auth(_) => false,
            _ => self.check_root().is_ok(),
        }
    }

    fn may_read_all(&self, action: &Action) -> bool {
        let may_read = |span: &Span| self.check(span, Access::Read).is_ok();
        match action {
            Action::Range(range) => may_read(&range.span),
            Action::Put(put) => may_read(&Span::one(put.key.clone())),
            Action::Delete(delete) => may_read(&delete.span),
            Action::Txn(txn) => {
                txn.compares.iter().all(|compare| may_read(&compare.span))
                    && txn.actions().all(|action| self.may_read_all(action))
            }
        }
    }

    /// Requires the role `root`.
    pub fn check_root(&self) -> Result<(), Refusal> {
        require(matches!(self, Self::All), Refusal::Denied)
    }

    /// Requires access to every key in a range. Several permissions may combine to cover it.
    pub fn check(&self, span: &Span, wanted: Access) -> Result<(), Refusal> {
        let ranges = match self {
            Self::All => return Ok(()),
            Self::Both(both) => return both.iter().try_for_each(|rights| rights.check(span, wanted)),
            Self::Ranges(ranges) => ranges,
        };
        if wanted == Access::ReadWrite {
            return self.check(span, Access::Read).and_then(|()| self.check(span, Access::Write));
        }
        let granted = ranges.iter().filter(|(_, access)| [wanted, Access::ReadWrite].contains(access));
        require(span.is_covered_by(granted.map(|(span, _)| *span)), Refusal::Denied)
    }

    /// Requires read or write access to each of these keys. The cost grows with the permissions, not with the keys.
    pub(crate) fn check_keys(&self, keys: &BTreeSet<bytes::Bytes>, wanted: Access) -> Result<(), Refusal> {
        let ranges = match self {
            Self::All => return Ok(()),
            Self::Both(both) => return both.iter().try_for_each(|rights| rights.check_keys(keys, wanted)),
            Self::Ranges(ranges) => ranges,
        };
        // Both the keys and the ranges are sorted, so one pass is enough. Whenever a range contains the first key that
        // is not covered yet, we skip to the first key beyond that range.
        let mut uncovered = keys.first();
        for (span, _) in ranges.iter().filter(|(_, access)| [wanted, Access::ReadWrite].contains(access)) {
            if uncovered.is_some_and(|key| span.contains(key)) {
                uncovered = span.first_after(keys);
            }
        }
        require(uncovered.is_none(), Refusal::Denied)
    }

    /// Requires access to all keys that an action names, in both branches of a transaction.
    pub fn check_action(&self, action: &Action) -> Result<(), Refusal> {
        // A write that returns the previous value also needs read access.
        let write = |also_reads| if also_reads { Access::ReadWrite } else { Access::Write };
        match action {
            Action::Range(range) => self.check(&range.span, Access::Read),
            Action::Put(put) => self.check(&Span::one(put.key.clone()), write(put.returns_previous)),
            Action::Delete(delete) => self.check(&delete.span, write(delete.returns_previous)),
            Action::Txn(txn) => {
                txn.compares.iter().try_for_each(|compare| self.check(&compare.span, Access::Read))?;
                txn.actions().try_for_each(|action| self.check_action(action))
            }
        }
    }
}

fn require(holds: bool, otherwise: Refusal) -> Result<(), Refusal> {
    if holds { Ok(()) } else { Err(otherwise) }
}
