//! Locks, leader elections and ephemeral keys. They follow etcd's recipe, so they interoperate with etcd clients.
//!
//! Every client that holds or waits for the lock `NAME` has a leased key under `NAME/`. The oldest keys hold the lock,
//! and a key's creation revision is its fencing token.
//!
//! Invariant: the holder measures its lease from the moment it sent the renewal. It therefore learns that it has lost
//! the lock before another client can acquire it.

use std::time::{Duration, Instant};

use raftdeck_types::keys::{lock_limit, lock_value};
use thiserror::Error;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{ClientError, KeyRange, Keys};
use crate::etcd::etcdserverpb::{
    self as pb,
    range_request::{SortOrder, SortTarget},
    watch_create_request::FilterType,
};

/// How long to wait before telling the caller who holds the lock.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(1);

/// How often a watch is restarted, in case its node has been cut off from the cluster.
const WATCH_RESTART_INTERVAL: Duration = Duration::from_secs(10);

/// The pause before retrying a failed request.
const PAUSE: Duration = Duration::from_millis(200);

/// Why a lock was not acquired.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum LockError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the key {0} exists")]
    Exists(String),
    /// A key under the lock's name has no lease, so it would hold the lock for ever.
    #[error("the lock needs all keys below its name, but {0} is an ordinary key")]
    OrdinaryKey(String),
    #[error("the lock is held with the limit {0}")]
    OtherLimit(usize),
    #[error("the lock was lost: {0}")]
    Lost(Lost),
}

/// Why a lock was lost. Another client may hold it by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Lost {
    #[error("its key was deleted")]
    KeyDeleted,
    #[error("its lease has ended")]
    LeaseEnded,
    #[error("the cluster did not answer in time")]
    NoAnswer,
}

/// A lock or ephemeral key, backed by a key lease that is renewed in the background. If you drop it without calling
/// [`Lock::release`], the key remains until the lease expires.
///
/// # Examples
///
/// ```no_run
/// use std::time::Duration;
///
/// use raftdeck_shared::client::{Credentials, Keys, Lock};
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let keys = Keys::new(&Credentials::None, ["127.0.0.1:7101".to_owned()])?;
/// let mut lock = Lock::new(&keys, Duration::from_secs(10)).await?;
/// let token = lock.acquire("nightly", "host-1", 1, |_| println!("waiting")).await?;
/// let work = tokio::time::sleep(Duration::from_secs(3));
/// tokio::select! {
///     () = work => println!("done with the fencing token {token}"),
///     why = lock.lost() => return Err(why.into()),
/// }
/// lock.release().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Lock {
    keys: Keys,
    lease: i64,
    /// The key, and the revision that created it.
    held: Option<(String, i64)>,
    lease_lost: watch::Receiver<Option<Lost>>,
    _renewal: JoinSet<()>,
}

impl Lock {
    /// Creates the lease. If this program dies, its lock or key is freed after `ttl`, rounded down to whole seconds.
    pub async fn new(keys: &Keys, ttl: Duration) -> Result<Lock, ClientError> {
        let sent_at = Instant::now();
        let ttl = Duration::from_secs(ttl.as_secs().max(1));
        let lease = keys.grant(0, ttl).await?;
        let task_keys = keys.clone();
        let (report, lease_lost) = watch::channel(None);
        let mut renewal = JoinSet::new();
        renewal.spawn(async move {
            report.send_replace(Some(renew(&task_keys, lease, ttl, sent_at).await));
        });
        Ok(Lock { keys: keys.clone(), lease, held: None, lease_lost, _renewal: renewal })
    }

    /// Waits until this client is one of the lock's `limit` holders, and returns its fencing token. Other clients see
    /// it under the name `holder`. After a second of waiting, `on_wait` is called with the current holders' keys.
    ///
    /// If the call fails or is dropped, the client keeps its place in the queue. Call it again, or release or drop the
    /// `Lock`.
    pub async fn acquire(
        &mut self,
        name: &str,
        holder: &str,
        limit: usize,
        on_wait: impl FnOnce(&[pb::KeyValue]),
    ) -> Result<i64, LockError> {
        let token = self.hold_key(&format!("{name}/{:x}", self.lease), &lock_value(holder, limit)).await?;
        tokio::select! {
            biased;
            lost = self.lease_lost() => Err(LockError::Lost(lost)),
            turn = self.wait_for_turn(name, token, limit, on_wait) => turn.map(|()| token),
        }
    }

    /// Creates a key that lives as long as the lease, for example to advertise a service. Returns its creation
    /// revision.
    pub async fn hold_key(&mut self, key: &str, value: &str) -> Result<i64, LockError> {
        let created = tokio::select! {
            biased;
            lost = self.lease_lost() => return Err(LockError::Lost(lost)),
            created = self.create(key, value) => created?,
        };
        self.held = Some((key.to_owned(), created));
        Ok(created)
    }

    /// Waits until the lock is lost. The holder must then stop its work.
    pub async fn lost(&self) -> Lost {
        tokio::select! {
            () = self.key_deleted() => Lost::KeyDeleted,
            lost = self.lease_lost() => lost,
        }
    }

    /// Releases the lock or key. If this fails, they are freed when the lease expires.
    pub async fn release(self) -> Result<(), ClientError> {
        self.keys.revoke(self.lease).await
    }

