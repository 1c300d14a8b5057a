//! The console in a real terminal (of tmux) with real nodes: what it shows, and that it restores the terminal.

use std::fs;

use raftdeck_test_support::{
    cluster::{Cluster, kill_9},
    wait::{wait_for, wanted},
};
use rustix::process::{Pid, Signal, kill_process};

use super::terminal::{TIMEOUT, Terminal, console};

/// Counts the nodes of the overview that answer, and whose logs agree.
fn in_sync(screen: &str) -> usize {
    screen.matches(" in sync ").count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dumb_terminal_gets_one_line_instead_of_the_console() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = Terminal::open("dumb", (160, 30)) else { return };
    terminal.run(&console(&cluster, "").replace("clear; ", "TERM=dumb "));
    terminal.until("the refusal", |screen| screen.contains("and TERM is dumb; use: raftdeck watch"));
}

/// The console is quit, ended by a signal, suspended, resized, or panics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_terminal_is_restored_however_the_console_ends() {
    let cluster = Cluster::start(1, "");
    let Some(terminal) = Terminal::open("exits", (100, 30)) else { return };
    let directory = cluster.path("");
    let before = terminal.settings(&directory);
    for exit in ["q", "TERM", "HUP", "INT", "ctrl-c", "ctrl-z", "panic", "panic in a task", "resize"] {
        let panics = if exit == "panic" { "here" } else { "beside" };
        terminal.run(&format!("export RAFTDECK_TEST_PANIC={panics}; {}", console(&cluster, "")));
        terminal.until("the console", |screen| screen.contains("LIVE"));
        match exit {
            "panic" | "panic in a task" => {
                terminal.keys(&["F12"]);
                terminal
                    .until("the panic message", |screen| screen.contains("panicked at") && screen.contains("asked to"));
            }
            // The sizes change too fast for each to be drawn, and the last ones are too small for any view.
            "resize" => {
                for size in [(200, 60), (40, 10), (61, 17), (2, 2), (120, 40), (30, 50), (5, 3)] {
                    terminal.resize(size);
                    terminal.keys(&["z", "Tab"]);
                }
                // Resize to a new width, so that we can see when the last resize was handled. If a key arrives together
                // with a resize, crossterm only reads it after the next key.
                terminal.resize((104, 30));
                let is_border = |line: &str| line.chars().count() == 104 && line.ends_with('╮');
                terminal.until("the console in its last size", |screen| {
                    screen.contains("quit") && screen.lines().any(is_border)
                });
                terminal.assert_responds();
                terminal.keys(&["q"]);
            }
            "TERM" => kill_process(terminal.child(), Signal::TERM).unwrap(),
            "HUP" => kill_process(terminal.child(), Signal::HUP).unwrap(),
            "INT" => kill_process(terminal.child(), Signal::INT).unwrap(),
            "ctrl-c" => terminal.keys(&["C-c"]),
            "ctrl-z" => {
                terminal.keys(&["C-z"]);
                terminal.until("the shell", |screen| screen.contains("Stopped") && !screen.contains("LIVE"));
                assert_eq!(terminal.settings(&directory), before, "while the console is suspended");
                terminal.run("clear; fg");
                terminal.until("the console again", |screen| screen.contains("LIVE"));
                terminal.keys(&["q"]);
            }
            key => terminal.keys(&[key]),
        }
        terminal.until("the shell", |screen| screen.contains("ready>") && !screen.contains("LIVE"));
        assert_eq!(terminal.settings(&directory), before, "after {exit}");
        let modes = terminal.tmux(&["display-message", "-p", "#{alternate_on} #{cursor_flag} #{mouse_any_flag}"]);
        assert_eq!(
            String::from_utf8_lossy(&modes.stdout).trim(),
            "0 1 0",
            "after {exit}: alternate screen, cursor, mouse"
        );
    }
}

