//! Tests the list of who has access, and the warnings that commands derive from it.

use std::{fs, time::Duration};

use raftdeck_admin::launch::certificates::{CertificateAuthority, DAY};
use raftdeck_shared::{
    certificate::Files,
    client::{Credentials, admin},
    identity::Role,
    wire,
};
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster},
    wait::{wait_for, wanted},
};
use serde_json::{Value, json};

use super::users::assert_refused;

fn call(cluster: &Cluster, line: &str) -> CallOutput {
    cluster.call(&Vec::from_iter(line.split(' ')))
}

#[track_caller]
fn assert_warns(cluster: &Cluster, line: &str, warning: &str) {
    let output = call(cluster, line);
    assert!(output.code == 0 && output.err.contains(warning), "{line}: expected {warning:?}, got {output:?}");
}

/// Returns the roles in force for each certificate of a name.
fn roles(cluster: &Cluster, name: &str) -> Value {
    let list = call(cluster, "user list --json").json();
    let own = list["certificates"].as_array().unwrap().iter().filter(|one| one["name"] == name);
    own.map(|one| one["roles_in_force"].clone()).collect()
}

#[tokio::test]
async fn a_reissued_certificate_hides_no_other() {
    let cluster = Cluster::with_tls(1);
    cluster.run("down");
    cluster.run("cert client alice --role admin");
    assert_warns(&cluster, "cert client alice --role viewer", "keep the role admin");
    assert!(cluster.run("cert list").contains("replaced/client.alice.admin.crt"));
    cluster.run("up");
    assert_eq!(roles(&cluster, "alice"), json!([["viewer"], ["admin"]]));

    // Issuing another certificate records the earlier ones in the log, so the list no longer needs their files.
    let issue = async || wanted(call(&cluster, "cert client bob --role worker"), |output| output.err.is_empty());
    wait_for("a record", Duration::from_secs(30), issue).await;
    fs::remove_dir_all(cluster.path("certs/replaced")).unwrap();
    cluster.run("snapshot n1");
    cluster.run("down");
    cluster.run("up");
    assert!(cluster.run("user list").contains("viewer, admin"));

    cluster.run("user set alice --role worker");
    assert_eq!(roles(&cluster, "alice"), json!([["worker"], ["worker"]]));
    assert_warns(&cluster, "cert client alice --role viewer", "user alice overrides this certificate");
    assert!(cluster.run("user remove alice").contains("its certificates are refused"));
    assert_warns(&cluster, "cert client admin --role viewer", "your own commands use client.admin.crt");
}

#[tokio::test]
async fn a_certificate_is_listed_whichever_node_has_seen_it_even_without_a_quorum() {
    let cluster = Cluster::with_tls(2);
    let directory = cluster.path("certs");
    let present = async |name: &str, node: usize| {
        let ca = CertificateAuthority::open(&directory).unwrap();
        ca.sign_client(&cluster.file.cluster_id, name, Role::Operator, DAY).unwrap();
        let files = Files::of_client(&directory, name);
        let channel = Credentials::load(&files).channel(&cluster.file.nodes[node].api.to_string()).unwrap();
        admin(channel).status(wire::StatusRequest::default()).await.unwrap();
        fs::remove_file(files.certificate).unwrap();
    };
    cluster.run("kill n2 --hard");
    present("ann", 0).await;
    cluster.run("restart n2");
    present("bob", 1).await;
    for name in ["ann", "bob"] {
        let is_listed = async || wanted(roles(&cluster, name), |roles| *roles == json!([["operator"]]));
        wait_for("the certificate in the list", Duration::from_secs(30), is_listed).await;
    }
}

#[test]
fn typos_and_lost_rights_are_named_and_a_dry_run_is_refused_like_the_change() {
    let cluster = Cluster::with_tls(1);
    cluster.run("cert client alice --role admin");
    for line in ["user remove alcie", "token create alcie", "user set alcie --merge --queue a"] {
        assert_refused(&call(&cluster, line), r#"did you mean "alice"?"#);
    }
    assert_refused(&call(&cluster, "user remove alice"), "only a certificate");
    assert_warns(&cluster, "user set alic --role viewer", r#"did you mean "alice"?"#);
    assert_warns(&cluster, "user disable Alice --json", r#"did you mean "alice"?"#);
    assert_eq!(call(&cluster, "user disable alice").err, "");
    let list = cluster.run("user list");
    let disabled = list.lines().find(|line| line.starts_with("Alice")).unwrap();
    assert!(!disabled.contains("viewer") && !disabled.contains("all"), "{list}");

    assert!(cluster.run("user set shop --role worker --queue b,a,b").contains("queues: b, a;"));
    assert_warns(&cluster, "user set shop --merge --queue b,c", "user shop loses a:");

    for (line, why) in [
        ("user disable admin", "would lock itself out"),
        ("token create alice", "user alice is disabled"),
        ("token create shop --for 9999d", "token lifetime"),
        ("cert ca", "--replace adds"),
        ("cert node n7", "there is no node"),
    ] {
        assert_refused(&call(&cluster, &format!("{line} --dry-run")), why);
        assert_refused(&call(&cluster, line), why);
    }
}
