//! Plants marked secrets everywhere, and searches for them in every reply to a reader and in files that people share.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path};

use bytes::Bytes;
use prost::Message;
use raftdeck_shared::{
    client::Channel,
    etcd::etcdserverpb::{self as pb, auth_client::AuthClient},
    groups::GROUP_HEADER,
    wire,
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{block_for, wanted},
};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
};

use super::{
    TIMEOUT,
    terminal::{Terminal, console},
    users::{add_user, call, connect},
};

const PASSWORD: &str = "marked-password";
const KEY: &str = "marked-key";
const VALUE: &str = "marked-value";
const PAYLOAD: &str = "marked-payload";
const QUEUE: &str = "marked-queue";

/// Leaves messages encoded, so that no field escapes the search.
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Bytes;
    type Encoder = Raw;
    type Decoder = Raw;

    fn encoder(&mut self) -> Raw {
        Raw
    }

    fn decoder(&mut self) -> Raw {
        Raw
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        bytes::BufMut::put_slice(buffer, &message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        use bytes::Buf as _;
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Returns the request that asks for the most data from a call. For most calls, that is the empty request.
fn widest_request(path: &str, job: u64) -> Vec<u8> {
    let all = Bytes::from_static(b"\0");
    match path.rsplit_once('.').unwrap().1 {
        "Admin/LogRange" => wire::LogRangeRequest { from: 1, limit: 1000, with_payload: true }.encode_to_vec(),
        "Admin/Observe" => wire::ObserveRequest { from_seq: Some(1), ..Default::default() }.encode_to_vec(),
        "Admin/SearchAudit" => {
            wire::SearchAuditRequest { limit: 1000, with_applications: true, ..Default::default() }.encode_to_vec()
        }
        "Jobs/Get" => wire::GetRequest { id: job, ..Default::default() }.encode_to_vec(),
        "Jobs/List" => wire::ListRequest { query: "payload:marked".into(), ..Default::default() }.encode_to_vec(),
        "KV/Range" => pb::RangeRequest { key: all.clone(), range_end: all, ..Default::default() }.encode_to_vec(),
        "Lease/LeaseTimeToLive" => pb::LeaseTimeToLiveRequest { id: 1, keys: true }.encode_to_vec(),
        "Election/Observe" | "Election/Leader" => KEY.to_owned().encode_to_vec(),
        "Watch/Watch" => {
            let create = raftdeck_shared::client::KeyRange::prefix("").watch(1);
            pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) }
                .encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// Makes every call of the descriptors in both groups. Returns a line for each, with its reply or its error.
async fn all_replies(channel: Channel, job: u64) -> String {
    let mut lines = String::new();
    let mut grpc = Grpc::new(channel);
    for file in prost_types::FileDescriptorSet::decode(&**wire::DESCRIPTORS).unwrap().file {
        for service in &file.service {
            for (method, group) in service.method.iter().flat_map(|method| [(method, 1), (method, 2)]) {
                let path = format!("/{}.{}/{}", file.package(), service.name(), method.name());
                let mut request = Request::new(widest_request(&path, job));
                request.metadata_mut().insert(GROUP_HEADER, group.into());
                let reply = async {
                    grpc.ready().await.unwrap();
                    let mut stream = grpc.server_streaming(request, path.parse().unwrap(), Raw).await?.into_inner();
                    let first = stream.message().await?;
                    // The observations follow a status.
                    let second = if path.ends_with("Admin/Observe") { stream.message().await? } else { None };
                    Ok::<_, Status>([first, second])
                };
                lines += &format!(
                    "{path} in group {group}: {:?}\n",
                    tokio::time::timeout(TIMEOUT, reply).await.expect(&path)
                );
            }
        }
    }
    lines
}

#[track_caller]
fn assert_lacks(text: &str, secrets: &[&str]) {
    for secret in secrets {
        assert_eq!(text.lines().find(|line| line.contains(secret)), None, "it has {secret}");
    }
}

fn read_files(directory: &Path) -> String {
    fs::read_dir(directory).unwrap().map(|file| fs::read_to_string(file.unwrap().path()).unwrap()).collect()
}

/// Records the console while it shows the keys. Returns nothing without tmux.
fn record_keys(cluster: &Cluster) -> String {
    let Some(terminal) = Terminal::open("secrets", (120, 40)) else { return String::new() };
    let directory = tempfile::tempdir().unwrap();
    terminal.run(&format!("cd {}; {}", directory.path().display(), console(cluster, "")));
    terminal.until("a leader", |screen| screen.contains("leads term"));
    terminal.keys(&["R", "9"]);
    let text = block_for("recorded keys", TIMEOUT, || wanted(read_files(directory.path()), |text| text.contains(KEY)));
    let file = fs::read_dir(&directory).unwrap().next().unwrap().unwrap();
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    text
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_reader_and_no_report_gets_a_secret_that_it_may_not_read() {
    let cluster = Cluster::with_options("--tls --nodes 1 --groups 2 --replicas 1");
    let [root, viewer, by_prefix] = [("root", "admin"), ("guest", "viewer"), ("app", "viewer")]
        .map(|(name, role)| add_user(&cluster, name, role, &[]));
    let by_queue = add_user(&cluster, "shop", "viewer", &["shop"]);
    cluster.run("user set app --role viewer --key-prefix app/");
    let mut credentials =
        Vec::from([&root, &viewer, &by_prefix, &by_queue].map(|token| token.split_once('.').unwrap().1));
    cluster.call(&["token", "revoke", "root", credentials[0]]);
    call(&cluster, &format!("{root}0"), "jobs");
    cluster.run(&format!("limit {QUEUE} --waiting 1"));
    let job = cluster.run(&format!("submit bench {PAYLOAD} --queue {QUEUE}")).trim().parse().unwrap();
    cluster.run(&format!("schedule add nightly --cron @yearly echo {PAYLOAD} --queue {QUEUE}"));
    cluster.run(&format!("purge --payload {PAYLOAD}"));
    for group in [1, 2] {
        cluster.run(&format!("keys --group {group} put {KEY}/a {VALUE}"));
        cluster.run(&format!("keys --group {group} delete {KEY}/old --prefix"));
    }
    cluster.run("keys put app/a own-value");
    let recording = record_keys(&cluster);
    cluster.leader_until("the full queue", |status| status.problems.iter().any(|problem| problem.queue == QUEUE)).await;

    // Check that the search works: at this point a viewer may still read all jobs and keys.
    let open = all_replies(connect(&cluster, &viewer), job).await;
    assert_eq!([KEY, VALUE, PAYLOAD, QUEUE].map(|mark| open.contains(mark)), [true; 4]);
    let of_prefix = all_replies(connect(&cluster, &by_prefix), job).await;
    assert!(of_prefix.contains("app/a"), "the log names the keys of its reader");
    assert_lacks(&of_prefix, &[KEY, VALUE]);
    let of_queue = all_replies(connect(&cluster, &by_queue), job).await;
    assert_lacks(&of_queue, &[KEY, VALUE, PAYLOAD, QUEUE]);

    let mut auth = AuthClient::new(connect(&cluster, &root));
    auth.user_add(pb::AuthUserAddRequest { name: "root".into(), password: PASSWORD.into(), ..Default::default() })
        .await
        .unwrap();
    auth.user_grant_role(pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() }).await.unwrap();
    auth.auth_enable(pb::AuthRequest::default()).await.unwrap();
    let login = |name: &str| pb::AuthPasswordRequest { name: name.into(), password: PASSWORD.into() };
    auth.authenticate(login(PASSWORD)).await.unwrap_err();
    let login_token = auth.authenticate(login("root")).await.unwrap().into_inner().token;
    credentials.extend([PASSWORD, &login_token]);
    let guarded = all_replies(connect(&cluster, &viewer), job).await;
    assert_lacks(&guarded, &[KEY, VALUE]);
    assert_eq!(call(&cluster, &viewer, &format!("audit --match {KEY}")).out, "");
    assert_eq!(call(&cluster, &root, &format!("audit --match {KEY}")).out.lines().count(), 2);

    call(&cluster, &root, &format!("doctor --json --output {}", cluster.path("report").display())).json();
    let report = read_files(&cluster.path("report"));
    let log = fs::read_to_string(cluster.path("n1/node.log")).unwrap();
    assert!(log.contains("wrong password"));
    assert_lacks(&recording, &[VALUE, PAYLOAD]);
    for text in [&report, &log] {
        assert_lacks(text, &[KEY, VALUE, PAYLOAD]);
    }
    for text in [open, of_prefix, of_queue, guarded, recording, report, log] {
        assert_lacks(&text, &credentials);
    }
}
