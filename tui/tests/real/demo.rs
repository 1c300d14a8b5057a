//! The demo in a real terminal, with its nodes in tabs and panes.

use std::{fs, path::PathBuf, time::Duration};

use raftdeck_admin::{
    connect::Target,
    launch::{ClusterDirectory, process::Process},
    list::Reader,
    load::ledger::{Ledger, Tally},
};
use raftdeck_shared::{cluster::Timing, wire::NewJob};
use raftdeck_test_support::{
    admission,
    cluster::{Cluster, node_binary},
    directory::TestDirectory,
    process,
    wait::{block_for, wanted},
};
use rustix::process::{Signal, kill_process};

use super::terminal::{TIMEOUT, Terminal};

const RAFTDECK: &str = env!("CARGO_BIN_EXE_raftdeck");

struct Demo {
    terminal: Terminal,
    /// The demo's own temporary directory, in which `--demo` finds no other test's.
    temporary: TestDirectory,
}

impl Demo {
    /// `variables` are arguments of `env`.
    fn start(name: &str, size: (u16, u16), variables: &str, options: &str) -> Option<Demo> {
        admission::alone();
        let demo = Demo { terminal: Terminal::open(name, size)?, temporary: TestDirectory::for_programs() };
        let environment = format!("{variables} XDG_CONFIG_HOME=/nowhere TMPDIR={}", demo.temporary.path().display());
        demo.terminal.run(&format!("env {environment} {RAFTDECK} demo {options}; echo ended $?"));
        demo.shows("Try this");
        Some(demo)
    }

    #[track_caller]
    fn shows(&self, text: &str) -> String {
        self.terminal.until(text, |screen| screen.contains(text))
    }

    /// Runs a command as from a second terminal, and returns its output and errors.
    fn second_terminal(&self, line: &str) -> String {
        let mut command = process::command(RAFTDECK);
        command.args(line.split(' ')).current_dir(self.temporary.path()).env("TMPDIR", self.temporary.path());
        let output = command.output().unwrap();
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    }

    fn directories(&self) -> Vec<PathBuf> {
        fs::read_dir(self.temporary.path()).unwrap().map(|entry| entry.unwrap().path()).collect()
    }

    fn cluster(&self) -> ClusterDirectory {
        self.directories().iter().find_map(|dir| ClusterDirectory::open(dir).ok()).unwrap()
    }

    fn nodes(&self) -> Vec<Process> {
        let directory = self.cluster();
        directory.file.nodes.iter().map(|node| directory.process(node).unwrap()).collect()
    }

    fn windows(&self) -> String {
        String::from_utf8(self.terminal.tmux(&["list-windows", "-F", "#W"]).stdout).unwrap()
    }
}

#[test]
fn panes_outside_tmux_get_their_own_and_q_closes_everything() {
    let Some(demo) = Demo::start("demo-panes", (160, 45), "-u TMUX -u TMUX_PANE", "--nodes 3 --panes") else { return };
    demo.shows("★ leader");
    demo.terminal.until("a checked job", |screen| screen.contains("✓ 0 lost") && !screen.contains(" 0 completed  "));
    let refusal = demo.second_terminal("kill n2");
    assert!(refusal.starts_with("error: no cluster") && refusal.contains("add --demo"), "{refusal}");
    assert!(demo.second_terminal("--demo kill n2").starts_with("n2 killed"));
    demo.shows("n2 was killed; r restarts, enter closes");
    assert!(demo.second_terminal("restart n2 --demo").contains("n2 restarted"));
    demo.terminal.until("n2 in its pane", |screen| !screen.contains("enter closes"));
    let nodes = demo.nodes();

    demo.terminal.keys(&["q"]);
    let screen = demo.shows("ended 0");
    assert!(screen.contains("You injected 1 fault:\n  kill n2\n"), "{screen}");
    assert!(screen.contains("Verdict: no job was lost, and none completed twice."), "{screen}");
    assert!(!nodes.iter().any(Process::is_alive));
    assert_eq!(demo.directories(), [] as [PathBuf; 0]);
}

