//! Login tokens for etcd clients.
//!
//! A token has the form `SIGNATURE:ISSUED:USER`, and is signed with the user's password hash. Logging in thus needs no
//! log entry, any node can verify the token, and changing the password invalidates it. Each node expires a token that
//! has not been used on that node within the TTL.
//!
//! This makes the stored hash a secret: anyone who can read the disk or a backup can forge tokens.

use std::{collections::HashMap, sync::Mutex};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use raftdeck_keys::{Auth, Password, Sender};
use raftdeck_shared::cluster::KeySettings;
use raftdeck_types::{Millis, WallTime};
use tonic::Status;

use super::passwords::Passwords;

#[derive(Debug)]
pub(crate) struct Logins {
    ttl_ms: Millis,
    /// When each token was last used, keyed by signature.
    used_ms: Mutex<HashMap<blake3::Hash, WallTime>>,
    passwords: Passwords,
}

impl Logins {
    #[must_use]
    pub(crate) fn new(settings: &KeySettings) -> Logins {
        let passwords = Passwords::new(settings.bcrypt_cost as u8);
        Logins { ttl_ms: u64::from(settings.token_ttl_s) * Millis::SECOND, used_ms: Mutex::default(), passwords }
    }

    /// Hashes a new password.
    pub(crate) async fn hash(&self, password: String) -> Result<Password, Status> {
        self.passwords.hash(password).await
    }

    /// Returns a new token if `password` matches the stored one. `now` reads the clock.
    pub(crate) async fn log_in(
        &self,
        user: &str,
        password: String,
        stored: Option<Password>,
        now: fn() -> WallTime,
    ) -> Result<Option<String>, Status> {
        if !self.passwords.verify(password, stored).await? {
            return Ok(None);
        }
        Ok(stored.map(|stored| issue(user, &stored, now())))
    }

    /// Identifies a sender by its token, or else by its certificate name. Returns `None` if the token is invalid.
    pub(crate) fn identify(
        &self,
        token: Option<&str>,
        certified: Option<&str>,
        auth: &Auth,
        now: fn() -> WallTime,
    ) -> Option<Sender> {
        match (token, certified) {
            (Some(token), _) => self.verify(token, auth, now()),
            // Without users, the name decides nothing, so we keep it out of the log.
            (None, Some(name)) if !auth.users.is_empty() => Some(Sender::Certified { name: name.to_owned() }),
            (None, _) => Some(Sender::Anonymous),
        }
    }

    /// Checks a token's signature and age, and returns its user. Each successful use extends the token's lifetime.
    fn verify(&self, token: &str, auth: &Auth, now: WallTime) -> Option<Sender> {
        let (signature, claims) = token.split_once(':')?;
        let (issued_ms, name) = claims.split_once(':')?;
        let name = String::from_utf8(BASE64.decode(name).ok()?).ok()?;
        let password = auth.users.get(&name)?.password?;
        let signature = blake3::Hash::from_hex(signature).ok().filter(|given| *given == sign(claims, &password))?;
        let is_recent = |at_ms: WallTime| now - at_ms < self.ttl_ms;
        let mut used_ms = self.used_ms.lock().expect("no holder panics");
        // If the token has not been used on this node yet, its age counts from when it was issued.
        if !is_recent(used_ms.get(&signature).copied().unwrap_or(WallTime(issued_ms.parse().ok()?))) {
            return None;
        }
        let is_new = used_ms.insert(signature, now).is_none();
        // Evict expired tokens just before the map would have to grow.
        if is_new && used_ms.len() == used_ms.capacity() {
            used_ms.retain(|_, at_ms| is_recent(*at_ms));
        }
        Some(Sender::Login { name, salt: password.salt })
    }
}

fn issue(user: &str, password: &Password, now: WallTime) -> String {
    let claims = format!("{now}:{}", BASE64.encode(user));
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
        let (logins, token) = (
            Logins::new(&KeySettings { token_ttl_s: 2, ..KeySettings::default() }),
            issue("ann", &password, WallTime(1000)),
        );
        let is_valid = |token: &str, now| logins.verify(token, &auth, now).is_some();
        assert_eq!([2999, 4998, 6998].map(|now| is_valid(&token, WallTime(now))), [true, true, false]);
        assert!(!is_valid(&token.replace(":1000:", ":1001:"), WallTime(1001)));
        assert!(!is_valid(&issue("ann", &Password { hash: [3; 32], ..password }, WallTime(1000)), WallTime(1000)));
    }
}
