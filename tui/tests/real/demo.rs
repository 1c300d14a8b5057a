//! The demo in a real terminal, with its nodes in tabs and panes.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use raftdeck_admin::{
    connect::Target,
    launch::{ClusterDirectory, process::Process},
    list::Reader,
    load::ledger::{Ledger, Tally},
};
use raftdeck_shared::{cluster::Timing, system, wire::NewJob};
use raftdeck_test_support::{
    admission,
    cluster::Cluster,
    directory::TestDirectory,
    process, report,
    wait::{block_for, wanted},
};
use rustix::{
    fs::statvfs,
    process::{Signal, kill_process},
};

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

    fn nodes(&self) -> Vec<Process> {
        let directory = self.directories().iter().find_map(|dir| ClusterDirectory::open(dir).ok()).unwrap();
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
    assert!(demo.second_terminal("kill n2").starts_with("error: no cluster"), "only --demo addresses it");
    assert!(demo.second_terminal("--demo kill n2").starts_with("n2 killed"));
    demo.shows("n2 was killed; enter closes this");
    assert!(demo.second_terminal("restart n2 --demo").contains("n2 restarted"));
    demo.terminal.until("n2 in its pane", |screen| !screen.contains("enter closes this"));
    let nodes = demo.nodes();

    demo.terminal.keys(&["q"]);
    let screen = demo.shows("ended 0");
    assert!(screen.contains("You injected 1 fault:\n  kill n2\n"), "{screen}");
    assert!(screen.contains("Verdict: no job was lost, and none completed twice."), "{screen}");
    assert!(!nodes.iter().any(Process::is_alive));
    assert_eq!(demo.directories(), [] as [PathBuf; 0]);
}

#[test]
fn without_tmpdir_the_demo_is_in_memory_and_a_second_terminal_finds_it() {
    let memory = Path::new("/dev/shm");
    let has_room = statvfs(memory).is_ok_and(|space| space.f_bavail * space.f_frsize >= 2 << 30);
    if !system::is_in_memory(memory) || !has_room {
        return report::skip("it needs 2 GiB in /dev/shm");
    }
    admission::alone();
    let Some(terminal) = Terminal::open("demo-memory", (120, 40)) else { return };
    terminal.run(&format!("env -u TMPDIR XDG_CONFIG_HOME=/nowhere {RAFTDECK} demo --nodes 1; echo ended $?"));
    terminal.until("the console", |screen| screen.contains("Try this"));

    // Other demos may run on this machine, so this one is found by its node.
    let own_processes = system::with_descendants([terminal.child().as_raw_pid().cast_unsigned()]);
    let is_own = |directory: &ClusterDirectory| {
        directory.process(&directory.file.nodes[0]).is_some_and(|node| own_processes.contains(&node.pid))
    };
    let paths = fs::read_dir(memory).unwrap().map(|entry| entry.unwrap().path());
    let directory = paths.filter_map(|path| ClusterDirectory::open(&path).ok()).find(is_own).unwrap();
    assert!(directory.file.timing.election_min_ms > Timing::default().election_max_ms);

    // With several demos, the error names the directory of each.
    let output = process::command(RAFTDECK).args(["--demo", "status"]).env_remove("TMPDIR").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let address = directory.file.nodes[0].api.to_string();
    assert!(text.contains(&address) || text.contains(directory.dir.to_str().unwrap()), "{text}");

    terminal.keys(&["4"]);
    terminal.until("a sent mail", |screen| {
        screen.lines().any(|line| line.contains("send_mail") && line.contains("completed"))
    });
    terminal.keys(&["q"]);
    terminal.until("the end", |screen| screen.contains("ended 0"));
    assert!(!directory.dir.exists());
}

#[test]
fn without_a_terminal_the_demo_kills_its_leader_and_loses_no_job() {
    admission::alone();
    let output = Cluster::call_elsewhere(&["demo", "--seconds", "5", "--json"]);
    assert!(output.code == 0 && output.out.contains("killing the leader"), "{output:?}");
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
