//! Hashes and verifies passwords on blocking threads.
//!
//! New passwords use bcrypt, like etcd, so that users can be migrated in either direction. PBKDF2 serves passwords
//! that are too long for bcrypt, and those that release 0.2.0 has stored.
//!
//! Verified passwords are cached in memory, hashed with a per-process key, which makes later logins cheap.

use std::{
    collections::HashMap,
    num::NonZeroU32,
    sync::{Arc, Mutex},
    thread::available_parallelism,
};

use raftdeck_keys::Password;
use raftdeck_shared::task;
use ring::pbkdf2;
use tokio::sync::Semaphore;
use tonic::Status;
use uuid::Uuid;

use super::errors::{stopped, too_many};

/// The number of PBKDF2 rounds. Changing it would invalidate stored hashes.
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).unwrap();

/// bcrypt ignores any bytes beyond this length.
const BCRYPT_BYTES_MAX: usize = 72;

/// Maximum number of cached passwords. The cache is cleared when it is full.
const CACHED_MAX: usize = 100_000;

/// Memory limit for queued logins, since anyone can attempt one. Each costs `LOGIN_BYTES` plus its password.
const WAITING_BYTES_MAX: usize = 32 << 20;
const LOGIN_BYTES: usize = 4 << 10;

pub(crate) struct Passwords {
    bcrypt_cost: u8,
    /// Limits hashing to one password per core.
    hashing: Arc<Semaphore>,
    waiting: Semaphore,
    key: [u8; 32],
    /// Keyed hashes of verified passwords, indexed by the stored hash.
    verified: Mutex<HashMap<[u8; 32], blake3::Hash>>,
}

/// Omits the secrets.
impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Passwords").finish_non_exhaustive()
    }
}

/// Hashes a password with bcrypt if a cost is given, otherwise with PBKDF2.
fn hash(password: &str, salt: [u8; 16], bcrypt_cost: Option<u8>) -> Password {
    let Some(cost) = bcrypt_cost else {
        let mut hash = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ROUNDS, &salt, password.as_bytes(), &mut hash);
        return Password { salt, hash };
    };
    // bcrypt hashes the password with a terminating NUL byte.
    let terminated = Vec::from_iter(password.bytes().chain([0]).take(BCRYPT_BYTES_MAX));
    Password::of_bcrypt(
        cost,
        salt,
        bcrypt::bcrypt(cost.into(), salt, &terminated).first_chunk().expect("it has 24 bytes"),
    )
}

impl Passwords {
    pub(crate) fn new(bcrypt_cost: u8) -> Passwords {
        let key = blake3::hash([Uuid::new_v4(), Uuid::new_v4()].map(Uuid::into_bytes).as_flattened()).into();
        let hashing = Arc::new(Semaphore::new(available_parallelism().map_or(1, usize::from)));
        Passwords { bcrypt_cost, hashing, waiting: Semaphore::new(WAITING_BYTES_MAX), key, verified: Mutex::default() }
    }

    /// Hashes a new password.
    pub(crate) async fn hash(&self, password: String) -> Result<Password, Status> {
        let cost = (password.len() <= BCRYPT_BYTES_MAX).then_some(self.bcrypt_cost);
        // The blocking task owns the permit, so the permit stays taken even if the caller is cancelled.
        let permit = Arc::clone(&self.hashing).acquire_owned().await;
        let hashing = task::spawn_blocking(move || {
            let _permit = permit;
            hash(&password, Uuid::new_v4().into_bytes(), cost)
        });
        hashing.await.map_err(|_| stopped())
    }

    /// Returns whether `password` matches the stored one. An unknown user takes as long as a wrong password.
    pub(crate) async fn verify(&self, password: String, stored: Option<Password>) -> Result<bool, Status> {
        // For an unknown user, compare against a dummy hash, so that the timing does not reveal which users exist.
        let expected = stored.unwrap_or(Password::of_bcrypt(self.bcrypt_cost, [0; 16], &[0; 23]));
        // A `blake3::Hash` compares in constant time.
        let keyed = blake3::keyed_hash(&self.key, &[&expected.salt[..], password.as_bytes()].concat());
        let verified = || self.verified.lock().expect("no holder panics");
        let is_cached = || verified().get(&expected.hash) == Some(&keyed);
        if is_cached() {
            return Ok(true);
        }
        let bytes = u32::try_from(LOGIN_BYTES + password.len()).unwrap_or(u32::MAX);
        let _queue_permit = self.waiting.try_acquire_many(bytes).map_err(|_| too_many())?;
        let permit = Arc::clone(&self.hashing).acquire_owned().await;
        // Check again, since another login by the same user may have filled the cache while we waited.
        if is_cached() {
            return Ok(true);
        }
        let hashing = task::spawn_blocking(move || {
            (hash(&password, expected.salt, expected.bcrypt().map(|(cost, _)| cost)), permit)
        });
        let (given, _permit) = hashing.await.map_err(|_| stopped())?;
        let is_correct = stored.is_some() && blake3::Hash::from(expected.hash) == given.hash;
        if is_correct {
            let mut verified = verified();
            if verified.len() >= CACHED_MAX {
                verified.clear();
            }
            verified.insert(expected.hash, keyed);
        }
        Ok(is_correct)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_right_password_is_taken_also_when_it_is_remembered() {
        let passwords = Passwords::new(4);
        let stored = passwords.hash("secret".into()).await.unwrap();
        assert_eq!(stored.bcrypt().map(|(cost, _)| cost), Some(4));
        for (given, user, is_correct) in [
            ("secre", Some(stored), false),
            ("secret", Some(stored), true),
            ("", Some(stored), false),
            ("secret", None, false),
        ] {
            assert_eq!(passwords.verify(given.into(), user).await.unwrap(), is_correct, "{given}");
        }
        let _busy = passwords.hashing.acquire_many(passwords.hashing.available_permits() as u32).await;
        assert!(passwords.verify("secret".into(), Some(stored)).await.unwrap(), "it needs no turn");
        let _full = passwords.waiting.acquire_many(WAITING_BYTES_MAX as u32).await;
        assert_eq!(passwords.verify("other".into(), Some(stored)).await.unwrap_err().message(), too_many().message());
    }
}
