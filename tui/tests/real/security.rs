//! Clusters with TLS: accepted and refused callers, and certificates that change while the nodes run.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use prost::Message as _;
use prost_types::FileDescriptorSet;
use raftdeck_admin::launch::certificates::{CertificateAuthority, OWN_CLIENT};
use raftdeck_shared::{
    certificate::{AUTHORITIES, Certificate, Files},
    client::{Channel, Client, Credentials, never_sent},
    identity::Role,
    wire::{
        self, NewJob, StatusRequest, admin_client::AdminClient, peer_client::PeerClient, peer_frame::Frame,
        raft_message::Body,
    },
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};
use tonic::{Code, Request, client::Grpc, codegen::http::uri::PathAndQuery};
use tonic_prost::ProstCodec;

use super::users::add_user;

const TIMEOUT: Duration = Duration::from_secs(30);
const HOUR: Duration = Duration::from_secs(3600);

fn log(cluster: &Cluster, node: &str) -> String {
    fs::read_to_string(cluster.path(node).join("node.log")).unwrap()
}

/// The credentials of a client with a role.
fn client(cluster: &Cluster, role: Role) -> Credentials {
    let directory = cluster.path("certs");
    let ca = CertificateAuthority::open(&directory).unwrap();
    ca.sign_client(&cluster.file.cluster_id, role.as_str(), role, HOUR).unwrap();
    Credentials::load(&Files::of_client(&directory, role.as_str()))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_find_the_certificate_of_their_cluster() {
    let cluster = Cluster::with_tls(3);
    for command in [&["submit", "echo", "hi", "--wait"][..], &["add", "n4"], &["restart", "n1"], &["queues"], &["heal"]]
    {
        let output = cluster.call(command);
        assert_eq!(output.code, 0, "{command:?}: {output:?}");
    }
    let backup = cluster.path("jobs.backup");
    assert_eq!(cluster.call(&["backup", backup.to_str().unwrap()]).code, 0);
    for entry in fs::read_dir(cluster.path("certs")).unwrap() {
        let path = entry.unwrap().path();
        let mode = path.metadata().unwrap().permissions().mode() & 0o777;
        assert!(path.extension().is_none_or(|kind| kind != "key") || mode == 0o600, "{}: {mode:o}", path.display());
    }
    // Connect by address, with a personal certificate.
    let made = cluster.call(&["cert", "client", "alice", "--role", "submitter", "--json"]).json();
    assert_eq!(made["files"][0], "client.alice.crt");
    let (api, certificate) = (cluster.file.nodes[0].api.to_string(), cluster.path("certs/client.alice.crt"));
    let alice = |command: &[&str]| {
        let from = ["--connect", &api, "--cert", certificate.to_str().unwrap()];
        Cluster::call_elsewhere(&[command, &from].concat())
    };
    assert_eq!(alice(&["status"]).code, 0);
    let audit = cluster.call(&["audit"]);
    assert!(audit.out.contains("admin (127.0.0.1:") && audit.out.contains(" asked "), "{audit:?}");
    let refused = alice(&["pause", "mail"]);
    let line = "error: alice (submitter) may not call PauseQueue: that needs one of the roles operator, admin\n";
    assert_eq!((refused.code, refused.err.as_str()), (1, line));
    let refused = Cluster::call_elsewhere(&["status", "--connect", &api]);
    assert!(refused.code == 1 && refused.err.contains("needs a certificate (--cert)"), "{refused:?}");
}

/// Each call of each service, with each role and without a certificate, does what the table in `docs/reference/roles.md` says.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_call_is_open_to_the_roles_that_the_table_names() {
    let cluster = Cluster::with_tls(1);
    let table = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/roles.md")).unwrap();
    let api = cluster.file.nodes[0].api.to_string();
    let clients = Role::ALL.map(|role| (role, client(&cluster, role).channel(&api).unwrap()));
    // The table is about users who may use all keys.
    for role in ["submitter", "worker"] {
        assert_eq!(cluster.call(&["user", "set", role, "--role", role, "--key-prefix", "", "--yes"]).code, 0);
    }
    let authorities = cluster.path("certs").join(AUTHORITIES);
    let anonymous = Credentials::anonymous(&authorities).unwrap().channel(&api).unwrap();
    let token = add_user(&cluster, "limited", "admin", &["mail"]);
    let limited = Credentials::with_token(&authorities, &token).unwrap().channel(&api).unwrap();
    // This user may only access keys under its queue's prefix.
    cluster.run("keys put other v");
    for (line, code) in [
        ("keys put celery/queues/mail/k v", 0),
        ("keys put other w", 1),
        ("keys get other", 1),
        ("keys delete other", 1),
    ] {
        assert_eq!(super::users::call(&cluster, &token, line).code, code, "{line}");
    }
    let mut calls = 0;
    for file in FileDescriptorSet::decode(&**wire::DESCRIPTORS).unwrap().file {
        for service in &file.service {
            for method in &service.method {
                let (service, method) = (service.name(), method.name());
                if service == "Peer" {
                    continue; // On another port.
                }
                if ["Forward", "ForwardCalls", "ReadTail"].contains(&method) {
                    for (role, channel) in &clients {
                        let code = call(channel, &format!("/raftdeck.v1.{service}/{method}")).await;
                        assert_eq!(code, Code::PermissionDenied, "only nodes may call {method}, not a {role}");
                    }
                    continue;
                }
                let row =
                    table.lines().find(|line| line.starts_with(&format!("| {service}.{method} |"))).expect(method);
                let cells: Vec<&str> = row.split('|').skip(2).map(str::trim).collect();
                let path = format!("/{}.{service}/{method}", file.package());
                assert_eq!(call(&anonymous, &path).await, Code::Unauthenticated, "{path}");
                if cells[Role::ALL.len()..].iter().all(|cell| cell.is_empty()) {
                    assert_eq!(call(&limited, &path).await, Code::PermissionDenied, "{path}");
                }
                // Some calls take until their time limit, so the roles call together.
                let checks = clients.iter().zip(&cells);
                let checks =
                    checks.map(|((role, channel), cell)| assert_access(channel, &path, *role, !cell.is_empty()));
                calls += futures_util::future::join_all(checks).await.len();
            }
        }
    }
    assert!(calls >= 5 * 25, "{calls}");
    assert_eq!(call(&anonymous, "/grpc.health.v1.Health/Check").await, Code::Ok);
}

