//! Tests clusters and backups written by past releases, against the answers those releases gave. They were recorded by
//! `../released/record_data.py`.
//!
//! In each stored cluster, one node replays the release's log, and must reach the state that the release has stored on
//! the others. Console recordings are tested with their reader.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Command,
    time::Duration,
};

use raftdeck_shared::{
    client::Client,
    groups::GROUP_HEADER,
    ids::JobId,
    wire::{ListRequest, StatusRequest},
};
use raftdeck_test_support::{
    cluster::{Cluster, timing},
    released::{assert_includes, assert_kept, files},
    wait::{TIMEOUT, wait_for, wanted},
};
use serde_json::Value;

use super::rewind::rewind;

/// A replay of fewer entries would miss most of the operations that `record_data.py` makes.
const REPLAYED_ENTRIES_MIN: u64 = 50;

/// Unpacks a member of an archive into the folder of a cluster. Of a folder, that is its content.
fn unpack(archive: &Path, member: &str, cluster: &Cluster) {
    let mut tar = Command::new("tar");
    tar.arg("-xzf").arg(archive).arg("-C").arg(cluster.path(""));
    if member == "cluster" {
        tar.arg("--strip-components=1");
    }
    assert!(tar.arg(member).status().unwrap().success());
}

/// Starts the cluster of a folder on the ports of this test, with new certificates, and keeps its finished jobs.
fn start(cluster: &mut Cluster) {
    cluster.reload();
    for (id, node) in (1..).zip(&mut cluster.file.nodes) {
        (node.api, node.peer) = (cluster.ports.api(id).into(), cluster.ports.peer(id).into());
        node.metrics = Some(cluster.ports.metrics(id));
    }
    cluster.file.nodes[0].etcd = Some(SocketAddr::from(([127, 0, 0, 1], cluster.ports.etcd())).into());
    cluster.file.nodes[0].http = Some(SocketAddr::from(([127, 0, 0, 1], cluster.ports.http())).into());
    cluster.file.timing = timing();
    cluster.file.jobs.keep_finished_days = 36_500;
    fs::write(cluster.path("cluster.toml"), toml::to_string(&cluster.file).unwrap()).unwrap();
    if cluster.file.tls.is_some() {
        cluster.run("cert all");
    }
    cluster.up();
}

fn opened(archive: &Path) -> Cluster {
    let mut cluster = Cluster::empty();
    unpack(archive, "cluster", &cluster);
    start(&mut cluster);
    cluster
}

/// Like [`opened`], but n3 must first replay its log. The others took snapshots, so n3 has the longest.
async fn replayed(archive: &Path, groups: u32) -> Cluster {
    let mut cluster = Cluster::empty();
    unpack(archive, "cluster", &cluster);
    let entries: u64 = (1..=groups).map(|group| rewind(&cluster.path("n3"), group)).sum();
    assert!(entries >= REPLAYED_ENTRIES_MIN, "{}: only {entries} entries are replayed", archive.display());
    start(&mut cluster);
    for group in 1..=groups {
        let hashes = state_hashes(&cluster, group).await;
        assert_eq!(hashes, [hashes[0]; 3], "{}: the state hashes of group {group}", archive.display());
    }
    cluster
}

/// Waits until all nodes have applied their whole log, up to the same entry, and returns the hashes of their states.
async fn state_hashes(cluster: &Cluster, group: u32) -> Vec<u64> {
    let statuses = wait_for("all nodes at the same entry", TIMEOUT, async || {
        let mut statuses = Vec::new();
        for place in 0..cluster.file.nodes.len() {
            let mut request = tonic::Request::new(StatusRequest::default());
            request.metadata_mut().insert(GROUP_HEADER, group.into());
            statuses.push(cluster.admin(place).status(request).await?.into_inner());
        }
        let positions = Vec::from_iter(statuses.iter().flat_map(|status| [status.applied, status.last]));
        wanted(positions, |positions| positions.iter().all(|index| *index == positions[0]))?;
        Ok(statuses)
    });
    statuses.await.iter().map(|status| status.state_hash).collect()
}