    /// Creates the key. An existing key with our lease and value counts as success, since an earlier attempt created
    /// it.
    async fn create(&self, key: &str, value: &str) -> Result<i64, LockError> {
        loop {
            match self.keys.create(key.to_owned(), value.to_owned(), self.lease).await {
                Ok(Some(created)) => return Ok(created),
                Ok(None) => match self.keys.get(key.to_owned()).await? {
                    Some(existing) if existing.lease == self.lease && existing.value == value => {
                        return Ok(existing.create_revision);
                    }
                    Some(_) => return Err(LockError::Exists(key.to_owned())),
                    None => {}
                },
                Err(ClientError::Unknown(_)) => sleep(PAUSE).await,
                Err(error) => return Err(error.into()),
            }
        }
    }

    async fn lease_lost(&self) -> Lost {
        let lost = self.lease_lost.clone().wait_for(Option::is_some).await.ok().and_then(|lost| *lost);
        lost.unwrap_or(Lost::NoAnswer)
    }

    /// Waits until our key no longer exists with its original creation revision. Never returns if we hold no key.
    async fn key_deleted(&self) {
        let Some((key, created)) = &self.held else { return std::future::pending().await };
        let own_key = KeyRange::one(key.clone());
        let mut revision = *created;
        loop {
            self.next_deletion(own_key.clone(), revision, WATCH_RESTART_INTERVAL).await;
            match self.keys.range(own_key.clone().read()).await {
                Ok(found) if found.kvs.iter().all(|key| key.create_revision != *created) => return,
                Ok(found) => revision = found.header.unwrap_or_default().revision,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    /// Waits until a key is deleted after revision `after`, the watch fails, or `time_limit` passes.
    async fn next_deletion(&self, keys: KeyRange, after: i64, time_limit: Duration) {
        let deletions = pb::WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..keys.watch(after + 1) };
        if timeout(time_limit, self.keys.changed(deletions)).await == Ok(false) {
            sleep(PAUSE).await;
        }
    }

    /// Waits until our key, created at revision `token`, is among the `limit` oldest keys under `name`.
    async fn wait_for_turn(
        &self,
        name: &str,
        token: i64,
        limit: usize,
        on_wait: impl FnOnce(&[pb::KeyValue]),
    ) -> Result<(), LockError> {
        let queue = KeyRange::prefix(format!("{name}/"));
        let started = Instant::now();
        let mut on_wait = Some(on_wait);
        let oldest = pb::RangeRequest {
            sort_target: SortTarget::Create.into(),
            limit: limit.max(1) as i64,
            ..queue.clone().read()
        };
        loop {
            let holders = self.keys.range(oldest.clone()).await?;
            if let Some(unleased) = holders.kvs.iter().find(|key| key.lease == 0) {
                return Err(LockError::OrdinaryKey(String::from_utf8_lossy(&unleased.key).into_owned()));
            }
            if let Some(other) = holders.kvs.first().map(|key| lock_limit(&key.value)).filter(|other| *other != limit) {
                return Err(LockError::OtherLimit(other));
            }
            if holders.kvs.iter().any(|key| key.create_revision == token) {
                return Ok(());
            }
            // There is a free place and we are not in it, so our key must have been deleted.
            if holders.kvs.len() < limit {
                return Err(LockError::Lost(Lost::KeyDeleted));
            }
            if started.elapsed() >= REPORT_WAIT_AFTER
                && let Some(on_wait) = on_wait.take()
            {
                on_wait(&holders.kvs);
            }
            // With a single holder, watch only our predecessor. A higher limit would need several watches, so watch the
            // whole queue instead.
            let ahead = if limit == 1 { self.predecessor(&oldest, token).await } else { None };
            let timeout = if on_wait.is_some() { REPORT_WAIT_AFTER } else { WATCH_RESTART_INTERVAL };
            self.next_deletion(
                ahead.unwrap_or_else(|| queue.clone()),
                holders.header.unwrap_or_default().revision,
                timeout,
            )
            .await;
        }
    }

    /// Returns the newest key in the queue that is older than revision `created`, or `None` if there is none or on
    /// error.
    async fn predecessor(&self, queue: &pb::RangeRequest, created: i64) -> Option<KeyRange> {
        let last = pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: created - 1,
            ..queue.clone()
        };
        Some(KeyRange::one(self.keys.range(last).await.ok()?.kvs.pop()?.key))
    }
}

/// Keeps renewing a lease. Returns once the lease has expired or may have expired.
async fn renew(keys: &Keys, lease: i64, ttl: Duration, mut renewed_at: Instant) -> Lost {
    loop {
        // Renew after a third of the TTL, and give each attempt a quarter, so that there is time to try another node.
        // `renewed_at` is when the last successful renewal was sent.
        let attempts = async {
            sleep((ttl / 3).saturating_sub(renewed_at.elapsed())).await;
            loop {
                let sent_at = Instant::now();
                match timeout(ttl / 4, keys.renew(lease)).await {
                    Ok(Ok(exists)) => return exists.then_some(sent_at),
                    Ok(Err(_)) => sleep(PAUSE).await,
                    Err(_) => keys.skip_slow_node(),
                }
            }
        };
        match timeout(ttl.saturating_sub(renewed_at.elapsed()), attempts).await {
            Ok(Some(sent_at)) => renewed_at = sent_at,
            Ok(None) => return Lost::LeaseEnded,
            Err(_) => return Lost::NoAnswer,
        }
    }
}