#[test]
fn the_demo_runs_its_shop_without_a_reserve_and_its_data_cannot_be_kept() {
    let Some(demo) = Demo::start("demo-data", (120, 40), "", "--nodes 1") else { return };
    let directory = demo.cluster();
    let n1 = &directory.file.nodes[0];
    assert!(directory.file.timing.election_min_ms > Timing::default().election_max_ms);
    assert!(demo.second_terminal("--demo status").contains(&n1.api.to_string()));
    demo.terminal.keys(&["4"]);
    demo.terminal.until("a sent mail", |screen| {
        screen.lines().any(|line| line.contains("send_mail") && line.contains("completed"))
    });
    assert!(!directory.data_directory(n1).join("reserve").exists());

    // A killed demo leaves its directory behind.
    let nodes = demo.nodes();
    kill_process(demo.terminal.child(), Signal::KILL).unwrap();
    block_for("the end of the node", TIMEOUT, || wanted(&nodes, |nodes| !nodes.iter().any(Process::is_alive)));
    let mut node = process::command(node_binary());
    node.current_dir(&directory.dir).args(["--cluster", "cluster.toml", "--node", "n1", "--data", "n1"]);
    let output = node.output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && errors.contains("n1: this is the data of a demo"), "{errors}");
}

#[test]
fn without_a_terminal_the_demo_kills_its_leader_and_loses_no_job() {
    admission::alone();
    let output = Cluster::call_elsewhere(&["demo", "--seconds", "5", "--json"]);
    assert!(output.code == 0 && output.out.contains("killing the leader"), "{output:?}");
    assert!(output.err.starts_with("starting the nodes"), "{output:?}");
}

#[test]
fn nodes_and_their_tabs_end_when_the_demo_is_killed() {
    let Some(demo) = Demo::start("demo-killed", (120, 40), "", "--nodes 3 --tabs --slow") else { return };
    demo.terminal.tmux(&["new-window", "-d", "-n", "editor", "cat"]);
    assert_eq!(demo.windows().lines().count(), 5, "{}", demo.windows());
    assert!(demo.second_terminal("--demo restart n1 --yes").contains("n1 restarted"));
    let nodes = demo.nodes();

    kill_process(demo.terminal.child(), Signal::KILL).unwrap();
    block_for("the end of the nodes", TIMEOUT, || wanted(&nodes, |nodes| !nodes.iter().any(Process::is_alive)));
    block_for("the end of their tabs", TIMEOUT, || {
        wanted(demo.windows(), |windows| windows.lines().skip(1).eq(["editor"]))
    });
    assert!(demo.second_terminal("--demo status").starts_with("error: no demo is running"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ledger_tells_a_lost_job_from_a_purged_one_and_needs_a_quorum() {
    let cluster = Cluster::with_options("--nodes 1");
    let target = Target::of_directory(&ClusterDirectory::open(&cluster.path("")).unwrap());
    let reader = Reader::new(target.clone(), target.client().unwrap(), TIMEOUT);
    let ledger = Ledger::default();
    let job = reader.client.submit(NewJob { handler: "echo".into(), ..NewJob::default() }, TIMEOUT).await.unwrap();
    ledger.add(job.id, job.index);
    cluster.until("jobs --state completed", "echo").await;
    let clean = Tally { acknowledged: 1, completed: 1, ..Tally::default() };
    assert_eq!(ledger.final_check(&reader, TIMEOUT).await, clean);

    // Add a job that the cluster never had. The ledger must report it as lost.
    ledger.add(job.id + 1, job.index);
    let planted = Tally { acknowledged: 2, lost: 1, ..clean };
    assert_eq!(ledger.final_check(&reader, TIMEOUT).await, planted);

    cluster.run("purge --state completed");
    assert!(cluster.call(&["job", &job.id.to_string()]).code != 0);
    assert_eq!(ledger.final_check(&reader, TIMEOUT).await, planted);

    ledger.add(job.id + 2, job.index);
    cluster.run("down");
    let unconfirmed = Tally { acknowledged: 3, is_unconfirmed: true, ..planted };
    assert_eq!(ledger.final_check(&reader, Duration::from_millis(100)).await, unconfirmed);
}