/// The leader is killed, the console shows the election, and a node joins. The recording shows the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_and_a_recording_show_an_election_and_a_new_node() {
    let cluster = Cluster::start(3, "");
    let Some(terminal) = Terminal::open("election", (120, 40)) else { return };
    let file = cluster.path("election.jsonl");
    let mut recorder = cluster.command(&["record", file.to_str().unwrap()]).spawn().unwrap();
    terminal.run(&console(&cluster, ""));
    terminal.until("three live nodes", |screen| screen.contains("LIVE") && in_sync(screen) == 3);

    let leader = cluster.wait_for_leader().await;
    kill_9([leader.pid]);
    terminal.until("the loss", |screen| screen.contains(&format!("lost {}", leader.name)));
    let next = cluster.wait_for_leader().await;
    terminal.until("the next leader", |screen| screen.contains(&format!("{} leads term {}", next.name, next.term)));
    terminal.keys(&["3", "m"]);
    let title = format!("Votes for term {}", next.term);
    // The times of the votes. The screen may be captured while it is drawn, with rows of the previous view below.
    let votes = |screen: &str| -> Vec<String> {
        let votes = screen.lines().filter(|row| row.contains("RequestVote: yes"));
        votes.filter_map(|row| Some(row.trim_start_matches('│').split_whitespace().next()?.to_owned())).collect()
    };
    let is_drawn = |screen: &str| screen.contains(&title) && !votes(screen).is_empty();
    let election = terminal.until("the votes", is_drawn);
    terminal.keys(&["3"]);
    terminal.until("the episode", |screen| {
        screen.lines().any(|line| line.contains(&format!("{} went down", leader.name)) && line.contains("still down"))
    });

    cluster.up();
    let output = cluster.call(&["add", "n4"]);
    assert_eq!(output.code, 0, "{output:?}");
    terminal.keys(&["1"]);
    terminal.until("the new node", |screen| in_sync(screen) == 4 && screen.contains("n4"));
    terminal.keys(&["{"]);
    terminal.until("playback", |screen| screen.contains("PAST"));
    terminal.keys(&["L"]);
    terminal.until("the live view", |screen| screen.contains("LIVE") && !screen.contains("PAST"));
    terminal.keys(&["q"]);
    terminal.until("the shell", |screen| screen.contains("ready>") && !screen.contains("LIVE"));

    // The recorder has its own connections and may find the new node later.
    let first_status = "\"node\":[3,{\"snapshot\"";
    wait_for("n4 in the recording", TIMEOUT, async || {
        wanted(fs::read_to_string(&file)?, |text| text.contains(first_status))
    })
    .await;
    kill_process(Pid::from_child(&recorder), Signal::INT).unwrap();
    assert!(recorder.wait().unwrap().success());
    terminal.run(&console(&cluster, &format!("replay {}", file.display())));
    terminal.until("the replay", |screen| screen.contains("REPLAY"));
    terminal.keys(&["L"]);
    terminal.until("the end of the recording", |screen| {
        screen.lines().any(|row| row.contains(" n4 ") && row.contains(" in sync "))
    });
    terminal.keys(&["3", "m"]);
    let cast = votes(&election);
    // More votes may have arrived after the live screen was captured, so the recording can have more of them.
    terminal.until("the same votes", |screen| cast.iter().all(|at| votes(screen).contains(at)));
    terminal.keys(&["q"]);
}

/// The console runs a scenario step by step, back, and to its end. In a pipe, `sim` prints the transcript.
#[test]
fn a_simulation_runs_step_by_step_and_to_its_end() {
    let Some(terminal) = Terminal::open("sim", (120, 40)) else { return };
    let directory = tempfile::tempdir().unwrap();
    let before = terminal.settings(directory.path());
    let binary = env!("CARGO_BIN_EXE_raftdeck");
    let scenario = "../node/crates/sim/scenarios/leader_cut_off_acknowledges_nothing.scn";
    let scenario = format!("{}/{scenario}", env!("CARGO_MANIFEST_DIR"));
    terminal.run(&format!("clear; XDG_CONFIG_HOME=/nowhere LC_ALL=C.UTF-8 {binary} sim {scenario} --seed 7"));
    terminal.until("the start of the simulation", |screen| {
        screen.contains("SIM seed 7 0.000s") && screen.contains("no leader yet")
    });
    terminal.keys(&[":", "until leader", "Enter"]);
    terminal.until("a leader", |screen| screen.contains("n1 leads term 1") && screen.contains("SIM seed 7 0.002s"));
    terminal.keys(&["{"]);
    terminal.until("the previous event", |screen| !screen.contains("n1 leads") && screen.contains("SIM seed 7 0.0"));
    terminal.keys(&["L"]);
    terminal.until("the latest simulated time", |screen| screen.contains("n1 leads term 1"));
    terminal.keys(&["p", "+"]);
    terminal.until("the end of the simulation", |screen| screen.contains("the scenario is over"));
    terminal.until("its last line, which the toast has covered", |screen| screen.contains("expect equal: holds"));
    terminal.keys(&["K"]);
    terminal.until("a refusal", |screen| screen.contains("kill: a simulation takes its faults from its scenario"));
    terminal.keys(&["q"]);
    terminal.until("the shell", |screen| screen.contains("ready>") && !screen.contains("SIM seed"));
    assert_eq!(terminal.settings(directory.path()), before);
    terminal.run(&format!("clear; {binary} sim {scenario} --seed 7 | grep expect"));
    terminal.until("the transcript", |screen| screen.contains("expect equal") && !screen.contains("SIM seed"));
}

