//! Tests `cert` and `check` with an external certificate authority, with renewals, and with `init`.

use std::{fs, os::unix::fs::PermissionsExt as _, process::Command};

use raftdeck_admin::launch::certificates::hosts_in;
use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, node_binary},
    process,
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

fn one_node() -> Cluster {
    let cluster = Cluster::of_file(|ports| {
        let node = format!("[[nodes]]\nid = 1\napi = '{}'\npeer = '{}'\n", ports.api(1), ports.peer(1));
        format!("cluster_id = 'test'\n[tls]\ncertificates = 'certs'\n{node}")
    });
    fs::create_dir(cluster.path("certs")).unwrap();
    cluster
}

/// Runs openssl in the folder of certificates. Returns false if it is not installed.
fn openssl(cluster: &Cluster, line: &str) -> bool {
    let Ok(output) = Command::new("openssl").args(line.split(' ')).current_dir(cluster.path("certs")).output() else {
        raftdeck_test_support::report::skip("openssl is not installed");
        return false;
    };
    assert!(output.status.success(), "{line}: {output:?}");
    true
}

const P256: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";

#[test]
fn cert_signs_with_a_ca_of_openssl() {
    let cluster = one_node();
    if !openssl(&cluster, "req -x509 -newkey rsa:2048 -nodes -keyout root.key -out root.pem -subj /O=Corp/CN=Root") {
        return;
    }
    openssl(
        &cluster,
        &format!("req -x509 {P256} -keyout ca.key -out ca.pem -subj /CN=Team -CA root.pem -CAkey root.key"),
    );
    let pems = ["certs/root.pem", "certs/ca.pem"].map(|name| fs::read(cluster.path(name)).unwrap());
    fs::write(cluster.path("certs/ca.crt"), pems.concat()).unwrap();
    cluster.run("cert all");
    openssl(&cluster, "verify -CAfile root.pem -untrusted node.n1.crt -purpose sslserver node.n1.crt");
    cluster.up();
    cluster.run("submit echo hi --wait");
    fs::copy(cluster.path("certs/node.n1.key"), cluster.path("certs/ca.key")).unwrap();
    assert!(cluster.call(&["cert", "node"]).err.contains("it is the key of no certificate in"));
}

#[test]
fn a_certificate_that_cannot_be_used_gets_a_plain_error() {
    let cluster = one_node();
    if !openssl(&cluster, &format!("req -x509 {P256} -keyout corp.key -out ca.crt -subj /CN=Corp")) {
        return;
    }
    let sign = |key: &str, names: &str, usages: &str, digest: &str| {
        let files = "-keyout node.n1.key -out node.n1.crt -CA ca.crt -CAkey corp.key -subj /CN=n1";
        let extensions = format!(
            "-addext basicConstraints=CA:FALSE -addext subjectAltName={names} -addext extendedKeyUsage={usages}"
        );
        openssl(&cluster, &format!("req -x509 {key} {files} {extensions} {digest}"));
        let check = process::command(node_binary())
            .args(["check", "--machine"])
            .arg(cluster.path("cluster.toml"))
            .output()
            .unwrap();
        (cluster.call(&["cert", "check"]), CallOutput::of(&check))
    };
    let (names, both) = ("URI:spiffe://test/node/1,IP:127.0.0.1", "serverAuth,clientAuth");
    for (key, names, usages, digest, why) in [
        (P256, names, "clientAuth", "-sha256", "it lacks the extended key usage serverAuth"),
        (P256, names, "serverAuth", "-sha256", "it lacks the extended key usage clientAuth"),
        (P256, "IP:127.0.0.1", both, "-sha256", "expected one: spiffe://CLUSTER_ID/node/NUMBER or"),
        (P256, "URI:spiffe://test/node/2", both, "-sha256", "is for spiffe://test/node/2, not spiffe://test/node/1"),
        (P256, names, both, "-sha512", "its signature is of a kind that is not supported"),
        (&P256.replace("256", "521"), names, both, "-sha256", "expected a key of RSA with"),
    ] {
        let (cert, check) = sign(key, names, usages, digest);
        assert!(
            (cert.code, check.code) == (1, 1) && cert.out.contains(why) && check.err.contains(why),
            "{cert:?} {check:?}"
        );
    }
    let (cert, check) = sign(P256, "URI:spiffe://test/node/1", both, "-sha256");
    assert!(cert.out.contains("it lacks the name 127.0.0.1") && check.code == 0, "{cert:?} {check:?}");
    assert!(check.err.starts_with("warning: ") && check.err.contains("it lacks the name 127.0.0.1"), "{check:?}");
    let (cert, check) = sign(P256, names, both, "-sha256");
    assert_eq!((cert.code, check.code), (0, 0), "{cert:?} {check:?}");
}

