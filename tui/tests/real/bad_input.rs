//! Invalid and questionable input to a real cluster: one line for an error or a warning, the right exit code, and no
//! job is lost.

use std::fs;

use raftdeck_test_support::{
    cluster::{CallOutput, Cluster, node_binary},
    process,
};

fn assert_refused(output: &CallOutput, code: i32, line: &str) {
    assert_eq!(
        (output.code, output.out.as_str(), output.err.as_str()),
        (code, "", format!("error: {line}\n").as_str())
    );
}

#[track_caller]
fn assert_warns(output: &CallOutput, warning: &str) {
    let is_warning = |line: &str| line.starts_with("warning: ") && line.contains(warning);
    assert!(output.code == 0 && output.err.lines().any(is_warning), "{output:?}");
}

fn check(cluster: &Cluster, options: &[&str]) -> CallOutput {
    let mut check = process::command(node_binary());
    check.arg("check").arg(cluster.path("cluster.toml")).args(options);
    CallOutput::of(&check.output().unwrap())
}

fn file_with(settings: &str) -> Cluster {
    Cluster::of_file(|ports| {
        format!("cluster_id = 'c'\n[[nodes]]\nid = 1\napi = '{}'\npeer = '{}'\n{settings}", ports.api(1), ports.peer(1))
    })
}

fn node(cluster: &Cluster, arguments: &[&str]) -> CallOutput {
    let output = process::command(node_binary()).args(arguments).env("RUST_LOG", "off").output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(&*cluster.path("").to_string_lossy(), "DIR/");
    CallOutput { code: output.status.code().unwrap_or(-1), out: text(&output.stdout), err: text(&output.stderr) }
}

#[test]
fn invalid_input_gives_one_line_and_loses_no_job() {
    let cluster = Cluster::start(1, "");
    assert_eq!(cluster.call(&["submit", "echo", "kept", "--wait"]).code, 0);
    let before = cluster.call(&["status", "--json"]).json();

    let line = "there is no handler \"nope\"; the cluster file and the workers have echo, fail, sleep";
    assert_refused(&cluster.call(&["submit", "nope", "x"]), 1, line);
    let large = cluster.path("large");
    fs::write(&large, vec![b'x'; (1 << 20) + 1]).unwrap();
    let output = cluster.call(&["submit", "echo", "--file", large.to_str().unwrap()]);
    assert_eq!(output.code, 1);
    assert!(output.err.contains("1048577 bytes, the limit is 1048576"), "{output:?}");
    assert_refused(&cluster.call(&["kill", "n9"]), 1, "no node \"n9\": the cluster has n1");
    assert_refused(&cluster.call(&["job", "999"]), 1, "there is no job 999");

    let file = cluster.path("cluster.toml");
    let (file, data) = (file.to_str().unwrap(), cluster.path("other"));
    let n1 = &cluster.file.nodes[0];
    let output = node(&cluster, &["--cluster", file, "--node", "n1", "--data", data.to_str().unwrap()]);
    assert_refused(&output, 1, &format!("api address {}: Address already in use (os error 98)", n1.api));
    let output = node(&cluster, &["--cluster", file, "--node", "n9", "--data", data.to_str().unwrap()]);
    assert_refused(&output, 1, "DIR/cluster.toml: there is no node \"n9\"; it has n1");

    let text = fs::read_to_string(file).unwrap();
    let broken = cluster.path("broken.toml");
    fs::write(&broken, text.replace("peer = ", "pear = ")).unwrap();
    let output = node(&cluster, &["--cluster", broken.to_str().unwrap(), "--node", "n1", "--data", "x"]);
    assert_refused(
        &output,
        1,
        "DIR/broken.toml:13: unknown field `pear`, expected one of `id`, `name`, `api`, `peer`, `etcd`, `http`, `listen_api`, `listen_peer`, `listen_etcd`, `listen_http`, `metrics`, `labels`, `zone`, `joins`",
    );

    // The log has grown by the clients' sessions; nothing else has changed.
    let after = cluster.call(&["status", "--json"]).json();
    for what in ["leader", "queues", "quorum", "term"] {
        assert_eq!(after[what], before[what], "{what} has changed");
    }
    assert_eq!(cluster.call(&["down"]).code, 0);
    let output = cluster.call(&["status"]);
    let remedy = raftdeck_shared::wire::ProblemCause::ClosedPort.remedy();
    assert_refused(&output, 1, &format!("no node reachable: tried {}: connection refused; {remedy}", n1.api));
    let output = cluster.call(&["submit", "echo", "x"]);
    assert_eq!((output.code, output.err.lines().count()), (1, 1), "{output:?}");
    assert!(output.err.starts_with("error: no node reachable"), "{output:?}");

    // A node of another cluster does not start in the directory of n1.
    let other = cluster.path("other.toml");
    fs::write(&other, text.replace("\"test\"", "\"other\"")).unwrap();
    let data = cluster.path("n1");
    let output =
        node(&cluster, &["--cluster", other.to_str().unwrap(), "--node", "n1", "--data", data.to_str().unwrap()]);
    assert_refused(
        &output,
        1,
        "DIR/n1: this data directory belongs to node n1 of cluster test, not to node n1 of cluster other",
    );

    cluster.up();
    let job = cluster.call(&["job", "1", "--json"]).json();
    assert_eq!((job["state"].as_str(), job["result"].as_str()), (Some("completed"), Some("kept")));

    // A node that lost its data does not vote until a leader admits it again, and this cluster has no other node.
    assert_eq!(cluster.call(&["down"]).code, 0);
    fs::remove_dir_all(&data).unwrap();
    let output = cluster.call(&["up", "--bg"]);
    assert_eq!((output.code, output.err.lines().count()), (1, 1), "{output:?}");
    assert!(output.err.contains("no leader was elected"), "{output:?}");
}

