//! Maps a caller's identity to its permissions. Both the node that accepts a request and the leader do this.

use raftdeck_types::Role;

use crate::{Grant, Users};

/// How a caller has proved its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A certificate with this role. The role only applies if there is no user with the certificate's name.
    Certificate(Role),
    /// The hash of a token.
    Token([u8; 32]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    Disabled,
    /// The token is unknown, revoked or expired.
    InvalidToken,
    /// The forwarding node has a newer table of users than we do. The request may be retried.
    Behind,
}

/// The caller of a request that another node has forwarded.
#[derive(Clone, Debug)]
pub struct Forwarded {
    pub user: String,
    pub proof: Proof,
    /// The grant that the forwarding node found. We compare it with ours to detect an outdated table of users.
    pub grant: Grant,
    /// The index in group 1 at which the forwarding node looked up the grant.
    pub users_index: u64,
}

impl Users {
    /// Checks the caller's proof, and returns its permissions.
    pub fn authenticate(&self, name: &str, proof: Proof, now_ms: u64) -> Result<Grant, Denial> {
        self.verify(name, proof, now_ms)?;
        match (self.grant(name), proof) {
            (Some(grant), _) => Ok(grant),
            (None, Proof::Certificate(role)) => Ok(Grant::of(role)),
            (None, Proof::Token(_)) => Err(Denial::InvalidToken),
        }
    }

    /// Returns whether [`Users::authenticate`] would still return this grant.
    pub fn confirms(&self, name: &str, proof: Proof, grant: &Grant, now_ms: u64) -> bool {
        let is_same = match (self.get(name), proof) {
            (None, Proof::Certificate(role)) => !grant.is_limited() && grant.roles.iter().eq([&role]),
            _ => self.has_grant(name, grant),
        };
        is_same && self.verify(name, proof, now_ms).is_ok()
    }

    /// Authenticates a forwarded caller on the leader. `own_index` is the index that our table of users reflects.
    pub fn review(&self, caller: &Forwarded, own_index: u64, now_ms: u64) -> Result<Grant, Denial> {
        let found = self.authenticate(&caller.user, caller.proof, now_ms);
        // If we disagree with the forwarding node and its table is newer, our result may be outdated. Ask for a retry.
        if found.as_ref() != Ok(&caller.grant) && own_index < caller.users_index { Err(Denial::Behind) } else { found }
    }

    pub fn is_disabled(&self, name: &str) -> bool {
        self.get(name).is_some_and(|user| user.is_disabled)
    }

    /// Checks that a token is known and unexpired, or that a certificate's user is not disabled. Disabling a user
    /// revokes its tokens, so tokens need no such check.
    fn verify(&self, name: &str, proof: Proof, now_ms: u64) -> Result<(), Denial> {
        let mut tokens = self.get(name).into_iter().flat_map(|user| &user.tokens);
        match proof {
            Proof::Certificate(_) if self.is_disabled(name) => Err(Denial::Disabled),
            Proof::Token(hash) if !tokens.any(|token| token.hash == hash && token.expires_ms > now_ms) => {
                Err(Denial::InvalidToken)
            }
            Proof::Certificate(_) | Proof::Token(_) => Ok(()),
        }
    }
}
