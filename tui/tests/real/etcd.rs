//! Clients of etcd on a real cluster: gRPC and JSON on every node, watches across a failure of the leader, and `etcdctl`.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use raftdeck_shared::{
    client::{Channel, ClientError, Credentials, Keys, channel},
    etcd::{
        etcdserverpb::{
            AuthPasswordRequest, AuthRequest, AuthRoleRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, Compare,
            DeleteRangeRequest, KeyValue, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest,
            RequestOp, TxnRequest, WatchCreateRequest, WatchRequest, WatchResponse, auth_client::AuthClient,
            compare::TargetUnion, kv_client::KvClient, lease_client::LeaseClient, request_op::Request,
            watch_client::WatchClient, watch_request::RequestUnion,
        },
        v3electionpb::{LeaderRequest, election_client::ElectionClient},
        v3lockpb::{LockRequest, UnlockRequest, lock_client::LockClient},
    },
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, kill_9},
    wait::{wait_for, wanted},
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tonic::{Code, Streaming};

const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn address(cluster: &Cluster, node: usize) -> String {
    cluster.file.nodes[node].etcd.as_ref().unwrap().to_string()
}

pub(super) fn connect(cluster: &Cluster, node: usize) -> Channel {
    channel(&address(cluster, node)).unwrap()
}

pub(super) fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.to_owned().into(), ..PutRequest::default() }
}

pub(super) fn read(key: &str) -> RangeRequest {
    RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() }
}