#[test]
fn input_is_taken_as_typed_or_refused_with_its_cause() {
    use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _};

    let cluster = Cluster::start(1, "");
    let latin1 = cluster.command(&["submit", "echo"]).arg(OsStr::from_bytes(b"M\xfcller")).output().unwrap();
    assert!(latin1.status.success() && cluster.run("job 1 --json").contains("TfxsbGVy"), "{latin1:?}");

    let directory = cluster.path("in");
    fs::create_dir(&directory).unwrap();
    for name in ["a", "b", ".DS_Store"] {
        fs::write(directory.join(name), name).unwrap();
    }
    let bulk = format!("submit echo --bulk {}", directory.display());
    assert_eq!(cluster.run(&bulk).lines().count(), 2);
    for (line, cause) in [
        (format!("{bulk} --unique import"), "--unique names one job, and 2 files"),
        ("submit echo --delay 1h --expires 10m".into(), "could never run"),
        ("submit echo --at 1798761600".into(), "this is 1970-01-21"),
    ] {
        let output = cluster.call(&Vec::from_iter(line.split(' ')));
        assert!(output.code == 2 && output.err.contains(cause), "{line}: {output:?}");
    }

    let added = cluster.call(&["schedule", "add", "s", "echo", "--cron", "CRON_TZ=Asia/Tokyo 0 9 * * sat-sun"]);
    assert!(added.out.ends_with(" 00:00:00 UTC\n"), "{added:?}");
    cluster.run("limit mail --rate 10/s");
    assert!(cluster.run("limits --json").contains(r#""jobs":10,"period_ms":1000"#));
}

#[test]
fn a_number_that_is_no_time_is_refused() {
    let cluster = Cluster::start(1, "");
    for command in [
        "submit echo --at 20270301",
        "schedule add s echo --cron @yearly --start 1200",
        "schedule add s echo --cron @yearly --end 1800000000",
        "schedule backfill s --from 1",
    ] {
        let refused = cluster.call(&Vec::from_iter(command.split(' ')));
        assert!(refused.code == 2 && refused.err.contains("as unix milliseconds this is 1970"), "{refused:?}");
    }
    assert_eq!(cluster.call(&["submit", "echo", "--at", "0", "--wait", "--json"]).json()["state"], "completed");
}

#[test]
fn hidden_files_of_a_directory_are_named_or_submitted() {
    let cluster = Cluster::start(1, "");
    let directory = cluster.path("in");
    fs::create_dir_all(directory.join(".git")).unwrap();
    fs::write(directory.join(".a"), "a").unwrap();
    let bulk = ["submit", "echo", "--bulk", directory.to_str().unwrap()];
    let nothing = cluster.call(&bulk);
    assert!(nothing.code == 1 && nothing.err.contains("--hidden"), "{nothing:?}");

    fs::write(directory.join("b"), "b").unwrap();
    let visible = cluster.call(&bulk);
    assert_warns(&visible, "skipped 1 hidden file");
    assert_eq!(visible.out.lines().count(), 1);
    let by_option = cluster.command(&bulk).arg("--hidden").output();
    let by_variable = cluster.command(&bulk).env("RAFTDECK_BULK_HIDDEN", "1").output();
    for all in [by_option, by_variable].map(|output| CallOutput::of(&output.unwrap())) {
        assert!(all.out.lines().count() == 2 && !all.err.contains("warning"), "{all:?}");
    }
}

#[test]
fn a_cluster_file_passes_its_check_on_a_machine_without_certificates() {
    let cluster = file_with("[tls]\ncertificates = 'certs'\n");
    assert_warns(&check(&cluster, &[]), "ca.crt");
    for strict in [&["--machine"][..], &["--node", "n1"]] {
        assert_eq!(check(&cluster, strict).code, 1, "{strict:?}");
    }
}

#[test]
fn a_handler_whose_url_has_an_empty_port_or_a_short_address_does_not_run() {
    for (url, why) in [("http://localhost:/a", "its port is empty"), ("http://127.1:81/", "its host is \"127.1\"")] {
        let checked = check(&file_with(&format!("[handlers.hook]\nurl = '{url}'\n")), &["--machine"]);
        assert!(checked.code == 1 && checked.err.contains(why), "{checked:?}");
    }
}

#[test]
fn a_backup_is_restored_into_a_cluster_without_one_of_its_handlers() {
    let old = Cluster::start(1, "[handlers.later]\nexternal = true\n");
    let backup = old.path("backup").display().to_string();
    old.run(&format!("backup {backup}"));
    assert_warns(&file_with("").call(&["restore", &backup]), "no handler later");
}