#[test]
fn a_renewal_keeps_names_and_roles_also_under_a_new_ca() {
    let cluster = one_node();
    let has_names = || {
        let hosts = hosts_in(&cluster.path("certs/node.n1.crt"));
        hosts.contains("queue.example") && hosts.contains("10.0.0.7")
    };
    for line in
        ["cert ca", "cert node n1 queue.example 10.0.0.7 --days 20", "cert client alice --role operator", "cert all"]
    {
        cluster.run(line);
    }
    assert!(has_names() && !cluster.run("cert list").contains(" 19\n"));
    cluster.run("cert ca --replace");
    assert!(cluster.call(&["cert", "ca", "--forget-old"]).err.contains("run `raftdeck cert renew` first"));
    assert_eq!(cluster.call(&["cert", "renew", "--days", "0"]).code, 2);
    for line in ["cert check", "cert renew", "cert ca --forget-old", "cert check"] {
        cluster.run(line);
    }
    assert!(has_names() && cluster.run("cert list").contains("client/alice/role/operator"));
}

#[tokio::test]
async fn init_writes_a_directory_for_each_machine_from_which_its_node_starts() {
    let mut cluster = Cluster::empty();
    let (output, port) = (cluster.path("new").display().to_string(), cluster.ports.base().to_string());
    let init = [
        "init",
        "127.0.0.1",
        "127.0.0.1",
        "127.0.0.1",
        "--base-port",
        &port,
        "--round-trip",
        "1ms",
        "--output",
        &output,
    ];
    let steps = Cluster::call_elsewhere(&init).out;
    assert!(steps.contains("raftdeck-node --cluster n3/cluster.toml --node n3 --data n3/data"), "{steps}");
    assert!(Cluster::call_elsewhere(&init).err.contains("is not empty"));
    for (place, name) in ["n1", "n2", "n3"].into_iter().enumerate() {
        let certs = cluster.path(&format!("new/machines/{name}/certs"));
        let files = fs::read_dir(&certs).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let keys = Vec::from_iter(files.filter(|file| file.ends_with(".key")));
        assert_eq!(keys, [format!("node.{name}.key")]);
        assert_eq!(fs::metadata(certs.join(&keys[0])).unwrap().permissions().mode() & 0o777, 0o600);
        let mut command = process::command(node_binary());
        command.args(["--cluster", &format!("{name}/cluster.toml"), "--node", name, "--data", &format!("{name}/data")]);
        // The port that `init` has chosen for metrics may belong to another test.
        command.args(["--metrics", &cluster.ports.metrics(u16::try_from(place).unwrap() + 1).to_string()]);
        command.current_dir(cluster.path("new/machines"));
        cluster.spawn_as(place, &mut command);
    }
    let call =
        |words: &[&str]| Cluster::call_elsewhere(&[&["--cluster", &format!("{output}/cluster.toml")], words].concat());
    let runs =
        async || raftdeck_test_support::wait::wanted(call(&["submit", "echo", "hi", "--wait"]), |done| done.code == 0);
    raftdeck_test_support::wait::wait_for("a job", super::TIMEOUT, runs).await;
    assert_eq!(call(&["cert", "renew"]).code, 0);
    let read = |path: &str| fs::read(cluster.path(path)).unwrap();
    assert_eq!(read("new/certs/node.n2.crt"), read("new/machines/n2/certs/node.n2.crt"));

    // The machines get no copy of the new CA.
    let copy = cluster.path("copy");
    fs::create_dir(&copy).unwrap();
    for name in ["certs", "cluster.toml"] {
        fs::rename(cluster.path("new").join(name), copy.join(name)).unwrap();
    }
    let file = copy.join("cluster.toml").display().to_string();
    let cert = |words: &[&str]| Cluster::call_elsewhere(&[&["--cluster", &file, "cert"], words].concat());
    assert_eq!(cert(&["ca", "--replace"]).code, 0);
    let refuses = async || {
        raftdeck_test_support::wait::wanted(cert(&["renew", "--dry-run"]), |refused| {
            refused.code == 1 && refused.err.contains("the new CA is not trusted yet by n1")
        })
    };
    raftdeck_test_support::wait::wait_for("a refusal", super::TIMEOUT, refuses).await;
}