pub(super) async fn watch(channel: Channel, request: WatchCreateRequest) -> Streaming<WatchResponse> {
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
    let mut responses = WatchClient::new(channel).watch(tokio_stream::iter([request])).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created, "a watch says first that it has begun");
    responses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_serves_the_same_keys() {
    let cluster = Cluster::with_etcd(3);
    let mut nodes = [0, 1, 2].map(|node| KvClient::new(connect(&cluster, node)));
    let mut revisions = Vec::new();
    for node in 0..3 {
        let written = nodes[node].put(put("a", &node.to_string())).await.unwrap().into_inner();
        revisions.push(written.header.unwrap().revision);
        for other in &mut nodes {
            let found = other.range(read("a")).await.unwrap().into_inner();
            assert_eq!(found.kvs[0].value, node.to_string(), "a read sees what any node has answered before");
        }
    }
    assert_eq!(revisions, [2, 3, 4]);
    // The recipe of a lock: the client that creates the key holds it.
    let create = |value: &str| TxnRequest {
        compare: vec![Compare {
            key: "lock".into(),
            target: 1,
            target_union: Some(TargetUnion::CreateRevision(0)),
            ..Compare::default()
        }],
        success: vec![RequestOp { request: Some(Request::RequestPut(put("lock", value))) }],
        failure: vec![RequestOp { request: Some(Request::RequestRange(read("lock"))) }],
    };
    assert!(nodes[0].txn(create("first")).await.unwrap().into_inner().succeeded);
    assert!(!nodes[1].txn(create("second")).await.unwrap().into_inner().succeeded);
    let error = nodes[2].range(RangeRequest { revision: 99, ..read("a") }).await.unwrap_err();
    let text = "etcdserver: mvcc: required revision is a future revision";
    assert_eq!((error.code(), error.message()), (Code::OutOfRange, text));
    let error = nodes[1].put(put("", "")).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::InvalidArgument, "etcdserver: key is not provided"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn watches_lose_nothing_when_the_leader_dies() {
    const CHANGES: usize = 300;
    let cluster = Cluster::with_etcd(3);
    let leader = cluster.wait_for_leader().await;
    let survivors: Vec<usize> = (0..3).filter(|node| cluster.file.nodes[*node].id.0 != leader.node).collect();
    let request = WatchCreateRequest { key: "k".into(), start_revision: 2, prev_kv: true, ..Default::default() };
    let mut watches = Vec::new();
    for &node in &survivors {
        watches.push(watch(connect(&cluster, node), request.clone()).await);
    }
    let mut writer = KvClient::new(connect(&cluster, survivors[0]));
    for change in 0..CHANGES {
        if change == CHANGES / 3 {
            kill_9([leader.pid]);
        }
        // Each write takes effect once, although the leader dies in between.
        writer.put(put("k", &change.to_string())).await.unwrap();
    }
    for responses in &mut watches {
        let mut seen: Vec<KeyValue> = Vec::new();
        while seen.len() < CHANGES {
            let response = timeout(TIMEOUT, responses.message()).await.unwrap().unwrap().unwrap();
            for event in response.events {
                assert_eq!(event.prev_kv.as_ref(), seen.last());
                seen.extend(event.kv);
            }
        }
        let expected = (0..CHANGES).map(|change| (change.to_string(), change as i64 + 2, change as i64 + 1));
        let seen = seen.iter().map(|kv| (String::from_utf8_lossy(&kv.value).into(), kv.mod_revision, kv.version));
        assert!(seen.eq(expected), "each change once, in order");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_ends_with_its_lease_and_a_lock_with_its_client() {
    let cluster = Cluster::with_etcd(3);
    let (mut leases, mut keys) = (LeaseClient::new(connect(&cluster, 0)), KvClient::new(connect(&cluster, 1)));
    let grant = LeaseGrantRequest { ttl: 5, id: 0 };
    let lease = leases.lease_grant(grant).await.unwrap().into_inner().id;
    keys.put(PutRequest { lease, ..put("session", "here") }).await.unwrap();
    let mut gone =
        watch(connect(&cluster, 2), WatchCreateRequest { key: "session".into(), ..Default::default() }).await;
    let keep = [LeaseKeepAliveRequest { id: lease }, LeaseKeepAliveRequest { id: 1 }];
    let mut kept = leases.lease_keep_alive(tokio_stream::iter(keep)).await.unwrap().into_inner();
    assert_eq!(kept.message().await.unwrap().unwrap().ttl, 5);
    assert_eq!(kept.message().await.unwrap().unwrap().ttl, 0, "there is no such lease");

    let mut locks = [0, 1].map(|node| LockClient::new(connect(&cluster, node)));
    let first = LockRequest { name: "l".into(), lease };
    let held = locks[0].lock(first).await.unwrap().into_inner().key;
    let mut second = locks[1].clone();
    let waiting = tokio::spawn(async move { second.lock(LockRequest { name: "l".into(), lease: 0 }).await });
    let event = timeout(TIMEOUT, gone.message()).await.unwrap().unwrap().unwrap().events.remove(0);
    assert_eq!((event.r#type, event.kv.unwrap().key), (1, "session".into()));
    let next = timeout(TIMEOUT, waiting).await.unwrap().unwrap().unwrap().into_inner().key;
    assert_ne!(next, held, "the lock of an ended lease is free");
    locks[1].unlock(UnlockRequest { key: next }).await.unwrap();
    let left = keys.range(RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }).await;
    assert_eq!(left.unwrap().into_inner().count, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_range_is_read_in_pieces_and_pages() {
    let cluster = Cluster::with_etcd(1);
    let names = Vec::from_iter((0..10_100).map(|number| format!("k{number:05}")));
    let mut client = KvClient::new(connect(&cluster, 0));
    for names in names.chunks(100) {
        let success = names.iter().map(|name| RequestOp { request: Some(Request::RequestPut(put(name, "v"))) });
        client.txn(TxnRequest { success: success.collect(), ..Default::default() }).await.unwrap();
    }
    let found = client.range(RangeRequest { range_end: "l".into(), ..read("k") }).await.unwrap().into_inner();
    assert!(found.kvs.iter().map(|key| &key.key).eq(&names));
    let (_, json) = http(&cluster, 0, "POST /v3/kv/range", r#"{"key": "aw==", "range_end": "bA=="}"#).await;
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap()["kvs"].as_array().unwrap().len(), names.len());
    assert!(cluster.run("keys get k --prefix").lines().eq(names.iter().map(|name| format!("{name} = v"))));
}

/// Makes a request of HTTP/1.0, so that the reply has no chunks. Returns the status line and the body.
pub(super) async fn http(cluster: &Cluster, node: usize, request: &str, body: &str) -> (String, String) {
    let mut stream = TcpStream::connect(address(cluster, node)).await.unwrap();
    let length = body.len();
    let text = format!("{request} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut reply = String::new();
    timeout(TIMEOUT, stream.read_to_string(&mut reply)).await.unwrap().unwrap();
    let (head, body) = reply.split_once("\r\n\r\n").unwrap();
    (head.lines().next().unwrap().to_owned(), body.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_gateway_speaks_json() {
    let cluster = Cluster::with_etcd(3);
    let json = async |node, request: &str, body: Value| {
        let (status, reply) = http(&cluster, node, request, &body.to_string()).await;
        (status, serde_json::from_str::<Value>(&reply).unwrap_or_else(|e| panic!("{e}: {reply}")))
    };
    let (status, version) = json(0, "GET /version", json!({})).await;
    assert!(status.ends_with("200 OK") && version["etcdserver"].as_str().unwrap().starts_with("3.5."), "{version}");
    json(1, "POST /v3/kv/put", json!({ "key": "YQ==", "value": "Yg==" })).await;
    let (_, found) = json(2, "POST /v3/kv/range", json!({ "key": "YQ==" })).await;
    let wanted = json!({ "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1", "value": "Yg==" });
    assert_eq!((&found["kvs"][0], &found["count"]), (&wanted, &json!("1")));
    let txn = json!({
        "compare": [{ "key": "YQ==", "target": "MOD", "result": "EQUAL", "mod_revision": 2 }],
        "success": [{ "request_delete_range": { "key": "YQ==" } }],
    });
    let (_, done) = json(0, "POST /v3/kv/txn", txn).await;
    assert_eq!((&done["succeeded"], &done["header"]["revision"]), (&json!(true), &json!("3")));
    let (status, error) = json(0, "POST /v3/lease/revoke", json!({ "ID": "7" })).await;
    assert!(status.contains("404"), "{status}");
    let text = "etcdserver: requested lease not found";
    assert_eq!(error, json!({ "error": text, "message": text, "code": 5 }));
    assert!(
        http(&cluster, 0, "POST /v3/lease/keepalive", &"{}".repeat(10_001)).await.1.contains("at most 10000 messages")
    );
    let (_, kept) = json(0, "POST /v3/lease/keepalive", json!({ "ID": "7" })).await;
    assert_eq!(kept["result"]["ID"], "7", "{kept}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_enforces_the_roles_of_a_token() {
    let cluster = Cluster::with_etcd(3);
    for (call, body) in [
        ("user/add", json!({ "name": "root", "password": "r" })),
        ("user/grant", json!({ "user": "root", "role": "root" })),
        ("user/add", json!({ "name": "ann", "password": "hunter2" })),
        ("role/add", json!({ "name": "app" })),
        ("role/grant", json!({ "name": "app", "perm": { "permType": "READWRITE", "key": "YQ==" } })),
        ("user/grant", json!({ "user": "ann", "role": "app" })),
        ("enable", json!({})),
    ] {
        let (status, reply) = http(&cluster, 0, &format!("POST /v3/auth/{call}"), &body.to_string()).await;
        assert!(status.ends_with("200 OK"), "{call}: {reply}");
    }
    let log_in = async |name: &str, password: &str| {
        let request = AuthPasswordRequest { name: name.into(), password: password.into() };
        AuthClient::new(connect(&cluster, 1)).authenticate(request).await.map(|reply| reply.into_inner().token)
    };
    assert_eq!(log_in("ann", "wrong").await.unwrap_err().code(), Code::InvalidArgument);
    let (root, ann) = (log_in("root", "r").await.unwrap(), log_in("ann", "hunter2").await.unwrap());
    for node in 0..3 {
        let mut keys = KvClient::new(connect(&cluster, node));
        keys.put(with_token(&ann, put("a", "1"))).await.unwrap();
        assert_eq!(keys.range(with_token(&ann, read("b"))).await.unwrap_err().code(), Code::PermissionDenied);
        assert_eq!(keys.range(with_token("guess", read("a"))).await.unwrap_err().code(), Code::Unauthenticated);
        assert_eq!(keys.range(read("a")).await.unwrap_err().message(), "etcdserver: user name is empty");
    }

    let library = Keys::new(&Credentials::None, [cluster.file.nodes[0].api.to_string()]).unwrap();
    library.clone().with_user("ann", "hunter2").put("a", "2").await.unwrap();
    let refused = library.with_user("ann", "wrong").put("a", "3").await;
    assert!(matches!(refused, Err(ClientError::Refused { .. })), "{refused:?}");

    let create = RequestUnion::CreateRequest(WatchCreateRequest { key: "a".into(), ..Default::default() });
    let requests = with_token(&ann, tokio_stream::iter([WatchRequest { request_union: Some(create) }]));
    let mut watch = WatchClient::new(connect(&cluster, 2)).watch(requests).await.unwrap().into_inner();
    assert!(!watch.message().await.unwrap().unwrap().canceled);
    let role = with_token(&root, AuthRoleRequest { role: "app".into() });
    AuthClient::new(connect(&cluster, 0)).role_delete(role).await.unwrap();
    KvClient::new(connect(&cluster, 0)).put(with_token(&root, put("a", "secret"))).await.unwrap();
    let last = watch.message().await.unwrap().unwrap();
    assert!(last.canceled && last.events.is_empty(), "a watch ends with its permission: {last:?}");

    assert!(cluster.call(&["keys", "get", "a"]).err.contains("set ETCDCTL_USER"));
    assert!(!cluster.until("audit", "RoleDelete(app) as root").await.contains("hunter2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn authentication_in_group_1_closes_the_keys_of_other_groups() {
    let cluster = Cluster::with_options("--nodes 1 --groups 2");
    cluster.run("keys put a 1 --group 2");
    let node = channel(&cluster.file.nodes[0].api.to_string()).unwrap();
    let (mut auth, name, password) = (AuthClient::new(node.clone()), "root".to_owned(), "r".to_owned());
    auth.user_add(AuthUserAddRequest { name: name.clone(), password: password.clone(), options: None }).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() }).await.unwrap();
    auth.auth_enable(AuthRequest {}).await.unwrap();
    let root = auth.authenticate(AuthPasswordRequest { name, password }).await.unwrap().into_inner().token;
    for (token, wanted) in [("", Err(Code::InvalidArgument)), (&root, Ok(1))] {
        let mut request = with_token(token, read("a"));
        request.metadata_mut().insert(raftdeck_shared::groups::GROUP_HEADER, 2.into());
        let found = KvClient::new(node.clone()).range(request).await;
        assert_eq!(found.map(|found| found.get_ref().count).map_err(|status| status.code()), wanted);
    }
}

fn with_token<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}

pub(super) fn etcdctl(cluster: &Cluster, arguments: &[&str]) -> CallOutput {
    let endpoints: Vec<String> = (0..cluster.file.nodes.len()).map(|node| address(cluster, node)).collect();
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(["--endpoints", &endpoints.join(",")]).args(arguments).stdin(Stdio::null());
    CallOutput::of(&command.output().unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn etcdctl_works() {
    if raftdeck_test_support::report::lacks(&["etcdctl"]) {
        return;
    }
    let cluster = Cluster::with_etcd(3);
    let say = |arguments: &[&str]| {
        let output = etcdctl(&cluster, arguments);
        assert_eq!(output.code, 0, "{arguments:?}: {output:?}");
        output.out
    };
    assert_eq!(say(&["put", "greeting", "hello"]), "OK\n");
    assert_eq!(say(&["get", "--prefix", "greet"]), "greeting\nhello\n");
    assert_eq!(say(&["lock", "l", "echo", "held"]), "held\n");
    let snapshot = cluster.path("keys.db").display().to_string();
    let saved =
        Command::new("etcdctl").args(["--endpoints", &address(&cluster, 0), "snapshot", "save", &snapshot]).output();
    assert!(saved.as_ref().unwrap().status.success(), "{saved:?}");
    say(&["snapshot", "restore", &snapshot, "--data-dir", &cluster.path("restored").display().to_string()]);
    assert_eq!(say(&["del", "greeting"]), "1\n");
    assert_eq!(say(&["member", "list"]).lines().count(), 3);
    assert!(say(&["endpoint", "status", "--write-out", "json"]).contains("\"version\":\"3.5."));
    assert_eq!(etcdctl(&cluster, &["endpoint", "health"]).code, 0);
    let leader = cluster.wait_for_leader().await;
    kill_9([leader.pid]);
    wait_for("another leader", TIMEOUT, async || {
        wanted(etcdctl(&cluster, &["put", "again", "x"]), |output| output.code == 0)
    })
    .await;
    let keys = DeleteRangeRequest { key: "again".into(), ..Default::default() };
    let survivor = usize::from(cluster.file.nodes[0].id.0 == leader.node);
    assert_eq!(KvClient::new(connect(&cluster, survivor)).delete_range(keys).await.unwrap().into_inner().deleted, 1);
}

#[tokio::test]
async fn an_observer_of_an_election_gets_every_value() {
    let cluster = Cluster::with_etcd(1);
    let mut kv = KvClient::new(connect(&cluster, 0));
    kv.put(put("boss/1", "")).await.unwrap();
    let observed = ElectionClient::new(connect(&cluster, 0)).observe(LeaderRequest { name: "boss".into() }).await;
    let mut leaders = observed.unwrap().into_inner();
    let mut next_version =
        async || timeout(TIMEOUT, leaders.message()).await.unwrap().unwrap().unwrap().kv.unwrap().version;
    assert_eq!(next_version().await, 1);
    // Concurrent puts share a log entry, so no read can come between them.
    let proclaim = async |_| kv.clone().put(put("boss/1", "")).await.unwrap();
    futures_util::future::join_all((2..20).map(proclaim)).await;
    for version in 2..20 {
        assert_eq!(next_version().await, version);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_member_list_marks_a_learner_until_it_votes() {
    use raftdeck_shared::etcd::etcdserverpb::{MemberListRequest, cluster_client::ClusterClient};

    let cluster = Cluster::with_etcd(1);
    for (line, is_learner) in [("add n2 --learner", true), ("add n2", false)] {
        cluster.run(line);
        let listed = ClusterClient::new(connect(&cluster, 0)).member_list(MemberListRequest::default()).await.unwrap();
        assert_eq!(
            Vec::from_iter(listed.get_ref().members.iter().map(|member| member.is_learner)),
            [false, is_learner]
        );
    }
}
