//! `raftdeck lock` with real commands.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Stdio},
};

use raftdeck_admin::launch::process::Process;
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};

use super::TIMEOUT;

fn lock(cluster: &Cluster, script: &str) -> Child {
    let mut command = cluster.command(&["lock", "name"]);
    command.args(["--", "sh", "-c", script]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn first_line(output: Option<impl std::io::Read>) -> String {
    BufReader::new(output.unwrap()).lines().next().expect("a line").unwrap()
}

#[test]
fn waiters_get_the_lock_in_their_order() {
    let cluster = Cluster::with_options("--nodes 1");
    let mut holder = lock(&cluster, "echo $FENCE_TOKEN; cat");
    let mut token: u64 = first_line(holder.stdout.take()).parse().unwrap();
    let waiters = [(); 3].map(|()| {
        let mut waiter = lock(&cluster, "echo $FENCE_TOKEN; cat");
        assert!(first_line(waiter.stderr.as_mut()).starts_with("waiting"));
        waiter
    });
    for mut waiter in waiters {
        assert!(holder.wait().unwrap().success()); // It closes the input of `cat` first.
        let next = first_line(waiter.stdout.take()).parse().unwrap();
        assert!(next > token, "token {next} came after {token}");
        (holder, token) = (waiter, next);
    }
    assert!(holder.wait().unwrap().success());
}

#[tokio::test]
async fn a_child_that_ignores_sigterm_does_not_outlive_the_lock() {
    let cluster = Cluster::with_options("--nodes 1");
    let mut holder = lock(&cluster, r#"sh -c 'trap "" TERM; echo $$; exec sleep 60' & wait"#);
    let child = Process::of(first_line(holder.stdout.take()).parse().unwrap()).unwrap();
    Process::of(holder.id()).unwrap().terminate();
    holder.wait().unwrap();
    wait_for("the end of the child", TIMEOUT, async || wanted(child.is_alive(), |is_alive| !is_alive)).await;
}

#[test]
fn a_program_behind_a_shell_has_time_to_clean_up() {
    let cluster = Cluster::with_options("--nodes 1");
    let script = r#"sh -c 'trap "sleep 0.3; echo clean; exit" TERM; echo ready; while :; do sleep 0.1; done' & wait"#;
    let mut holder = lock(&cluster, script);
    assert_eq!(first_line(holder.stdout.as_mut()), "ready");
    Process::of(holder.id()).unwrap().terminate();
    assert_eq!(holder.wait_with_output().unwrap().stdout, b"clean\n");
}

#[cfg(target_os = "linux")]
#[test]
fn a_hangup_ends_no_command_under_nohup() {
    let cluster = Cluster::with_options("--nodes 1");
    let plain = cluster.command(&[]);
    let mut command = std::process::Command::new("nohup");
    command.arg(plain.get_program()).args(plain.get_args());
    let output = command.args(["lock", "name", "--", "sh", "-c", "kill -HUP $PPID $$; echo done"]).output().unwrap();
    assert!(output.status.success() && output.stdout == b"done\n", "{output:?}");
}
