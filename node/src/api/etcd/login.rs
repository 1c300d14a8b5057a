//! Passwords and tokens of etcd clients.
//!
//! A token is `SIGNATURE:ISSUED:USER`. It is signed with the hash of the user's password, so a login needs no log entry, every node
//! can verify it, and a new password invalidates it. On each node, a token expires when it was not used there for its TTL.
//! The stored hash is therefore a secret: a reader of the disk or of a backup can make tokens.

use std::{
    collections::HashMap,
    num::NonZeroU32,
    sync::{Arc, Mutex},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use raftdeck_host::clock::wall_ms;
use raftdeck_keys::{Auth, Password, Sender};
use ring::pbkdf2;
use tokio::{sync::Semaphore, task::spawn_blocking};
use tonic::Status;

use super::errors::stopped;
use crate::access::Caller;

/// The rounds of PBKDF2 that OWASP recommends. Stored hashes depend on this number.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();

#[derive(Debug)]
pub(super) struct Logins {
    ttl_ms: u64,
    /// When each token was last used, by its signature. The slow hashing of passwords limits how many are valid at a time.
    used_ms: Mutex<HashMap<blake3::Hash, u64>>,
    /// Permits one hash at a time, so that a flood of logins takes only one core.
    hashing: Arc<Semaphore>,
}

impl Logins {
    pub(super) fn new(ttl_s: u32) -> Logins {
        Logins { ttl_ms: u64::from(ttl_s) * 1000, used_ms: Mutex::default(), hashing: Arc::new(Semaphore::new(1)) }
    }

    /// Hashes a new password.
    pub(super) async fn hash(&self, password: String) -> Result<Password, Status> {
        self.hash_with(uuid::Uuid::new_v4().into_bytes(), password).await
    }

    async fn hash_with(&self, salt: [u8; 16], password: String) -> Result<Password, Status> {
        let permit = Arc::clone(&self.hashing).acquire_owned().await;
        let hashing = spawn_blocking(move || {
            let mut hash = [0; 32];
            pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, &salt, password.as_bytes(), &mut hash);
            drop(permit);
            Password { salt, hash }
        });
        hashing.await.map_err(|_| stopped())
    }

    /// Returns a token if the password is the stored one. An unknown user takes as long as a wrong password.
    pub(super) async fn log_in(
        &self,
        user: &str,
        password: String,
        stored: Option<Password>,
    ) -> Result<Option<String>, Status> {
        let given = self.hash_with(stored.map(|stored| stored.salt).unwrap_or_default(), password).await?;
        // A `blake3::Hash` compares in constant time.
        let is_right = stored.is_some_and(|stored| blake3::Hash::from(stored.hash) == given.hash);
        Ok(is_right.then(|| issue(user, &given, wall_ms())))
    }

    /// Returns the sender of a request; `None` if it has an invalid token.
    pub(super) fn identify(&self, caller: &Caller, auth: &Auth) -> Option<Sender> {
        match (&caller.login_token, caller.principal.user()) {
            (Some(token), _) => self.verify(token, auth, wall_ms()),
            // Members of an older release cannot read an operation with a sender; they cannot have users either.
            (None, Some(name)) if !auth.users.is_empty() => Some(Sender::Certified { name: name.to_string() }),
            (None, _) => Some(Sender::Anonymous),
        }
    }

    fn verify(&self, token: &str, auth: &Auth, now_ms: u64) -> Option<Sender> {
        let (signature, claims) = token.split_once(':')?;
        let (issued_ms, name) = claims.split_once(':')?;
        let name = String::from_utf8(BASE64.decode(name).ok()?).ok()?;
        let password = auth.users.get(&name)?.password?;
        let signature = blake3::Hash::from_hex(signature).ok().filter(|given| *given == sign(claims, &password))?;
        let is_recent = |at_ms: u64| now_ms.saturating_sub(at_ms) < self.ttl_ms;
        let mut used_ms = self.used_ms.lock().expect("no holder panics");
        if !is_recent(used_ms.get(&signature).copied().unwrap_or(issued_ms.parse().ok()?)) {
            return None;
        }
        if used_ms.insert(signature, now_ms).is_none() {
            used_ms.retain(|_, at_ms| is_recent(*at_ms));
        }
        Some(Sender::Login { name, salt: password.salt })
    }
}

fn issue(user: &str, password: &Password, now_ms: u64) -> String {
    let claims = format!("{now_ms}:{}", BASE64.encode(user));
    format!("{}:{claims}", sign(&claims, password))
}

fn sign(claims: &str, password: &Password) -> blake3::Hash {
    blake3::keyed_hash(&password.hash, claims.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_lasts_while_it_is_used_and_cannot_be_altered() {
        let password = Password { salt: [1; 16], hash: [2; 32] };
        let user = raftdeck_keys::User { password: Some(password), roles: [].into() };
        let auth = Auth { users: [("ann".into(), user)].into(), ..Auth::default() };
        let (logins, token) = (Logins::new(2), issue("ann", &password, 1000));
        let is_valid = |token: &str, now_ms| logins.verify(token, &auth, now_ms).is_some();
        assert_eq!([2999, 4998, 6998].map(|now_ms| is_valid(&token, now_ms)), [true, true, false]);
        assert!(!is_valid(&token.replace(":1000:", ":1001:"), 1001));
        assert!(!is_valid(&issue("ann", &Password { hash: [3; 32], ..password }, 1000), 1000));
    }
}