fn restored(archive: &Path, options: &str) -> Cluster {
    let (source, mut cluster) = (Cluster::empty(), Cluster::empty());
    unpack(archive, "backup", &source);
    fs::write(source.path("handlers.toml"), "[handlers.later]\nexternal = true\n").unwrap();
    let (backup, handlers) = (source.path("backup"), source.path("handlers.toml"));
    cluster.run(&format!("restore {} --handlers {} {options}", backup.display(), handlers.display()));
    start(&mut cluster);
    cluster.run("release");
    cluster
}

/// The payload of a job, or the value of a key, as `record_data.py` makes it.
fn backlog_payload(number: usize) -> String {
    format!("{number:04} ").repeat([10, 150, 8000][number % 3])
}

/// Reads each payload and value that the release has kept on disk alone.
async fn assert_backlog_is_whole(cluster: &Cluster) {
    let addresses = cluster.file.nodes.iter().map(|node| node.api.to_string());
    let client = Client::with_credentials(cluster.credentials(), addresses).unwrap();
    let backlog = ListRequest { queue: "backlog".into(), limit: 1000, ..ListRequest::default() };
    let listed = client.list(backlog, TIMEOUT).await.unwrap().jobs;
    assert_eq!(listed.len(), 400);
    for (number, listed) in listed.iter().rev().enumerate() {
        let job = client.get(JobId(listed.id), 0, TIMEOUT).await.unwrap().job.unwrap();
        assert!(job.payload == backlog_payload(number), "the payload of job {}", job.id);
    }
    let found = cluster.call(&["keys", "get", "long/", "--prefix", "--json"]).json();
    let values = found["keys"].as_array().unwrap().iter().map(|key| key["value"].as_str().unwrap());
    assert!(values.eq((0..20).map(backlog_payload)), "{found}");
}

