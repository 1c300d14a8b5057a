//! Reports accepted and refused credentials to the *diagnosis*, which finds the problems listed in the node's status.

use raftdeck_diagnosis::credentials::Credential;
use raftdeck_platform::clock::wall_ms;
use raftdeck_types::{Millis, WallTime};
use raftdeck_users::{Denial, Proof, Role, Users};

use super::{Caller, Checks, Principal};

fn token_of(proof: Proof) -> Option<[u8; 32]> {
    match proof {
        Proof::Token(hash) => Some(hash),
        Proof::Certificate(_) => None,
    }
}

impl Caller {
    /// Records that the caller's token or certificate is in use, so that the diagnosis can warn before it expires.
    pub(super) fn record_use(&self) {
        let (Some(checks), Some(name)) = (&self.checks, self.principal.certified_name()) else { return };
        let Some(expires_ms) = self.expires_ms.or(self.certificate_expires_ms) else { return };
        let token = self.proof.and_then(token_of);
        if let Some(hash) = token {
            checks.recent.token_uses().insert(hash, wall_ms().0);
        }
        // Ignore viewers, since no work stops if they lose access.
        if matches!(&self.principal, Principal::Client { grant, .. } if grant.roles.iter().eq([&Role::Viewer])) {
            return;
        }
        checks.recent.credentials().accepted(name, Credential { expires_ms, token }, wall_ms());
    }
}

impl Checks {
    /// Records that a known user's token was refused, and why.
    pub(super) fn record_denial(&self, users: &Users, name: &str, proof: Proof) {
        let Some(user) = users.get(name) else { return };
        let token = token_of(proof);
        let why = match users.authenticate(name, proof, wall_ms()) {
            Ok(_) | Err(Denial::Behind) => return,
            Err(_) if user.tokens.iter().any(|own| Some(own.hash) == token) => "its token has expired",
            Err(_) => raftdeck_diagnosis::credentials::UNKNOWN_TOKEN,
        };
        self.recent.credentials().refused(name, token, why, wall_ms());
    }

    /// Records a handshake that failed on an expired certificate. The error only has the expiry time, so we find the
    /// owner by that.
    pub(in crate::access) fn record_expired_certificate(&self, expires_ms: WallTime) {
        let users = self.handle.users();
        let recorded = users.certificates().unexpired(expires_ms - Millis(1));
        let owners = Vec::from_iter(recorded.filter(|(_, certificate)| certificate.expires_ms == expires_ms));
        // Do not report it if no recorded certificate has this expiry time, or if all its possible owners are disabled.
        if owners.iter().all(|(name, _)| users.is_disabled(name)) {
            return;
        }
        let (name, why) = match owners[..] {
            [(name, _)] => (name.as_str(), "its certificate has expired"),
            // Several certificates share this expiry time. We cannot name the user, so report it against this node.
            _ => ("", "the certificate of a client has expired"),
        };
        self.recent.credentials().refused(name, None, why, wall_ms());
    }
}
