//! Maps a caller's identity to its permissions. Both the node that accepts a request and the leader do this.

use raftdeck_types::{Role, WallTime};

use crate::{CELERY_KEYS, Grant, Users};

/// How a caller has proved its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A certificate. Its own rights only apply if there is no user with its name.
    Certificate(Certified),
    /// The hash of a token.
    Token([u8; 32]),
}

/// The rights that a certificate states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Certified {
    pub role: Role,
    /// If false, the holder may use only Celery's keys.
    pub has_all_keys: bool,
}

impl Certified {
    pub fn grant(self) -> Grant {
        let key_prefixes = if self.has_all_keys { [].into() } else { [CELERY_KEYS.to_owned()].into() };
        Grant { key_prefixes, ..Grant::of(self.role) }
    }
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
    pub fn authenticate(&self, name: &str, proof: Proof, now: WallTime) -> Result<Grant, Denial> {
        self.verify(name, proof, now)?;
        match (self.grant(name), proof) {
            (Some(grant), _) => Ok(grant),
            (None, Proof::Certificate(certified)) => Ok(self.as_granted(name, certified).grant()),
            (None, Proof::Token(_)) => Err(Denial::InvalidToken),
        }
    }

    /// Returns whether [`Users::authenticate`] would still return this grant.
    pub fn confirms(&self, name: &str, proof: Proof, grant: &Grant, now: WallTime) -> bool {
        let is_same = match (self.get(name), proof) {
            (None, Proof::Certificate(certified)) => {
                let Certified { role, has_all_keys } = self.as_granted(name, certified);
                grant.is_limited() != has_all_keys && grant.roles.iter().eq([&role])
            }
            _ => self.has_grant(name, grant),
        };
        is_same && self.verify(name, proof, now).is_ok()
    }

    /// Authenticates a forwarded caller on the leader. `own_index` is the index that our table of users reflects.
    pub fn review(&self, caller: &Forwarded, own_index: u64, now: WallTime) -> Result<Grant, Denial> {
        let found = self.authenticate(&caller.user, caller.proof, now);
        // If we disagree with the forwarding node and its table is newer, our result may be outdated. Ask for a retry.
        if found.as_ref() != Ok(&caller.grant) && own_index < caller.users_index { Err(Denial::Behind) } else { found }
    }

    /// Limits a submitter or worker to Celery's keys, whichever authority has issued its certificate.
    fn as_granted(&self, name: &str, Certified { role, has_all_keys }: Certified) -> Certified {
        Certified { role, has_all_keys: has_all_keys && self.certificates().allows_all_keys(name, role) }
    }

    /// Checks that a token is known and unexpired, or that a certificate's user is not disabled or removed.
    /// Either revokes its tokens, so tokens need no such check.
    fn verify(&self, name: &str, proof: Proof, now: WallTime) -> Result<(), Denial> {
        let mut tokens = self.get(name).into_iter().flat_map(|user| &user.tokens);
        match proof {
            Proof::Certificate(_) if self.is_disabled(name) => Err(Denial::Disabled),
            Proof::Token(hash) if !tokens.any(|token| token.hash == hash && token.expires_ms > now) => {
                Err(Denial::InvalidToken)
            }
            Proof::Certificate(_) | Proof::Token(_) => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Certificate, CertificateKind};

    #[test]
    fn an_application_has_all_keys_only_if_it_is_listed_with_them() {
        let mut users = Users::default();
        let record =
            Certificate { kind: CertificateKind::Client { role: Role::Worker, issuer: 1 }, expires_ms: WallTime(9) };
        let op = crate::Op { user: "old".into(), change: crate::Change::RecordCertificate(record) };
        users.apply(&op, raftdeck_state_machine::At { index: 1, now: raftdeck_types::LogTime(1) }).unwrap();
        let is_limited = |name, role, has_all_keys| {
            let proof = Proof::Certificate(Certified { role, has_all_keys });
            let grant = users.authenticate(name, proof, WallTime(2)).unwrap();
            assert!(users.confirms(name, proof, &grant, WallTime(2)));
            grant.is_limited()
        };
        assert!(is_limited("new", Role::Worker, true) && is_limited("new", Role::Submitter, true));
        assert!(is_limited("old", Role::Submitter, true) && is_limited("old", Role::Worker, false));
        assert!(!is_limited("old", Role::Worker, true) && !is_limited("new", Role::Operator, true));

        assert_eq!(users.certificates().as_granted("old", record), record);
        let limited = CertificateKind::CeleryClient { role: Role::Worker, issuer: 1 };
        assert_eq!(users.certificates().as_granted("new", record).kind, limited);
    }
}
