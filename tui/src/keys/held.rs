//! Runs a command while it holds something: a lock, an election, or a key that says that a service is there.
//!
//! What it holds ends with a lease, which is renewed as long as the command runs. If that fails for the whole time of the lease,
//! others may hold it by now, and the command is killed with all its child processes. The same happens if its key is deleted.

use std::{
    ffi::OsString,
    time::{Duration, Instant},
};

use raftdeck_control::{
    cluster::{
        Target,
        key_client::{Keys, end_of_prefix},
    },
    failure::{Failure, print_to_stderr},
    launch::process::Process,
    signals::Signals,
};
use raftdeck_keys::lock_limit;
use raftdeck_shared::etcd::etcdserverpb::{
    Compare, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest,
    compare::{CompareTarget, TargetUnion},
    kv_client::KvClient,
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    watch_create_request::FilterType,
};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

/// After this time, the user is told that the command waits.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// A watch starts again after this time, because its node may be cut off.
const WATCH_MAX: Duration = Duration::from_secs(10);

const PAUSE: Duration = Duration::from_millis(200);

/// What a command holds while it runs.
pub struct Hold<'a> {
    /// The key to hold. With a limit, the prefix of the keys of all holders and waiters.
    pub key: &'a str,
    /// How many commands may hold it at the same time; the others wait. Without a limit, none waits: a key that exists is an error.
    pub limit: Option<u32>,
    pub value: String,
    pub ttl: Duration,
    /// Its name in messages to the user.
    pub what: String,
}

/// Waits until the command may run, runs it, and gives back what it held.
pub async fn run(target: &Target, hold: &Hold<'_>, command: &[OsString]) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let keys = Keys::of(target)?;
    let (asked, ttl) = (Instant::now(), Duration::from_secs(hold.ttl.as_secs().max(1)));
    let lease = keys.grant(ttl).await?;
    let own = if hold.limit.is_some() { format!("{}/{lease:x}", hold.key) } else { hold.key.to_owned() };
    let work = async {
        let token = signals.or(&hold.what, take(&keys, hold, &own, lease)).await?;
        let mut running = Running::start(command, token)?;
        let status = tokio::select! {
            ended = running.child.wait() => ended?,
            () = deleted(&keys, &own, token) => return Err(format!("{} was lost: its key was deleted", hold.what).into()),
            why = signals.next() => {
                running.stop().await;
                return Err(format!("{}: {why}", hold.what).into());
            }
        };
        if status.success() { Ok(()) } else { Err(format!("{} ended with {status}", command[0].display()).into()) }
    };
    let done = tokio::select! {
        done = work => done,
        why = renew(&keys, lease, ttl, asked) => Err(format!("{} was lost: {why}", hold.what).into()),
    };
    // If this fails, the lease expires.
    let _ = keys.revoke(lease).await;
    done
}

/// Renews the lease until it may have ended, and says why. Its time counts from when the last successful request was sent.
async fn renew(keys: &Keys, lease: i64, ttl: Duration, mut renewed: Instant) -> &'static str {
    loop {
        let attempts = async {
            sleep((ttl / 3).saturating_sub(renewed.elapsed())).await;
            loop {
                let asked = Instant::now();
                match timeout(ttl / 4, keys.renew(lease)).await {
                    Ok(Ok(exists)) => return exists.then_some(asked),
                    Ok(Err(_)) => sleep(PAUSE).await,
                    Err(_) => keys.use_next_node(),
                }
            }
        };
        match timeout(ttl.saturating_sub(renewed.elapsed()), attempts).await {
            Ok(Some(asked)) => renewed = asked,
            Ok(None) => return "its lease has ended",
            Err(_) => return "the cluster did not answer in time",
        }
    }
}

/// Waits until the key that a revision created is gone.
async fn deleted(keys: &Keys, key: &str, created: i64) {
    let mut seen = created;
    let range = RangeRequest { key: key.to_owned().into(), ..Default::default() };
    loop {
        let _ = timeout(WATCH_MAX, next_deletion(keys, &range, seen)).await;
        match keys.range(range.clone()).await {
            Ok(found) if found.kvs.iter().all(|key| key.create_revision != created) => return,
            Ok(found) => seen = found.header.unwrap_or_default().revision,
            Err(_) => sleep(PAUSE).await,
        }
    }
}

/// Waits until a key of a range is deleted after a revision, or the watch fails.
async fn next_deletion(keys: &Keys, range: &RangeRequest, after: i64) {
    let request = WatchCreateRequest {
        key: range.key.clone(),
        range_end: range.range_end.clone(),
        start_revision: after + 1,
        filters: vec![FilterType::Noput.into()],
        ..Default::default()
    };
    let watched = async {
        let mut changes = keys.watch(request).await.ok()?;
        while changes.message().await.ok()?.filter(|response| !response.canceled)?.events.is_empty() {}
        Some(())
    };
    if watched.await.is_none() {
        sleep(PAUSE).await;
    }
}

