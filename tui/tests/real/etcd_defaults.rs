//! Tests that we answer like etcd with default settings: bursts, many streams, large replies, and a lost quorum.

use std::{fs, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream};
use raftdeck_shared::client::{Credentials, Dial};
use raftdeck_shared::etcd::etcdserverpb::{
    AuthNameRequest, AuthPasswordRequest, AuthRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest, WatchRequest, auth_client::AuthClient, kv_client::KvClient, lease_client::LeaseClient,
    request_op::Request, response_op::Response, watch_client::WatchClient, watch_request::RequestUnion,
};
use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{Instant, timeout},
};
use tonic::Code;

use super::etcd::{address, connect, http, put, read, watch};

const TIMEOUT: Duration = Duration::from_secs(60);

fn everything() -> RangeRequest {
    RangeRequest { range_end: "\0".into(), ..read("\0") }
}

fn of_key(key: String) -> WatchCreateRequest {
    WatchCreateRequest { key: key.into(), ..WatchCreateRequest::default() }
}

fn creations(count: usize) -> Vec<WatchRequest> {
    let create = |n| WatchRequest { request_union: Some(RequestUnion::CreateRequest(of_key(format!("k{n}")))) };
    (0..count).map(create).collect()
}

fn transaction(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|request| RequestOp { request: Some(request) });
    TxnRequest { success: success.collect(), ..TxnRequest::default() }
}

