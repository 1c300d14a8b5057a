//! Turns who a caller is into what it may do. The node that has its connection does that, and so does the leader that gets its request.

use raftdeck_types::Role;

use crate::{Grant, Users};

/// How a caller has shown its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// The role in a certificate applies while there is no user with its name.
    Certificate(Role),
    /// The hash of a token.
    Token([u8; 32]),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    Disabled,
    /// It is unknown, revoked or expired.
    InvalidToken,
    /// The node that has passed the request on knows newer users. The request may be repeated.
    Behind,
}

/// The caller of a request that another node has passed on.
#[derive(Clone, Debug)]
pub struct Forwarded {
    pub user: String,
    /// A node of release 0.4.0 or earlier sends none.
    pub proof: Option<Proof>,
    /// What that node has found. It gives no right, and only shows whether both nodes know the same.
    pub grant: Grant,
    /// The entry of group 1 as of which it has found that.
    pub users_index: u64,
}

impl Users {
    pub fn authenticate(&self, name: &str, proof: Proof, now_ms: u64) -> Result<Grant, Denial> {
        self.verify(name, proof, now_ms)?;
        match (self.grant(name), proof) {
            (Some(grant), _) => Ok(grant),
            (None, Proof::Certificate(role)) => Ok(Grant::of(role)),
            (None, Proof::Token(_)) => Err(Denial::InvalidToken),
        }
    }

    /// Whether [`Users::authenticate`] would still return this grant.
    pub fn confirms(&self, name: &str, proof: Proof, grant: &Grant, now_ms: u64) -> bool {
        let is_same = match (self.get(name), proof) {
            (None, Proof::Certificate(role)) => !grant.is_limited() && grant.roles.iter().eq([&role]),
            _ => self.has_grant(name, grant),
        };
        is_same && self.verify(name, proof, now_ms).is_ok()
    }

    /// Authenticates a forwarded caller at a leader, whose users are as of `own_index`.
    pub fn review(&self, caller: &Forwarded, own_index: u64, now_ms: u64) -> Result<Grant, Denial> {
        let found = match caller.proof {
            Some(proof) => self.authenticate(&caller.user, proof, now_ms),
            None if self.is_disabled(&caller.user) => Err(Denial::Disabled),
            None => Ok(self.grant(&caller.user).unwrap_or_else(|| caller.grant.clone())),
        };
        if found.as_ref() != Ok(&caller.grant) && own_index < caller.users_index { Err(Denial::Behind) } else { found }
    }

    pub fn is_disabled(&self, name: &str) -> bool {
        self.get(name).is_some_and(|user| user.is_disabled)
    }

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