/// Makes a call with an empty request, which no node executes, and waits for the first reply.
async fn call(channel: &Channel, path: &str) -> Code {
    call_within(channel, path, TIMEOUT).await.expect("a reply")
}

/// A refusal must arrive, however long that takes. An allowed call may stay silent, as a stream without events does.
async fn assert_access(channel: &Channel, path: &str, role: Role, is_allowed: bool) {
    if is_allowed {
        let code = call_within(channel, path, Duration::from_secs(2)).await;
        assert_ne!(code, Some(Code::PermissionDenied), "{role}: {path}");
    } else {
        assert_eq!(call(channel, path).await, Code::PermissionDenied, "{role}: {path}");
    }
}

async fn call_within(channel: &Channel, path: &str, timeout: Duration) -> Option<Code> {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let path = PathAndQuery::try_from(path).unwrap();
    let mut request = Request::new(());
    request.set_timeout(timeout);
    let reply = grpc.server_streaming(request, path, ProstCodec::<(), ()>::default());
    let message = async { reply.await?.into_inner().message().await };
    let first = tokio::time::timeout(timeout, message).await.ok()?;
    Some(first.map_or_else(|status| status.code(), |_| Code::Ok))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_certificate_is_critical_for_a_client_that_cannot_ask_its_node() {
    let cluster = Cluster::with_tls(3);
    let ca = CertificateAuthority::open(&cluster.path("certs")).unwrap();
    // A node loads only a valid certificate, and a busy machine may need longer for that than the certificate lasts.
    for seconds in [5, 30] {
        ca.sign_node(&cluster.file, &cluster.file.nodes[0], &[], Duration::from_secs(seconds)).unwrap();
        if cluster.call(&["reload"]).code == 0 {
            break;
        }
    }
    wait_for("the end of the certificate", 2 * TIMEOUT, async || {
        let output = cluster.call(&["problems"]).out;
        let is_expiry = |line: &str| line.contains("critical") && line.contains("certificate has expired");
        wanted(output, |output| output.lines().any(is_expiry))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_with_wrong_certificates_change_nothing_and_are_named_in_the_log() {
    let cluster = Cluster::with_tls(3);
    let (api, peer) = (cluster.file.nodes[0].api.to_string(), cluster.file.nodes[0].peer.to_string());
    let (certs, id) = (cluster.path("certs"), cluster.file.cluster_id.as_str());
    let status = async |credentials: &Credentials, address: &str| {
        let mut admin = AdminClient::new(credentials.channel(address).unwrap());
        admin.status(StatusRequest::default()).await.map(drop)
    };
    // A certificate that expires. While it is valid, the cluster records it in its log.
    let ca = CertificateAuthority::open(&certs).unwrap();
    ca.sign_client(id, "late", Role::Admin, Duration::from_secs(5)).unwrap();
    let late = Credentials::load(&Files::of_client(&certs, "late"));
    wait_for("the end of a certificate", TIMEOUT, async || {
        let error = status(&late, &api).await.err().ok_or("it is accepted")?;
        wanted(log(&cluster, "n1"), |log| log.contains("certificate expired")).map(|_| error)
    })
    .await;
    let before = cluster.wait_until_equal().await;
    status(&late, &api).await.unwrap_err();
    // Garbage, an old version of TLS, and none.
    for address in [&api, &peer] {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(&[b'x'; 4096]).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await; // The node closes the connection, cleanly or not.
        let (mut stream, mut answer) = (TcpStream::connect(address).await.unwrap(), Vec::new());
        stream.write_all(&hello_of_tls_1_2()).await.unwrap();
        let _ = stream.read_to_end(&mut answer).await;
        assert_eq!(answer, [0x15, 3, 3, 0, 2, 2, 70], "an alert: protocol_version");
        status(&Credentials::None, address).await.unwrap_err();
    }
    // An authority that the nodes do not trust; the client trusts theirs, too.
    let other = tempfile::tempdir().unwrap();
    let untrusted = CertificateAuthority::create(other.path(), HOUR).unwrap();
    untrusted.sign_client(id, "eve", Role::Admin, HOUR).unwrap();
    let trusted =
        [other.path(), &certs].map(|directory: &Path| fs::read_to_string(directory.join(AUTHORITIES)).unwrap());
    fs::write(other.path().join(AUTHORITIES), trusted.concat()).unwrap();
    for address in [&api, &peer] {
        status(&Credentials::load(&Files::of_client(other.path(), "eve")), address).await.unwrap_err();
    }
    // A client among the nodes, a node in the name of another one, and a node of another cluster.
    let admin = Credentials::load(&Files::of_client(&certs, OWN_CLIENT));
    status(&admin, &peer).await.unwrap_err();
    let n2 = Credentials::load(&Files::of_node(&certs, "n2"));
    let hello = wire::Hello { cluster_id: id.into(), from: 3, to: 1, protocol: 1, ..Default::default() };
    let hello = wire::PeerFrame { frame: Some(Frame::Hello(hello)) };
    let refused = PeerClient::new(n2.channel(&peer).unwrap()).exchange(tokio_stream::iter([hello])).await.unwrap_err();
    assert_eq!(refused.message(), "n2 says that it is n3");
    ca.sign_client("elsewhere", "bob", Role::Admin, HOUR).unwrap();
    let error = status(&Credentials::load(&Files::of_client(&certs, "bob")), &api).await.unwrap_err();
    assert!(never_sent(&error), "a client talks to nodes of its cluster only: {error:?}");

    let log = log(&cluster, "n1");
    for why in [
        "it does not speak TLS",
        "peer is incompatible",
        "BadSignature",
        "certificate expired",
        "admin (admin) is not a node",
        "n2 says that it is n3",
    ] {
        let line = log.lines().find(|line| line.contains(why)).unwrap_or_else(|| panic!("{why}: {log}"));
        assert!(line.contains("refused") && line.contains("127.0.0.1:"), "{line}");
    }
    let key = |status: &wire::NodeStatus| (status.term, status.last, status.boot_id.clone(), status.voters.clone());
    let after = cluster.wait_until_equal().await;
    assert_eq!(before.iter().map(key).collect::<Vec<_>>(), after.iter().map(key).collect::<Vec<_>>());
}

/// The first message of a client that knows TLS 1.2 and no later version.
fn hello_of_tls_1_2() -> Vec<u8> {
    let with_length = |bytes: &[u8]| [&u16::try_from(bytes.len()).unwrap().to_be_bytes()[..], bytes].concat();
    let extension = |kind: u8, values: &[u8]| [&[0, kind][..], &with_length(&with_length(values))].concat();
    // Groups and signatures.
    let extensions = with_length(&[extension(10, &[0, 0x1d]), extension(13, &[4, 3])].concat());
    let random = [7; 32];
    let hello = [&[3, 3][..], &random, &[0], &with_length(&[0xc0, 0x2b]), &[1, 0], &extensions].concat();
    let message = [&[1, 0][..], &with_length(&hello)].concat();
    [&[0x16, 3, 1][..], &with_length(&message)].concat()
}

/// A node is trusted, but its key is not enough to stop the cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_messages_in_the_name_of_a_node_change_nothing() {
    let cluster = Cluster::with_tls(3);
    assert_eq!(cluster.call(&["submit", "echo", "kept", "--wait"]).code, 0);
    let before = cluster.wait_until_equal().await;
    let from = before.iter().find(|status| status.role() == wire::Role::Follower).unwrap();
    let key = Credentials::load(&Files::of_node(&cluster.path("certs"), &from.name));
    for to in before.iter().filter(|to| to.node != from.node) {
        let message = |term, body| wire::RaftMessage {
            group: to.group,
            from: from.node,
            to: to.node,
            term,
            message_id: 1,
            body: Some(body),
            ..Default::default()
        };
        let vote = wire::VoteRequest { last_index: u64::MAX, last_term: to.term, ..Default::default() };
        let kind = wire::EntryKind::Noop.into();
        let entry = wire::LogEntry { index: 1, term: to.term + 1, kind, ..Default::default() };
        let append = wire::AppendRequest { entries: vec![entry], commit: to.commit, ..Default::default() };
        let messages = vec![
            message(u64::MAX, Body::VoteRequest(vote)),
            message(to.term, Body::AppendRequest(wire::AppendRequest { entries: vec![], ..append.clone() })),
            message(to.term + 1, Body::AppendRequest(append)),
        ];
        let hello = wire::Hello {
            cluster_id: to.cluster_id.clone(),
            from: from.node,
            to: to.node,
            storage_id: from.storage_id.clone(),
            protocol: 1,
            groups: 1,
            log_format: 9,
            ..Default::default()
        };
        let batch = wire::MessageBatch { messages, clock_ms: to.at_ms, ..Default::default() };
        let frames = [Frame::Hello(hello), Frame::Batch(batch)].map(|frame| wire::PeerFrame { frame: Some(frame) });
        let peer = cluster.file.node(&to.name).unwrap().peer.to_string();
        let answers = PeerClient::new(key.channel(&peer).unwrap()).exchange(tokio_stream::iter(frames)).await;
        let mut answers = answers.unwrap().into_inner();
        while answers.message().await.unwrap().is_some() {}
        let line = format!("{} ignores a message of {}: ", to.name, from.name);
        wait_for("a line in the log", TIMEOUT, async || wanted(log(&cluster, &to.name), |log| log.contains(&line)))
            .await;
    }
    let key = |status: &wire::NodeStatus| (status.term, status.last, status.state_hash, status.boot_id.clone());
    let after = cluster.wait_until_equal().await;
    assert_eq!(before.iter().map(key).collect::<Vec<_>>(), after.iter().map(key).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ca_is_replaced_while_jobs_are_submitted() {
    let cluster = Cluster::with_tls(3);
    let stop = Arc::new(AtomicBool::new(false));
    let credentials = cluster.credentials();
    let client = Client::with_credentials(credentials.clone(), cluster.file.nodes.iter().map(|n| n.api.to_string()));
    let submitting = tokio::spawn({
        let (client, stop) = (client.unwrap(), Arc::clone(&stop));
        async move {
            while !stop.load(Ordering::Relaxed) {
                let job = NewJob { handler: "echo".into(), ..Default::default() };
                client.submit(job, TIMEOUT).await.unwrap();
            }
        }
    });
    let mut lengths = [0; 3];
    let mut changed = async |command: &[&str], line: &str| {
        assert_eq!(cluster.call(command).code, 0, "{command:?}");
        for (name, length) in ["n1", "n2", "n3"].into_iter().zip(&mut lengths) {
            let said = async || {
                let news = log(&cluster, name).split_off(*length);
                news.find(line).ok_or_else(|| news.into())
            };
            let at = wait_for("the certificates to be read", TIMEOUT, said).await;
            *length += at + line.len();
        }
    };
    let in_use = "new certificates are in use";
    changed(&["cert", "ca", "--replace"], in_use).await;
    changed(&["cert", "node"], in_use).await;
    changed(&["cert", "client", OWN_CLIENT, "--role", "admin"], "").await;
    credentials.replace(&Certificate::load(&Files::of_client(&cluster.path("certs"), OWN_CLIENT)).unwrap());
    changed(&["cert", "ca", "--forget-old"], in_use).await;
    for node in ["n1", "n2", "n3"] {
        fs::write(cluster.path(&format!("certs/node.{node}.crt")), "broken").unwrap();
    }
    changed(&["queues"], "the old ones stay").await;
    assert_eq!(cluster.call(&["submit", "echo", "x", "--wait"]).code, 0);
    stop.store(true, Ordering::Relaxed);
    submitting.await.unwrap();
}
