//! The metrics of real nodes, and the rules and the dashboard that use them.

use std::{
    collections::BTreeSet,
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::Path,
};

use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

/// The status code and the body of an answer.
pub(crate) fn get(address: SocketAddr, path: &str) -> (u16, String) {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: node\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

/// The names of metrics in a text.
pub(crate) fn names(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    words.filter(|word| word.starts_with("raftdeck_") || word.starts_with("process_")).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_metric_of_the_rules_and_the_dashboard_exists() {
    let cluster = Cluster::start(3, "[tls]\ncertificates = \"certs\"\n");
    let addresses: Vec<SocketAddr> = cluster.file.nodes.iter().map(|node| node.metrics.unwrap()).collect();
    assert_eq!(cluster.call(&["submit", "echo", "hi", "--wait"]).code, 0);
    assert_eq!(cluster.call(&["submit", "fail", "--max-attempts", "1", "--wait"]).code, 1);
    let scrape = || addresses.iter().map(|address| get(*address, "/metrics").1).collect::<Vec<_>>();
    cluster.run("limit full --waiting 1");
    cluster.run("submit echo --queue full --delay 1h");
    cluster.until("problems", "queue full").await;
    // The leader measures the connections once a second.
    let has_count = |line: &str| line.contains("round_trip_time_seconds_count{") && !line.ends_with(" 0");
    let measured = async || wanted(scrape(), |all| all.iter().flat_map(|text| text.lines()).any(has_count));
    let all = wait_for("a round trip", TIMEOUT, measured).await.concat();
    let samples: String = all.lines().filter(|line| !line.starts_with('#')).flat_map(|line| [line, "\n"]).collect();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../config/monitoring");
    for file in ["alerts.yaml", "dashboard.json"] {
        let text = fs::read_to_string(directory.join(file)).unwrap();
        let mut missing: Vec<&str> = names(&text).difference(&names(&samples)).copied().collect();
        missing.retain(|name| !name.starts_with("raftdeck_group_")); // These need several groups.
        assert!(!names(&text).is_empty() && missing.is_empty(), "{file}: there is no {missing:?} in\n{all}");
    }
    for line in [
        "raftdeck_jobs{queue=\"default\",state=\"completed\"} 1.0",
        "raftdeck_job_attempts_total{queue=\"default\",handler=\"fail\",outcome=\"failed\"} 1.0",
        "raftdeck_server_voters_reached 3.0",
        "raftdeck_problem_active{cause=\"queue_full\"",
        "raftdeck_capacity_used{resource=\"waiting_jobs\",group=\"\",queue=\"full\",user=\"\"} 1.0",
    ] {
        assert_eq!(samples.matches(line).count(), 1, "only the leader has {line}:\n{samples}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_lives_and_is_not_ready() {
    let cluster = Cluster::start(3, "");
    let statuses = cluster.all_statuses().await;
    let address = cluster.file.nodes[0].metrics.unwrap();
    wait_for("the node to be ready", TIMEOUT, async || wanted(get(address, "/readyz"), |reply| reply.0 == 200)).await;
    kill_9(statuses[1..].iter().map(|status| status.pid));
    wait_for("the node to notice", TIMEOUT, async || wanted(get(address, "/readyz"), |reply| reply.0 == 503)).await;
    assert_eq!((get(address, "/livez").0, get(address, "/other").0), (200, 404));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_is_ready_only_once_all_groups_have_a_leader() {
    let mut cluster = Cluster::of_file(|ports| {
        let (api, peer, metrics) = (ports.api(1), ports.peer(1), ports.metrics(1));
        let node = format!("[[nodes]]\nid = 1\napi = '{api}'\npeer = '{peer}'\nmetrics = '{metrics}'\n");
        format!("cluster_id = 'test'\n[groups]\ncount = 3\nreplicas = 1\n{node}")
    });
    cluster.spawn(0);
    cluster.node_until(1, "the node to answer", |_| true).await;
    let address = cluster.file.nodes[0].metrics.unwrap();
    wait_for("the node to be ready", TIMEOUT, async || wanted(get(address, "/readyz"), |reply| reply.0 == 200)).await;
    let groups = cluster.status(0).await.unwrap().groups;
    assert_eq!(Vec::from_iter(groups.iter().map(|group| group.leader)), [1, 1, 1]);
}
