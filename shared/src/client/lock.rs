//! Locks, elections, and keys that exist only while their program runs. They follow etcd's recipe, so its clients share them.
//!
//! A client that holds the lock `NAME`, or waits for it, has a key below `NAME/` with a key lease. The oldest keys hold the lock,
//! and the revision that created a key is its fencing token.
//!
//! Invariant: a lease counts from when the request that renewed it was sent. So the holder learns of its loss before another one can hold.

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

/// After this time, a caller is told whom it waits for.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// A watch starts again after this time, because its node may be cut off.
const WATCH_MAX: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(200);

/// Why a lock was not acquired.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum LockError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("the key {0} exists")]
    Exists(String),
    /// A key below the name of the lock has no lease, so it would hold the lock for ever.
    #[error("the lock needs all keys below its name, but {0} is an ordinary key")]
    OrdinaryKey(String),
    #[error("the lock is held with the limit {0}")]
    OtherLimit(usize),
    #[error("the lock was lost: {0}")]
    Lost(Lost),
}

/// Why another client may hold a lock by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Lost {
    #[error("its key was deleted")]
    KeyDeleted,
    #[error("its lease has ended")]
    LeaseEnded,
    #[error("the cluster did not answer in time")]
    NoAnswer,
}

/// A key lease that is renewed in the background, and the key that it holds. If it is dropped without [`Lock::release`], the
/// lease expires.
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
    /// Grants the lease. If this program fails, what it holds is free after `ttl`, in whole seconds.
    pub async fn new(keys: &Keys, ttl: Duration) -> Result<Lock, ClientError> {
        let (asked, ttl) = (Instant::now(), Duration::from_secs(ttl.as_secs().max(1)));
        let (lease, own) = (keys.grant(0, ttl).await?, keys.clone());
        let ((report, lease_lost), mut renewal) = (watch::channel(None), JoinSet::new());
        renewal.spawn(async move {
            report.send_replace(Some(renew(&own, lease, ttl, asked).await));
        });
        Ok(Lock { keys: keys.clone(), lease, held: None, lease_lost, _renewal: renewal })
    }

    /// Waits until this client is among the `limit` holders of a lock, and returns its fencing token. Others see it as `holder`.
    /// After a second of waiting, `on_wait` gets the keys of the present holders.
    ///
    /// If this fails or is dropped, the client keeps its place in the queue: call it again, or release or drop the `Lock`.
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

    /// Creates a key that ends with the lease, such as the address of a service. Returns the revision that created it.
    pub async fn hold_key(&mut self, key: &str, value: &str) -> Result<i64, LockError> {
        let created = tokio::select! {
            biased;
            lost = self.lease_lost() => return Err(LockError::Lost(lost)),
            created = self.create(key, value) => created?,
        };
        self.held = Some((key.to_owned(), created));
        Ok(created)
    }

    /// Returns when the holder must stop its work.
    pub async fn lost(&self) -> Lost {
        tokio::select! {
            () = self.key_deleted() => Lost::KeyDeleted,
            lost = self.lease_lost() => lost,
        }
    }

    /// Gives back what it holds. If that fails, the lease expires.
    pub async fn release(self) -> Result<(), ClientError> {
        self.keys.revoke(self.lease).await
    }

    /// An earlier attempt may have created the key. Then it has this lease.
    async fn create(&self, key: &str, value: &str) -> Result<i64, LockError> {
        loop {
            match self.keys.create(key.to_owned(), value.to_owned(), self.lease).await {
                Ok(Some(created)) => return Ok(created),
                Ok(None) => match self.keys.get(key.to_owned()).await? {
                    Some(own) if own.lease == self.lease && own.value == value => return Ok(own.create_revision),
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

    async fn key_deleted(&self) {
        let Some((key, created)) = &self.held else { return std::future::pending().await };
        let (own, mut seen) = (KeyRange::one(key.clone()), *created);
        loop {
            self.next_deletion(own.clone(), seen, WATCH_MAX).await;
            match self.keys.range(own.clone().read()).await {
                Ok(found) if found.kvs.iter().all(|key| key.create_revision != *created) => return,
                Ok(found) => seen = found.header.unwrap_or_default().revision,
                Err(_) => sleep(PAUSE).await,
            }
        }
    }

    /// Waits until a key is deleted after a revision, the watch fails, or the time is up.
    async fn next_deletion(&self, keys: KeyRange, after: i64, time_limit: Duration) {
        let deletions = pb::WatchCreateRequest { filters: vec![FilterType::Noput.into()], ..keys.watch(after + 1) };
        if timeout(time_limit, self.keys.changed(deletions)).await == Ok(false) {
            sleep(PAUSE).await;
        }
    }

    async fn wait_for_turn(
        &self,
        name: &str,
        token: i64,
        limit: usize,
        on_wait: impl FnOnce(&[pb::KeyValue]),
    ) -> Result<(), LockError> {
        let (queue, started, mut on_wait) = (KeyRange::prefix(format!("{name}/")), Instant::now(), Some(on_wait));
        let oldest = pb::RangeRequest {
            sort_target: SortTarget::Create.into(),
            limit: limit.max(1) as i64,
            ..queue.clone().read()
        };
        loop {
            let holders = self.keys.range(oldest.clone()).await?;
            if let Some(plain) = holders.kvs.iter().find(|key| key.lease == 0) {
                return Err(LockError::OrdinaryKey(String::from_utf8_lossy(&plain.key).into_owned()));
            }
            if let Some(other) = holders.kvs.first().map(|key| lock_limit(&key.value)).filter(|other| *other != limit) {
                return Err(LockError::OtherLimit(other));
            }
            if holders.kvs.iter().any(|key| key.create_revision == token) {
                return Ok(());
            }
            if holders.kvs.len() < limit {
                return Err(LockError::Lost(Lost::KeyDeleted));
            }
            if let Some(on_wait) = on_wait.take_if(|_| started.elapsed() >= SILENT_WAIT_MAX) {
                on_wait(&holders.kvs);
            }
            // A higher limit would need a watch for each of that many predecessors, so its waiters watch the whole queue.
            let ahead = if limit == 1 { self.predecessor(&oldest, token).await } else { None };
            let timeout = if on_wait.is_some() { SILENT_WAIT_MAX } else { WATCH_MAX };
            self.next_deletion(
                ahead.unwrap_or_else(|| queue.clone()),
                holders.header.unwrap_or_default().revision,
                timeout,
            )
            .await;
        }
    }

    /// Returns the last key of a queue that was created before a revision; none if there is none, or the call fails.
    async fn predecessor(&self, queue: &pb::RangeRequest, created: i64) -> Option<KeyRange> {
        let last = pb::RangeRequest {
            sort_order: SortOrder::Descend.into(),
            max_create_revision: created - 1,
            ..queue.clone()
        };
        Some(KeyRange::one(self.keys.range(last).await.ok()?.kvs.pop()?.key))
    }
}

/// Renews a lease until it may have ended.
async fn renew(keys: &Keys, lease: i64, ttl: Duration, mut renewed: Instant) -> Lost {
    loop {
        let attempts = async {
            sleep((ttl / 3).saturating_sub(renewed.elapsed())).await;
            loop {
                let asked = Instant::now();
                match timeout(ttl / 4, keys.renew(lease)).await {
                    Ok(Ok(exists)) => return exists.then_some(asked),
                    Ok(Err(_)) => sleep(PAUSE).await,
                    Err(_) => keys.leave_slow_node(),
                }
            }
        };
        match timeout(ttl.saturating_sub(renewed.elapsed()), attempts).await {
            Ok(Some(asked)) => renewed = asked,
            Ok(None) => return Lost::LeaseEnded,
            Err(_) => return Lost::NoAnswer,
        }
    }
}
