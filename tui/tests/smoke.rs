//! A few real clusters, one at a time, that show that the binaries work on this machine. All others are in `real`.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    process::Child,
    sync::{Arc, Mutex},
    thread,
};

use raftdeck_test_support::{
    admission,
    cluster::{Cluster, kill_9},
    process::in_terminal,
    report::lacks,
    wait::{TIMEOUT, block_for, wanted},
};

fn start(nodes: u16) -> Cluster {
    admission::alone();
    // By default, a node refuses jobs on a nearly full disk, and this machine may have one.
    Cluster::start(nodes, "[disk]\nfree_min_mb = 1\n[handlers.count]\ncommand = ['wc', '-w']\n")
}

#[test]
fn a_submitted_job_runs_and_its_result_survives_a_crash() {
    let cluster = start(1);
    let job = cluster.call(&["submit", "count", "one two three", "--wait", "--json"]).json();
    assert_eq!(job["result"].as_str().unwrap().trim(), "3");
    let history = cluster.call(&["job", "1", "--json"]).json()["history"].take();
    cluster.run("kill n1 --hard");
    cluster.up();
    let kept = cluster.call(&["job", "1", "--json"]).json();
    assert_eq!(kept["result"], job["result"]);
    assert_eq!(kept["history"], history);
}

#[tokio::test]
async fn a_job_of_a_killed_leader_runs_under_the_next() {
    let cluster = start(3);
    cluster.run("submit echo kept --after-event go");
    let old = cluster.wait_for_leader().await;
    kill_9([old.pid]);
    cluster.leader_until("another leader", |leader| leader.node != old.node && leader.term > old.term).await;
    cluster.run("event go");
    cluster.until("job 1 --json", r#""result":"kept""#).await;
}

#[tokio::test]
async fn a_majority_serves_during_a_partition_and_the_other_node_catches_up() {
    let cluster = start(3);
    let leader = cluster.wait_for_leader().await;
    let follower = leader.node % 3 + 1;
    cluster.run(&format!("cut n{follower} --for 10m"));
    cluster.run("submit echo meanwhile --delay 1h");
    let cut_off = cluster.node_until(follower, "the loss of its leader", |status| status.leader == 0).await;
    assert_eq!(cut_off.live_jobs, 0);
    cluster.run("heal");
    assert!(cluster.wait_until_equal().await.iter().all(|status| status.live_jobs == 1));
}

#[test]
fn the_console_shows_a_job_and_restores_the_terminal() {
    // Every Linux has it, but macOS does not.
    if lacks(&["setsid"]) {
        return;
    }
    let cluster = start(1);
    cluster.run("submit count hello --wait");
    let mut console = Console::open(&cluster);
    console.until("the leader", |screen| screen.alternate_screen() && screen.contents().contains("n1 leads"));
    console.keys.write_all(b"4").unwrap();
    let is_job = |line: &str| line.contains("completed") && line.contains("count");
    console.until("the job", |screen| screen.contents().lines().any(is_job));
    console.keys.write_all(b"q").unwrap();
    console.until("the normal screen", |screen| !screen.alternate_screen() && !screen.hide_cursor());
    let exit = block_for("the exit", TIMEOUT, || wanted(console.child.try_wait().unwrap(), Option::is_some));
    assert!(exit.unwrap().success());
}

struct Console {
    child: Child,
    keys: File,
    terminal: Arc<Mutex<vt100::Parser>>,
}

impl Console {
    fn open(cluster: &Cluster) -> Console {
        const COLUMNS: u16 = 120;
        const ROWS: u16 = 40;
        let directory = cluster.path("");
        let arguments = ["--dir", directory.to_str().unwrap(), "--config", "/dev/null"];
        let (child, keys) = in_terminal(env!("CARGO_BIN_EXE_raftdeck"), &arguments, (COLUMNS, ROWS));
        let terminal =
            Arc::new(Mutex::new(vt100::Parser::new(ROWS.try_into().unwrap(), COLUMNS.try_into().unwrap(), 0)));
        let mut output = keys.try_clone().unwrap();
        let drawn = Arc::clone(&terminal);
        thread::spawn(move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = output.read(&mut bytes) {
                drawn.lock().unwrap().process(&bytes[..count]);
            }
        });
        Console { child, keys, terminal }
    }

    #[track_caller]
    fn until(&self, what: &str, condition: impl Fn(&vt100::Screen) -> bool) {
        block_for(what, TIMEOUT, || {
            let terminal = self.terminal.lock().unwrap();
            wanted(terminal.screen().contents(), |_| condition(terminal.screen()))
        });
    }
}

impl Drop for Console {
    fn drop(&mut self) {
        let _ = self.child.kill(); // It has ended, unless the test has failed.
        let _ = self.child.wait();
    }
}