/// Checks that the audit log has each entry that the release has listed. Releases before 0.4.0 have no such list.
fn assert_audit_is_whole(cluster: &Cluster, archive: &Path) {
    let Ok(released) = fs::read_to_string(archive.with_extension("").with_extension("audit")) else { return };
    let entries = |text: &str| Vec::from_iter(text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
    let today = entries(&cluster.run("audit --lines 1000 --json"));
    for entry in entries(&released) {
        let kept = today.iter().find(|kept| kept["id"] == entry["id"]).unwrap_or_else(|| panic!("lost: {entry}"));
        assert_includes(kept, &entry, "audit");
    }
}

/// Checks that a cluster answers as the release did, and goes on with the work.
async fn assert_whole(cluster: &Cluster, archive: &Path) {
    let file = archive.with_extension("").with_extension("json");
    let answers: serde_json::Map<String, Value> = serde_json::from_slice(&fs::read(&file).unwrap()).unwrap();
    let ask = |line: &str| serde_json::from_str::<Value>(&cluster.run(&format!("{line} --json"))).unwrap();
    let is_of_0_2 = archive.parent().unwrap().ends_with("0.2.0");
    for (question, released) in &answers {
        let mut today = ask(question);
        // `restore` skips revisions, so that none is used twice.
        if let Some(revision) = today.get_mut("revision")
            && revision.as_u64().unwrap() > 1_000_000_000
        {
            *revision = released["revision"].clone();
        }
        // Release 0.2.0 left out the dependents in other groups.
        let group = |job: &Value| job.as_u64().map(raftdeck_shared::groups::group_of_job);
        if is_of_0_2 && let Some(Value::Array(dependents)) = today.get_mut("dependents") {
            dependents.retain(|job| group(job) == group(&released["id"]));
        }
        assert_includes(&today, released, &format!("{}: `{question}`", file.display()));
    }
    // Release 0.2.0 kept all payloads in memory.
    if !is_of_0_2 {
        assert_backlog_is_whole(cluster).await;
    }
    let id_of = |payload: &str| answers.values().find(|job| job["payload"] == payload).unwrap()["id"].clone();
    let again = ask("submit later unique --queue reports --unique u");
    assert_eq!(again["id"], id_of("unique"));
    cluster.run("event opened");
    cluster.run("resume paused");
    for payload in ["released", "held"] {
        cluster.until(&format!("job {} --json", id_of(payload)), &format!("\"result\":\"{payload}\"")).await;
    }
    let new = ask("submit echo new --queue mail --wait");
    assert!(!answers.contains_key(&format!("job {}", new["id"])), "an id is used again: {new}");
    // The others would repair a node that cannot read its own files.
    for place in 0..cluster.file.nodes.len() {
        let names = fs::read_dir(cluster.data(place)).unwrap().map(|file| file.unwrap().file_name());
        let set_aside: Vec<_> = names.filter(|name| name.to_string_lossy().contains("damaged")).collect();
        assert!(set_aside.is_empty(), "{set_aside:?}");
        assert!(!cluster.status(place).await.unwrap().damaged);
    }
}

#[tokio::test]
async fn a_stored_cluster_with_one_group_opens_whole() {
    for archive in files("one-group.tar.gz") {
        let cluster = replayed(&archive, 1).await;
        assert_whole(&cluster, &archive).await;
        assert_audit_is_whole(&cluster, &archive);
        let hashes = state_hashes(&cluster, 1).await;
        assert_eq!(hashes, [hashes[0]; 3], "{}: the state hashes after new work", archive.display());
    }
}

#[tokio::test]
async fn a_stored_cluster_with_several_groups_and_users_opens_whole() {
    for archive in files("four-groups.tar.gz") {
        let cluster = replayed(&archive, 4).await;
        assert_whole(&cluster, &archive).await;
        assert_audit_is_whole(&cluster, &archive);
    }
}

#[tokio::test]
async fn keep_finished_counts_for_each_group_of_a_cluster_of_0_2_0_until_its_file_says_otherwise() {
    let mut cluster = Cluster::empty();
    unpack(&files("four-groups.tar.gz")[0], "cluster", &cluster);
    // It has six finished jobs. One has failed, and no group has more than four of the others.
    let set = |cluster: &Cluster, old: &str, new: &str| {
        let text = fs::read_to_string(cluster.path("cluster.toml")).unwrap();
        assert!(text.contains(old), "{text}");
        fs::write(cluster.path("cluster.toml"), text.replace(old, new)).unwrap();
    };
    set(&cluster, "keep_finished = 1000000", "keep_finished = 4");
    start(&mut cluster);
    let finished = || {
        let listed = cluster.call(&["jobs", "--json"]).json();
        listed["jobs"].as_array().unwrap().iter().filter(|job| !job["finished_at_ms"].is_null()).count()
    };
    for _start in 0..2 {
        // There is no event to wait for, so wait for two rounds of deletion and check that nothing was deleted.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(finished(), 6);
        cluster.run("down");
        cluster.up();
    }
    assert!(cluster.run("logs --lines 1000").contains("keep_finished counts for each group"));
    assert!(cluster.path("n1/keep-finished-per-group").exists(), "`recover --set-aside` reads this file");
    cluster.run("down");
    set(&cluster, "keep_finished = 4", "keep_finished = 4\nkeep_finished_per = 'cluster'");
    cluster.up();
    wait_for("the deletion of the oldest job", TIMEOUT, async || wanted(finished(), |count| *count == 5)).await;
}

#[tokio::test]
async fn a_stored_backup_of_one_group_is_restored_whole() {
    for archive in files("one-group.tar.gz") {
        assert_whole(&restored(&archive, "--nodes 1"), &archive).await;
    }
}

#[tokio::test]
async fn a_stored_backup_of_several_groups_is_restored_whole() {
    for archive in files("four-groups.tar.gz") {
        assert_whole(&restored(&archive, "--nodes 3 --tls"), &archive).await;
    }
}

#[test]
fn a_backup_of_0_2_0_with_users_loses_its_tls_only_on_request() {
    let (source, cluster) = (Cluster::empty(), Cluster::empty());
    unpack(&files("four-groups.tar.gz")[0], "backup", &source);
    let backup = source.path("backup").display().to_string();
    let refused = cluster.call(&["restore", &backup]);
    assert!(refused.code == 1 && refused.err.contains("would check no caller: add --tls"), "{refused:?}");
    assert!(cluster.run(&format!("restore {backup} --drop-settings")).contains("TLS: off"));
}

/// Sends a request such as `GET /health`, and returns the reply.
fn http(address: &str, request: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // A body that is no JSON: the route answers at once, and nothing changes.
    write!(stream, "{request} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: 1\r\n\r\n?").unwrap();
    let mut reply = String::new();
    stream.read_to_string(&mut reply).unwrap();
    reply
}

/// Adds the path of each part of a description in OpenAPI: routes, parameters, fields, and their types.
fn add_openapi(path: &str, part: &Value, lines: &mut BTreeSet<String>) {
    match part {
        Value::Object(fields) => {
            for (name, field) in fields {
                // A later release may reword a text, and require less.
                let may_change = ["description", "summary", "required", "info"].contains(&name.as_str());
                if !may_change || path.ends_with(" properties") {
                    add_openapi(&format!("{path} {name}"), field, lines);
                }
            }
        }
        Value::Array(items) => items.iter().for_each(|item| add_openapi(path, item, lines)),
        value => drop(lines.insert(format!("{} = {value}", path.trim_start()))),
    }
}

#[tokio::test]
async fn no_metric_or_http_route_disappears() {
    let mut metrics = BTreeSet::new();
    for name in ["one-group.tar.gz", "four-groups.tar.gz"] {
        let cluster = opened(&files(name)[0]);
        // Metrics without a series are omitted. So create a problem, and run a job on the current leader.
        fs::write(cluster.data(0).join("mark.damaged"), "set aside").unwrap();
        let scrape = async || {
            cluster.run("submit echo counted --wait");
            for node in &cluster.file.nodes {
                let page = http(&node.metrics.unwrap().to_string(), "GET /metrics");
                metrics.extend(page.lines().filter_map(|line| Some(line.strip_prefix("# TYPE ")?.to_owned())));
            }
            let mut missing = vec!["raftdeck_problem_active gauge", "raftdeck_job_run_seconds gauge"];
            missing.retain(|metric| !metrics.contains(*metric));
            wanted(missing, Vec::is_empty)
        };
        wait_for("the metrics of a problem and of a job", TIMEOUT, scrape).await;
        if cluster.file.tls.is_none() {
            let node = &cluster.file.nodes[0];
            let reply = http(&node.http.as_ref().unwrap().to_string(), "GET /openapi.json");
            let mut lines = BTreeSet::new();
            add_openapi("", &serde_json::from_str(reply.split_once("\r\n\r\n").unwrap().1).unwrap(), &mut lines);
            assert_kept("openapi.txt", &lines);
            for file in files("routes.txt") {
                for route in fs::read_to_string(file).unwrap().lines() {
                    let (address, request) = match route.split_once(' ').unwrap() {
                        ("metrics", request) => (node.metrics.unwrap().to_string(), request),
                        (_, request) => (node.etcd.as_ref().unwrap().to_string(), request),
                    };
                    let reply = http(&address, request);
                    let status = if request.starts_with("GET") { "HTTP/1.1 200" } else { "HTTP/1.1 400" };
                    // gRPC answers for paths that have no route.
                    assert!(reply.starts_with(status) && !reply.contains("application/grpc"), "{route}: {reply}");
                }
            }
        }
    }
    assert_kept("metrics.txt", &metrics);
}
