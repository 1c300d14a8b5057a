//! Runs a command while it holds something: a lock, an election, or a key that says that a service is there.
//!
//! What it holds ends with a lease, which is renewed as long as the command runs. If that fails for the whole time of the lease,
//! others may hold it by now, and the command is stopped.

use std::{
    ffi::OsString,
    time::{Duration, Instant},
};

use raftdeck_shared::etcd::etcdserverpb::{
    Compare, KeyValue, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, compare::CompareTarget,
    compare::TargetUnion, kv_client::KvClient, range_request::SortTarget, request_op::Request,
    watch_create_request::FilterType,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{Child, Command},
    time::{sleep, timeout},
};

use crate::{
    cluster::{
        Target,
        keys::{Keys, end_of_prefix},
    },
    failure::{Failure, print_to_stderr},
    signals::Signals,
};

/// A wait that is longer is reported.
const SILENT_WAIT_MAX: Duration = Duration::from_secs(1);

const PAUSE: Duration = Duration::from_millis(200);

/// What a command holds while it runs.
pub struct Hold<'a> {
    /// The key that exists meanwhile. With a limit, the beginning of the keys of all that hold or wait.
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
    let lease = keys.grant(hold.ttl).await?;
    let work = async {
        let token = signals.or(&hold.what, take(&keys, hold, lease)).await?;
        let mut child = start(command, token)?;
        let ended = tokio::select! {
            ended = child.wait() => ended,
            why = signals.next() => {
                stop(&mut child).await;
                return Err(format!("{}: {why}", hold.what).into());
            }
        };
        let status = ended?;
        if status.success() { Ok(()) } else { Err(format!("{} ended with {status}", command[0].display()).into()) }
    };
    let done = tokio::select! {
        done = work => done,
        () = lost(&keys, lease, hold.ttl) => Err(format!("{} was lost: the cluster did not answer in time", hold.what).into()),
    };
    // If that fails, it ends by itself.
    let _ = keys.revoke(lease).await;
    done
}

/// Renews the lease until it has ended.
async fn lost(keys: &Keys, lease: i64, ttl: Duration) {
    let mut renewed = Instant::now();
    loop {
        sleep(ttl / 3).await;
        let asked = Instant::now();
        match timeout(ttl.saturating_sub(renewed.elapsed()), keys.renew(lease)).await {
            Ok(Ok(true)) => renewed = asked,
            Ok(Ok(false)) | Err(_) => return,
            Ok(Err(_)) if renewed.elapsed() >= ttl => return,
            Ok(Err(_)) => {}
        }
    }
}

/// Takes a place in the queue, and waits until it is among the first. Returns the fencing token.
async fn take(keys: &Keys, hold: &Hold<'_>, lease: i64) -> Result<i64, Failure> {
    let own = match hold.limit {
        Some(_) => format!("{}/{lease:x}", hold.key),
        None => hold.key.to_owned(),
    };
    let put = PutRequest { key: own.clone().into(), value: hold.value.clone().into(), lease, ..Default::default() };
    let is_new = Compare {
        key: own.clone().into(),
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
        if first.kvs.iter().any(|key| key.key == own.as_bytes()) {
            return Ok(token);
        }
        if !is_reported && started.elapsed() >= SILENT_WAIT_MAX {
            is_reported = true;
            print_to_stderr(&format!("waiting, {} is held by {}", hold.what, holders(&first.kvs)));
        }
        let end = WatchCreateRequest {
            key: request.key,
            range_end: request.range_end,
            start_revision: first.header.unwrap_or_default().revision + 1,
            filters: vec![FilterType::Noput.into()],
            ..Default::default()
        };
        let freed = async {
            let mut changes = keys.watch(end).await.ok()?;
            while changes.message().await.ok()??.events.is_empty() {}
            Some(())
        };
        let within = if is_reported { hold.ttl } else { SILENT_WAIT_MAX };
        if let Ok(None) = timeout(within, freed).await {
            sleep(PAUSE).await; // The node has gone. The next one is asked.
        }
    }
}

fn holders(keys: &[KeyValue]) -> String {
    let names = keys.iter().map(|key| match key.value.is_empty() {
        true => String::from_utf8_lossy(&key.key).into_owned(),
        false => String::from_utf8_lossy(&key.value).into_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}

fn start(command: &[OsString], token: i64) -> Result<Child, Failure> {
    let mut child = Command::new(&command[0]);
    child.args(&command[1..]).env("FENCE_TOKEN", token.to_string()).kill_on_drop(true);
    child.spawn().map_err(|error| format!("{}: {error}", command[0].display()).into())
}

async fn stop(child: &mut Child) {
    let pid = child.id().and_then(|pid| Pid::from_raw(pid.cast_signed()));
    if let Some(pid) = pid {
        let _ = kill_process(pid, Signal::TERM); // It may have ended.
    }
    let _ = timeout(Duration::from_secs(5), child.wait()).await; // It is killed when it is dropped.
}
