//! Large deletes and large leases on a real cluster, beside submits, a reader, a writer and a watch.
//!
//! The benchmark `cluster` runs the same at a larger size, and measures it.
#![allow(dead_code, reason = "the test and the benchmark each use a part")]

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, future::join_all, stream};
use raftdeck_shared::{
    client::{Channel, Client, channel},
    etcd::etcdserverpb::{
        DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
        PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, kv_client::KvClient,
        lease_client::LeaseClient, request_op::Request, watch_client::WatchClient, watch_request::RequestUnion,
    },
    wire::NewJob,
};
use raftdeck_test_support::cluster::Cluster;
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{interval, sleep, timeout},
};

const TIMEOUT: Duration = Duration::from_secs(120);
const LEASE: i64 = 7;
const TXN_KEYS: usize = 125;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum End {
    FourDeletes,
    Revoke,
    Expiry,
}

#[derive(Debug)]
pub(super) struct Measured {
    pub(super) elections: u64,
    /// The log entries, less one for each submit and each put.
    entries: usize,
    pub(super) longest_submit: Duration,
}

fn connect(cluster: &Cluster, node: usize) -> Channel {
    channel(&cluster.file.nodes[node % 3].etcd.as_ref().unwrap().to_string()).unwrap()
}

/// Puts keys below `k0` to `k3`, and keeps their lease alive meanwhile.
async fn fill(cluster: &Cluster, keys: usize, ttl: i64) {
    let mut leases = LeaseClient::new(connect(cluster, 0));
    leases.lease_grant(LeaseGrantRequest { id: LEASE, ttl }).await.unwrap();
    let client = KvClient::new(connect(cluster, 0));
    let puts = stream::iter((0..keys).step_by(TXN_KEYS)).map(|first| (first, client.clone()));
    let filled = puts.for_each_concurrent(4, async |(first, mut client)| {
        let put = |n| PutRequest { key: format!("k{}/{n:07}", n % 4).into(), lease: LEASE, ..PutRequest::default() };
        let success = (first..first + TXN_KEYS).map(|n| RequestOp { request: Some(Request::RequestPut(put(n))) });
        client.txn(TxnRequest { success: success.collect(), ..TxnRequest::default() }).await.unwrap();
    });
    let renewed = async {
        loop {
            let renewal = leases.lease_keep_alive(stream::iter([LeaseKeepAliveRequest { id: LEASE }])).await;
            renewal.unwrap().into_inner().message().await.unwrap();
            sleep(Duration::from_millis(200)).await;
        }
    };
    tokio::select! { () = filled => {}, () = renewed => {} }
}

/// Deletes all keys, and checks that a reader and a watch see each revision whole. Returns how many other keys were put.
async fn delete_all(cluster: &Cluster, keys: usize, end: End) -> usize {
    let at_once = if end == End::FourDeletes { keys / 4 } else { keys };
    let create = WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..WatchCreateRequest::default() };
    let create = stream::iter([WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }]);
    let mut watcher = WatchClient::new(connect(cluster, 1)).max_decoding_message_size(usize::MAX);
    let mut responses = watcher.watch(create).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    let watched = async {
        let mut left = keys;
        while left > 0 {
            let events = responses.message().await.unwrap().unwrap().events;
            assert!(events.len().is_multiple_of(at_once), "a response with {} events", events.len());
            left -= events.len();
        }
    };
    let read = async {
        let (mut client, mut left, mut puts) = (KvClient::new(connect(cluster, 2)), keys, 0);
        while left > 0 {
            let count = RangeRequest { key: "k".into(), range_end: "l".into(), count_only: true, ..Default::default() };
            left = client.range(count).await.unwrap().into_inner().count.try_into().unwrap();
            assert!(left.is_multiple_of(at_once), "a read found {left} keys");
            client.put(PutRequest { key: "other".into(), ..PutRequest::default() }).await.unwrap();
            puts += 1;
            sleep(Duration::from_millis(50)).await;
        }
        puts
    };
    let delete = async |part: usize| {
        let (key, range_end) = (format!("k{part}").into(), format!("k{}", part + 1).into());
        let request = DeleteRangeRequest { key, range_end, prev_kv: false };
        let deleted = KvClient::new(connect(cluster, part)).delete_range(request).await.unwrap().into_inner().deleted;
        assert_eq!(usize::try_from(deleted), Ok(at_once));
    };
    let ended = async {
        let mut leases = LeaseClient::new(connect(cluster, 0)).max_decoding_message_size(usize::MAX);
        match end {
            End::FourDeletes => drop(join_all((0..4).map(delete)).await),
            End::Revoke => {
                let lease = leases.lease_time_to_live(LeaseTimeToLiveRequest { id: LEASE, keys: true }).await;
                assert_eq!(lease.unwrap().into_inner().keys.len(), keys);
                leases.lease_revoke(LeaseRevokeRequest { id: LEASE }).await.unwrap();
            }
            End::Expiry => {}
        }
    };
    tokio::join!(watched, read, ended).1
}

/// Submits a job after each pause, however long the others take. Returns how long each has waited.
async fn submit(client: Client, pause: Duration, mut stopped: oneshot::Receiver<()>) -> Vec<Duration> {
    let (client, mut clock, mut submits) = (Arc::new(client), interval(pause), JoinSet::new());
    loop {
        let due = tokio::select! { due = clock.tick() => due, _ = &mut stopped => return submits.join_all().await };
        let client = Arc::clone(&client);
        submits.spawn(async move {
            let job = NewJob { handler: "echo".into(), delay_ms: 3_600_000, ..NewJob::default() };
            client.submit(job, TIMEOUT).await.unwrap();
            due.elapsed()
        });
    }
}

/// Deletes this many keys on a new cluster, beside a submit at each `pause`.
pub(super) async fn measure(keys: usize, end: End, pause: Duration) -> Measured {
    let cluster = Cluster::with_etcd(3);
    fill(&cluster, keys, if end == End::Expiry { 3 } else { 3600 }).await;
    let (before, (stop, stopped)) = (cluster.wait_for_leader().await, oneshot::channel());
    let submits = tokio::spawn(submit(cluster.client(None), pause, stopped));
    let puts = timeout(TIMEOUT, delete_all(&cluster, keys, end)).await.unwrap();
    drop(stop);
    let waits = submits.await.unwrap();
    let after = cluster.wait_until_equal().await.remove(0);
    let (elections, entries) = (after.term - before.term, usize::try_from(after.last - before.last).unwrap());
    let entries = entries.saturating_sub(waits.len() + puts);
    Measured { elections, entries, longest_submit: waits.into_iter().max().unwrap() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_a_large_lease_end_in_several_entries_and_at_one_revision() {
    let measured = measure(25_000, End::Revoke, TIMEOUT).await;
    assert!(measured.entries >= 10, "expected at most 2,500 keys in an entry: {measured:?}");
}