/// Nodes are suspended, cut off, killed, and restarted at another address; the console shows it and responds to keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_responds_while_nodes_fail_and_move() {
    let mut cluster = Cluster::start(3, "");
    let Some(terminal) = Terminal::open("nodes", (120, 40)) else { return };
    terminal.run(&console(&cluster, ""));
    let live = |count: usize| move |screen: &str| in_sync(screen) == count;
    terminal.until("three live nodes", live(3));

    let leader = cluster.wait_for_leader().await;
    let follower = cluster.all_statuses().await.into_iter().find(|s| s.node != leader.node).unwrap();
    let pid = Pid::from_raw(i32::try_from(follower.pid).unwrap()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    terminal.until_console("the suspended node", live(2));
    terminal.assert_responds();
    kill_process(pid, Signal::CONT).unwrap();
    terminal.until_console("the node that continues", live(3));

    let output = cluster.call(&["cut", &follower.name, "--for", "60s"]);
    assert_eq!(output.code, 0, "{output:?}");
    terminal.until_console("the cut", |screen| screen.contains("cut off (injected)"));
    terminal.assert_responds();
    assert_eq!(cluster.call(&["heal"]).code, 0);
    terminal.until_console("the healed links", |screen| !screen.contains("cut off (injected)"));

    kill_9([follower.pid]);
    terminal.until_console("the killed node", live(2));
    // The node restarts at another address, which the console learns from a leader with the new cluster file.
    let api = cluster.ports.api(9);
    let old = cluster.file.node(&follower.name).unwrap().api.to_string();
    let text = fs::read_to_string(cluster.path("cluster.toml")).unwrap();
    assert!(text.contains(&old));
    fs::write(cluster.path("cluster.toml"), text.replace(&old, &api.to_string())).unwrap();
    cluster.reload();
    cluster.up();
    terminal.assert_responds();
    for other in cluster.file.nodes.iter().filter(|n| n.name != follower.name) {
        let output = cluster.call(&["restart", &other.name]);
        assert_eq!(output.code, 0, "{output:?}");
    }
    terminal.until_console("the node at its new address", live(3));
    terminal.assert_responds();

    let pids: Vec<u32> = cluster.all_statuses().await.iter().map(|s| s.pid).collect();
    kill_9(pids);
    terminal.until_console("the loss of all nodes", |screen| screen.contains("No node answers"));
    terminal.assert_responds();
    cluster.up();
    terminal.until_console("all restarted nodes", live(3));
    terminal.keys(&["q"]);
    terminal.until("the shell", |screen| screen.contains("ready>") && !screen.contains("LIVE"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_follows_the_selected_group() {
    let cluster = Cluster::start(2, "[groups]\ncount = 2\nreplicas = 1\n");
    cluster.run("submit echo --queue mail hello");
    let Some(terminal) = Terminal::open("groups", (120, 40)) else { return };
    terminal.run(&console(&cluster, ""));
    terminal.until("the groups", |screen| screen.contains("2 groups: 2 ok"));
    terminal.run(":group g2");
    let expected = ["g2: Events", "no replica", "wins term"];
    terminal.until("an earlier election of g2", |screen| expected.iter().all(|text| screen.contains(text)));
    terminal.keys(&["5"]);
    terminal
        .until("the queue of g2", |screen| screen.lines().any(|row| row.contains(" mail ") && row.contains(" g2 ")));
    let frozen = cluster.call(&["freeze", "n1", "--for", "1ms"]).err;
    assert!(frozen.contains("NO QUORUM in g") && frozen.contains("quorum in 1 of 2 groups"), "{frozen}");
}