/// One node with these lines under `[keys]`.
fn with_settings(settings: &str) -> Cluster {
    let cluster = Cluster::with_etcd(1);
    cluster.run("down");
    let file = cluster.path("cluster.toml");
    fs::write(&file, format!("{}\n[keys]\n{settings}\n", fs::read_to_string(&file).unwrap())).unwrap();
    cluster.up();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_a_transaction_and_a_delete_may_be_large() {
    const KEYS: usize = 70;
    let cluster = Cluster::with_etcd(1);
    let mut keys = KvClient::new(connect(&cluster, 0)).max_decoding_message_size(usize::MAX);
    for n in 0..KEYS {
        keys.put(put(&format!("k{n:02}"), &"v".repeat(1_000_000))).await.unwrap();
    }
    let page = keys.range(RangeRequest { limit: 10_000, ..everything() }).await.unwrap().into_inner();
    assert_eq!((page.kvs.len(), page.more), (KEYS, false));

    let first = RangeRequest { range_end: "k10".into(), ..read("k") };
    let delete = DeleteRangeRequest { key: "k".into(), range_end: "k20".into(), prev_kv: true };
    let both = transaction([Request::RequestRange(first), Request::RequestDeleteRange(delete)]);
    let replies = keys.txn(both).await.unwrap().into_inner().responses;
    let counts = replies.into_iter().map(|reply| match reply.response.unwrap() {
        Response::ResponseRange(range) => range.kvs.len(),
        Response::ResponseDeleteRange(deleted) => deleted.prev_kvs.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(Vec::from_iter(counts), [10, 20]);
    let refusal = keys.put(put("k", &"v".repeat(5_000_000))).await.unwrap_err();
    assert_eq!(refusal.code(), Code::ResourceExhausted, "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_takes_bursts_and_many_streams() {
    const BURST: usize = 5_000;
    let cluster = Cluster::with_etcd(3);
    let follower = usize::from(cluster.wait_for_leader().await.node == 1);
    // The usual channel gives a ping two seconds, but its answer waits behind the burst.
    let (channel, _) = Credentials::None.connect(&address(&cluster, follower), Dial::within(TIMEOUT)).await.unwrap();
    let mut leases = LeaseClient::new(channel.clone());
    leases.lease_grant(LeaseGrantRequest { id: 7, ttl: 60 }).await.unwrap();
    let renewals = leases.lease_keep_alive(stream::repeat(LeaseKeepAliveRequest { id: 7 }).take(BURST)).await.unwrap();
    let ttls: Vec<_> = renewals.into_inner().take(BURST).map_ok(|reply| reply.ttl).try_collect().await.unwrap();
    assert_eq!(ttls, [60; BURST]);
    let watches = WatchClient::new(channel.clone()).watch(stream::iter(creations(BURST))).await.unwrap();
    let ids: Vec<_> = watches.into_inner().take(BURST).map_ok(|reply| reply.watch_id).try_collect().await.unwrap();
    assert_eq!(ids, Vec::from_iter(0..BURST as i64));

    let streams = join_all((0..1_100).map(|_| watch(channel.clone(), of_key("k".into()))));
    let mut streams = timeout(TIMEOUT, streams).await.expect("a stream waits for another one");
    KvClient::new(channel).put(put("k", "v")).await.unwrap();
    assert_eq!(streams.pop().unwrap().message().await.unwrap().unwrap().events.len(), 1);
}

/// Speaks just enough of HTTP/2 to open a connection, and answers nothing. Returns whether the node has closed it in that time.
async fn closes_silent_connection(cluster: &Cluster, time_limit: Duration) -> bool {
    let mut stream = TcpStream::connect(address(cluster, 0)).await.unwrap();
    let settings = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0\0\0\0\x04\x01\0\0\0\0";
    // `GET /livez`, as the first stream.
    let request = b"\0\0\x0a\x01\x05\0\0\0\x01\x82\x86\x04\x06/livez";
    stream.write_all(&[&settings[..], request].concat()).await.unwrap();
    timeout(time_limit, stream.read_to_end(&mut Vec::new())).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_may_pause_for_as_long_as_the_settings_say() {
    let (usual, strict) = (Cluster::with_etcd(1), with_settings("ping_every_s = 1\nping_within_s = 1"));
    let pause = Duration::from_secs(12);
    let closed = tokio::join!(closes_silent_connection(&usual, pause), closes_silent_connection(&strict, TIMEOUT));
    assert_eq!(closed, (false, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_logins_at_once_all_succeed() {
    let cluster = Cluster::with_etcd(1);
    let mut auth = AuthClient::new(connect(&cluster, 0));
    auth.user_add(AuthUserAddRequest { name: "root".into(), password: "pw".into(), ..Default::default() })
        .await
        .unwrap();
    auth.role_add(AuthNameRequest { name: "root".into() }).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
    auth.auth_enable(AuthRequest::default()).await.unwrap();
    let log_in = async |password: &str| {
        let request = AuthPasswordRequest { name: "root".into(), password: password.into() };
        auth.clone().authenticate(request).await.is_ok()
    };
    assert!(!log_in("wrong").await);
    assert_eq!(join_all((0..50).map(|_| log_in("pw"))).await, [true; 50]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn paths_are_those_of_etcd_also_without_a_quorum() {
    let cluster = Cluster::with_etcd(3);
    let status = async |request, body| http(&cluster, 0, request, body).await.0[9..12].to_owned();
    assert_eq!(status("POST /v3beta/kv/put", r#"{"key": "aw==", "value": "dg=="}"#).await, "200");
    assert_eq!([status("GET /v2/keys/k", "").await, status("GET /nothing", "").await], ["404", "404"]);
    let mut keys = KvClient::new(connect(&cluster, 0));
    assert_eq!(keys.range(read("k")).await.unwrap().into_inner().kvs[0].value, "v");
    let metrics = http(&cluster, 0, "GET /metrics", "").await.1;
    for line in
        ["etcd_server_has_leader 1", "etcd_debugging_mvcc_keys_total 1", "etcd_server_leader_changes_seen_total "]
    {
        assert!(metrics.lines().any(|own| own.starts_with(line)), "{line} is not in {metrics}");
    }
    assert!(metrics.contains(r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Range""#), "{metrics}");

    kill_9(cluster.all_statuses().await[1..].iter().map(|status| status.pid));
    wait_for("the end of health", TIMEOUT, async || wanted(status("GET /health", "").await, |code| code == "503"))
        .await;
    assert_eq!(status("GET /health?serializable=true&exclude=NOSPACE", "").await, "200");
    let serializable = transaction([Request::RequestRange(RangeRequest { serializable: true, ..read("k") })]);
    assert!(keys.txn(serializable).await.unwrap().into_inner().succeeded);
    let watches = WatchClient::new(connect(&cluster, 0)).watch(stream::iter(creations(30))).await.unwrap();
    assert_eq!(timeout(TIMEOUT, watches.into_inner().take(30).count()).await, Ok(30));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_ends_while_leaders_keep_changing_and_not_early() {
    let cluster = Cluster::with_etcd(3);
    let (start, mut keys) = (Instant::now(), KvClient::new(connect(&cluster, 0)));
    LeaseClient::new(connect(&cluster, 0)).lease_grant(LeaseGrantRequest { id: 7, ttl: 5 }).await.unwrap();
    keys.put(PutRequest { lease: 7, ..put("k", "v") }).await.unwrap();
    wait_for("the end of the lease", Duration::from_secs(30), async || {
        let next = cluster.wait_for_leader().await.node % 3 + 1;
        cluster.call(&["transfer", &format!("n{next}")]);
        wanted(keys.range(read("k")).await.map(|found| found.into_inner().count).ok(), |count| *count == Some(0))
    })
    .await;
    assert!(start.elapsed() >= Duration::from_secs(5));
    assert!(cluster.wait_for_leader().await.term > 4, "the leader was to change");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_and_the_age_of_the_history_are_settings() {
    let cluster = with_settings("keep_for_s = 2\ntxn_operations_max = 200\nrequest_bytes_max = 100000\nstore_mb = 1");
    let mut keys = KvClient::new(connect(&cluster, 0));
    let puts = |count| transaction((0..count).map(|n| Request::RequestPut(put(&format!("k{n}"), ""))));
    keys.txn(puts(200)).await.unwrap();
    assert_eq!(keys.txn(puts(201)).await.unwrap_err().message(), "etcdserver: too many operations in txn request");
    let refusal = keys.put(put("k", &"v".repeat(100_000))).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: request is too large");

    let start = Instant::now();
    keys.put(put("k0", "new")).await.unwrap();
    wait_for("a compaction", TIMEOUT, async || {
        let old = keys.range(RangeRequest { revision: 2, ..read("k0") }).await;
        wanted(old.err().map(|status| status.code()), |code| *code == Some(Code::OutOfRange))
    })
    .await;
    assert!(start.elapsed() >= Duration::from_secs(2));

    let mut refusals = Vec::new();
    for n in 0..20 {
        refusals.extend(keys.put(put(&format!("large{n}"), &"v".repeat(90_000))).await.err());
    }
    assert!((5..15).contains(&refusals.len()), "{refusals:?}");
    assert_eq!(refusals[0].message(), "etcdserver: mvcc: database space exceeded");
}
