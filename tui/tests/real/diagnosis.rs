//! The log of a node, `status` and `doctor` say why a cluster does not form.

use std::fs;

use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use serde_json::Value;

use super::WITHIN;

const TLS: &str = "[tls]\ncertificates = 'certs'\n";

/// Starts n1 of two nodes. n2 gets a file of its own, with `head` instead of the first lines, or does not start.
fn with_other(own_head: &str, head: Option<&str>) -> Cluster {
    let mut nodes = String::new();
    let mut cluster = Cluster::of_file(|ports| {
        nodes.extend(
            [1, 2].map(|id| format!("[[nodes]]\nid = {id}\napi = '{}'\npeer = '{}'\n", ports.api(id), ports.peer(id))),
        );
        format!("cluster_id = 'test'\n{own_head}{nodes}")
    });
    cluster.run("cert all");
    cluster.spawn(0);
    if let Some(head) = head {
        let file = cluster.path("other/cluster.toml");
        fs::create_dir(cluster.path("other")).unwrap();
        fs::write(&file, format!("{head}{nodes}")).unwrap();
        assert_eq!(Cluster::call_elsewhere(&["--cluster", file.to_str().unwrap(), "cert", "all"]).code, 0);
        let mut command = std::process::Command::new(raftdeck_test_support::cluster::node_program());
        cluster.spawn_as(1, command.args(["--node", "n2", "--cluster"]).arg(file).arg("--data").arg(cluster.data(1)));
    }
    cluster
}

/// Waits until n1 has seen a problem of n2, and has logged it. Returns all problems.
async fn seen_by_n1(cluster: &Cluster, cause: &str) -> Vec<Value> {
    let problems = async || {
        let status: Value = serde_json::from_str(&cluster.call(&["status", "--json"]).out)?;
        let is_it = |problem: &Value| {
            (&problem["node"], &problem["cause"]) == (&"n2".into(), &cause.into())
                && problem["seen_from"].as_array().unwrap().contains(&"n1".into())
        };
        wanted(status["problems"].as_array().cloned().unwrap_or_default(), |all| all.iter().any(is_it))
    };
    let problems = wait_for(cause, WITHIN, problems).await;
    assert!(cluster.log_of(0).contains("WARN n2 is unreachable for"), "{}", cluster.log_of(0));
    problems
}

#[tokio::test]
async fn a_first_election_that_waits_for_a_node_with_a_closed_port() {
    let cluster = with_other("", None);
    let problems = seen_by_n1(&cluster, "closed_port").await;
    assert_eq!(
        (problems.len(), &problems[1]["cause"], &problems[1]["node"]),
        (2, &"awaits_founder".into(), &"n2".into())
    );
    let node = &cluster.file.nodes[0];
    assert!(cluster.log_of(0).contains(&format!("it listens on api {}, peer {}", node.api, node.peer)));
    let doctor = cluster.run(&format!("doctor --output {}", cluster.path("report").display()));
    for text in [cluster.call(&["status"]).out, doctor] {
        assert!(text.contains("connection refused (seen from n1, here)\n  start the node;"), "{text}");
        assert!(text.contains("n2: the first election waits for all first members\n  start it;"), "{text}");
    }
}

#[tokio::test]
async fn a_node_of_another_cluster() {
    let cluster = with_other("", Some("cluster_id = 'other'\n"));
    seen_by_n1(&cluster, "other_cluster").await;
    let status: Value = serde_json::from_str(&cluster.call(&["status", "--json"]).out).unwrap();
    assert_eq!(status["nodes"][1]["up"], false);
}

#[tokio::test]
async fn a_certificate_of_another_authority() {
    let problems = seen_by_n1(&with_other(TLS, Some(&format!("cluster_id = 'test'\n{TLS}"))), "certificate").await;
    assert!(problems[0]["detail"].as_str().unwrap().contains("no authority that this end trusts"), "{problems:?}");
}

#[tokio::test]
async fn tls_at_one_end_only() {
    let (with, without) =
        (with_other(TLS, Some("cluster_id = 'test'\n")), with_other("", Some(&format!("cluster_id = 'test'\n{TLS}"))));
    seen_by_n1(&with, "tls_mismatch").await;
    seen_by_n1(&without, "tls_mismatch").await;
}