#[test]
fn an_added_node_gets_the_names_that_all_others_share() {
    let cluster = Cluster::empty();
    let output = cluster.path("new").display().to_string();
    let init = ["init", "127.0.0.2", "127.0.0.3", "--also", "lb.test", "--round-trip", "1ms", "--output", &output];
    assert_eq!(Cluster::call_elsewhere(&init).code, 0);
    let file = format!("{output}/cluster.toml");
    let added = "[[nodes]]\nid = 3\napi = '127.0.0.4:7101'\npeer = '127.0.0.4:7201'\njoins = true\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + added).unwrap();
    assert_eq!(Cluster::call_elsewhere(&["--cluster", &file, "cert", "all"]).code, 0);
    let hosts = hosts_in(&cluster.path("new/certs/node.n3.crt"));
    assert!(hosts.contains("lb.test") && !hosts.contains("127.0.0.2"), "{hosts:?}");
}

#[test]
fn init_refuses_hosts_that_cannot_work() {
    let directory = tempfile::tempdir().unwrap();
    let output = directory.path().join("new");
    for (hosts, why) in [
        ("a:7101", "without a user or a port"),
        ("root@a", "without a user or a port"),
        ("10.0.0.256", "expected a name or an IP address"),
        ("0.0.0.0", "by which a machine is reached"),
        ("localhost b c", "other machines cannot reach localhost"),
        ("a --etcd-port 7101", "used twice"),
    ] {
        let words = Vec::from_iter(["init", "--output", output.to_str().unwrap()].into_iter().chain(hosts.split(' ')));
        let refused = Cluster::call_elsewhere(&words);
        assert!(refused.err.contains(why) && !output.exists(), "{hosts}: {refused:?}");
    }
}

#[test]
fn cert_loses_no_key_of_a_ca_and_signs_nothing_that_outlasts_it() {
    let cluster = one_node();
    let read = |name: &str| fs::read_to_string(cluster.path("certs").join(name)).unwrap();
    fs::write(cluster.path("certs/ca.key"), "precious").unwrap();
    assert!(cluster.call(&["cert", "all"]).err.contains("ca.key exists") && read("ca.key") == "precious");
    fs::remove_file(cluster.path("certs/ca.key")).unwrap();
    cluster.run("cert ca");
    let (old, old_key) = (read("ca.crt"), read("ca.key"));
    cluster.run("cert ca --replace --days 50");
    assert_eq!(read("ca.old-1.key"), old_key);
    let new = read("ca.crt").replace(&old, "");
    fs::write(cluster.path("certs/ca.crt"), old + &new).unwrap();
    cluster.run("cert client alice --role viewer");
    assert!(cluster.call(&["cert", "check"]).out.contains("node.n1.crt: No such file"));
    for line in ["cert renew", "cert ca --forget-old", "cert check"] {
        cluster.run(line);
    }
    assert_eq!(read("ca.crt"), new);
    assert_eq!(cluster.call(&["cert", "list", "--json"]).json()["certificates"][2]["days"], 49);
    assert_eq!(cluster.call(&["cert", "node", "n1", "lb.example:7101"]).code, 2);
}

#[test]
fn a_pod_mounts_only_its_own_key() {
    let mounts = include_str!("../../../config/kubernetes/raftdeck.yaml")
        .lines()
        .filter(|line| line.contains("name: certificates, mountPath"));
    let files = Vec::from_iter(mounts.map(|line| line.trim_end_matches(" }").rsplit(' ').next().unwrap()));
    assert_eq!(files, ["ca.crt", "node.$(RAFTDECK_NODE).crt", "node.$(RAFTDECK_NODE).key"]);
}

#[tokio::test]
async fn a_moved_node_reports_that_its_certificate_lacks_the_new_host() {
    let mut cluster = Cluster::with_tls(1);
    let old = cluster.file.nodes[0].api.to_string();
    let new = old.replace("127.0.0.1", "127.0.0.2");
    cluster.run(&format!("config address n1 --api {new}"));
    cluster.run("down");
    let file = cluster.path("cluster.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(&old, &new)).unwrap();
    cluster.reload();
    cluster.spawn(0); // `up` would renew the certificate.
    cluster.wait_for_leader().await;
    cluster.until("problems", "it lacks the name 127.0.0.2").await;
    cluster.run("cert renew");
    wait_for("the problem to end", TIMEOUT, async || wanted(cluster.run("problems"), |text| !text.contains("lacks")))
        .await;
}