/// Puts the key `own`, and waits until it is among the first of its queue. Returns the fencing token.
async fn take(keys: &Keys, hold: &Hold<'_>, own: &str, lease: i64) -> Result<i64, Failure> {
    let put = PutRequest { key: own.to_owned().into(), value: hold.value.clone().into(), lease, ..Default::default() };
    let is_new = Compare {
        key: own.to_owned().into(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let request = TxnRequest {
        compare: vec![is_new],
        success: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
        failure: Vec::new(),
    };
    let written = keys.call(async |node| KvClient::new(node).txn(request.clone()).await).await?;
    if !written.succeeded {
        return Err(format!("the key {own} exists").into());
    }
    let token = written.header.unwrap_or_default().revision;
    let Some(limit) = hold.limit else { return Ok(token) };
    let prefix = format!("{}/", hold.key).into_bytes();
    let started = Instant::now();
    let mut is_reported = false;
    loop {
        let request = RangeRequest {
            key: prefix.clone().into(),
            range_end: end_of_prefix(&prefix).into(),
            sort_target: SortTarget::Create.into(),
            limit: limit.into(),
            ..Default::default()
        };
        let first = keys.range(request.clone()).await?;
        if let Some(plain) = first.kvs.iter().find(|key| key.lease == 0) {
            let key = String::from_utf8_lossy(&plain.key);
            return Err(
                format!("{} needs all keys below {}/, but {key} is an ordinary key", hold.what, hold.key).into()
            );
        }
        if let Some(other) =
            first.kvs.first().map(|key| lock_limit(&key.value)).filter(|other| *other != limit as usize)
        {
            return Err(format!("{} is held with the limit {other}, not {limit}", hold.what).into());
        }
        if first.kvs.iter().any(|key| key.key == own.as_bytes()) {
            return Ok(token);
        }
        if !is_reported && started.elapsed() >= SILENT_WAIT_MAX {
            is_reported = true;
            print_to_stderr(&format!("waiting, {} is held by {}", hold.what, holders(&first.kvs)));
        }
        if first.kvs.len() < limit as usize {
            return Err(format!("the key {own} was deleted while it waited for {}", hold.what).into());
        }
        let within = if is_reported { WATCH_MAX } else { SILENT_WAIT_MAX };
        // A higher limit would need a watch for each of that many predecessors, so its waiters watch the whole queue.
        let ahead = if limit == 1 { predecessor(keys, &request, token).await } else { None };
        let watched = ahead.unwrap_or(request);
        let _ = timeout(within, next_deletion(keys, &watched, first.header.unwrap_or_default().revision)).await;
    }
}

/// Returns the last key of a queue that was created before a revision, as a range; none if there is none, or the call fails.
async fn predecessor(keys: &Keys, queue: &RangeRequest, created: i64) -> Option<RangeRequest> {
    let last =
        RangeRequest { sort_order: SortOrder::Descend.into(), max_create_revision: created - 1, ..queue.clone() };
    let found = keys.range(last).await.ok()?;
    Some(RangeRequest { key: found.kvs.first()?.key.clone(), ..Default::default() })
}

fn holders(keys: &[KeyValue]) -> String {
    let names = keys.iter().map(|key| match key.value.is_empty() {
        true => String::from_utf8_lossy(&key.key).into_owned(),
        false => String::from_utf8_lossy(&key.value).into_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}

/// A command that is killed, with all its descendants, when this is dropped. It has no process group of its own, because it
/// could not read from the terminal then.
struct Running {
    child: Child,
    /// The processes that got SIGTERM. Once the command has ended, its descendants cannot be found again.
    terminated: Vec<Process>,
}

impl Running {
    fn start(command: &[OsString], token: i64) -> Result<Running, Failure> {
        let child = Command::new(&command[0]).args(&command[1..]).env("FENCE_TOKEN", token.to_string()).spawn();
        let child = child.map_err(|error| format!("{}: {error}", command[0].display()))?;
        Ok(Running { child, terminated: Vec::new() })
    }

    /// Asks the command to end, and gives it some time.
    async fn stop(&mut self) {
        self.terminated = with_descendants(self.child.id());
        self.terminated.iter().for_each(Process::terminate);
        let _ = timeout(Duration::from_secs(5), self.child.wait()).await;
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let left = self.terminated.iter().filter(|process| process.is_alive()).map(|process| process.pid);
        with_descendants(left.chain(self.child.id())).iter().for_each(Process::kill);
    }
}

fn with_descendants(pids: impl IntoIterator<Item = u32>) -> Vec<Process> {
    raftdeck_shared::system::with_descendants(pids).into_iter().filter_map(Process::of).collect()
}
