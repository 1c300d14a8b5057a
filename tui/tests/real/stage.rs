//! Plays the demonstrations from the faults guide by keyboard alone, on real nodes in slow motion, in an 80x24
//! terminal.
//!
//! The clock is stopped whenever a key acts on the cluster, and only advances in steps, so that no key races a timer.

use std::fs;

use raftdeck_shared::{
    etcd::etcdserverpb::{PutRequest, kv_client::KvClient},
    wire::{ObserveRequest, StatusRequest, observe_event::Event},
};
use raftdeck_test_support::{
    admission,
    cluster::Cluster,
    directory::TestDirectory,
    wait::{block_for, wanted},
};
use rustix::process::{Signal, kill_process};

use super::terminal::{TIMEOUT, Terminal, console};

pub(super) struct Stage {
    pub(super) terminal: Terminal,
}

/// The nodes that have a role in the rows of their logs.
fn nodes_with(screen: &str, role: &str) -> Vec<String> {
    (1..=9).map(|id| format!("n{id}")).filter(|name| screen.contains(&format!("{name} {role}"))).collect()
}

/// Counts the logs that have an entry with this name, and have committed up to its index.
fn committed_on(screen: &str, entry: &str, index: u64) -> usize {
    let rest_of_rows = screen.lines().filter_map(|row| Some(row.split_once(entry)?.1));
    let commits = rest_of_rows.filter_map(|rest| rest.split_whitespace().find_map(|word| word.parse::<u64>().ok()));
    commits.filter(|commit| *commit >= index).count()
}

impl Stage {
    fn open(name: &str, nodes: usize) -> Option<(Stage, Cluster)> {
        // With their short ticks, these nodes need a core to themselves.
        admission::alone();
        let terminal = Terminal::open(name, (80, 24))?;
        let cluster = Cluster::slow_motion(nodes, &[("RAFTDECK_EXECUTOR_CONCURRENCY", "0")]);
        // The nodes that the console restarts have no workers either.
        terminal.run(&format!("export RAFTDECK_EXECUTOR_CONCURRENCY=0; {}", console(&cluster, "")));
        Some((Stage::stopped(terminal, nodes), cluster))
    }

    /// Starts the slow demo, which keeps its data below `temporary`.
    pub(super) fn demo(name: &str, nodes: usize, size: (u16, u16), temporary: &TestDirectory) -> Option<Stage> {
        admission::alone();
        let terminal = Terminal::open(name, size)?;
        let environment = format!("XDG_CONFIG_HOME=/nowhere TMPDIR={}", temporary.path().display());
        let program = env!("CARGO_BIN_EXE_raftdeck");
        terminal.run(&format!("clear; {environment} {program} demo --slow --nodes {nodes}; echo ended $?"));
        Some(Stage::stopped(terminal, nodes))
    }

    /// Takes over a console that is starting, stops its clock, and steps through the first election.
    fn stopped(terminal: Terminal, nodes: usize) -> Stage {
        let stage = Stage { terminal };
        // The footer offers this key once a node has reported its clock. Before that, `p` would only pause the screen.
        stage.shows("p stop time");
        stage.terminal.keys(&["p", "+"]);
        stage.step_until("all followers, with the first entries committed", |screen| {
            nodes_with(screen, "follower").len() == nodes - 1 && committed_on(screen, "no-op", 2) == nodes
        });
        stage
    }

    /// An election may need several terms of ten seconds each.
    #[track_caller]
    pub(super) fn until(&self, what: &str, condition: impl Fn(&str) -> bool) -> String {
        block_for(what, 3 * TIMEOUT, || wanted(self.terminal.screen(), |screen| condition(screen)))
    }

    #[track_caller]
    pub(super) fn shows(&self, text: &str) -> String {
        self.until(text, |screen| screen.contains(text))
    }

    /// Steps the clock until the screen meets the condition, and returns the screen once the clock has stopped again.
    #[track_caller]
    pub(super) fn step_until(&self, what: &str, condition: impl Fn(&str) -> bool) -> String {
        let found = self.until(what, |screen| {
            let fits = condition(screen);
            if !fits && screen.contains("STOPPED") {
                self.terminal.keys(&["]"]);
            }
            fits
        });
        self.shows("STOPPED");
        found
    }

    #[track_caller]
    pub(super) fn step_to(&self, text: &str) -> String {
        self.step_until(text, |screen| screen.contains(text))
    }

    /// Steps on to a leader, and returns it with a follower.
    #[track_caller]
    pub(super) fn leader_and_follower(&self) -> (String, String) {
        let has_both = |screen: &str| ["LEADER", "follower"].iter().all(|role| !nodes_with(screen, role).is_empty());
        let screen = self.step_until("a leader", has_both);
        (nodes_with(&screen, "LEADER").remove(0), nodes_with(&screen, "follower").remove(0))
    }

    /// Selects a node, and presses a key.
    pub(super) fn on(&self, node: &str, key: &str) {
        // The cards move in a partition, but the rows of the overview stay in order.
        let down = vec!["Down"; node[1..].parse::<usize>().unwrap() - 1];
        self.terminal.keys(&[&["v", "g"], &down[..], &["v", key]].concat());
    }

    #[track_caller]
    pub(super) fn confirm(&self) {
        let screen = self.shows("Do it");
        match screen.split_once(" to continue:").and_then(|(before, _)| before.rsplit_once("type ")) {
            Some((_, phrase)) => self.terminal.run(phrase),
            None => self.terminal.keys(&["y"]),
        }
        self.until("the question to close", |screen| !screen.contains("Confirm"));
    }

    #[track_caller]
    fn kill(&self, node: &str) {
        self.on(node, "K");
        self.confirm();
        self.shows(&format!("{node} DOWN"));
    }

    #[track_caller]
    fn restart(&self, node: &str) {
        self.on(node, "r");
        self.shows(&format!("{node} follower"));
    }

    fn submit_to(&self, node: &str) {
        self.on(node, "s");
        self.terminal.keys(&["Enter"]);
    }
}

#[test]
#[ignore = "needs the whole machine; the cut-off leader uses the same keys"]
fn the_leader_dies() {
    let Some((stage, _cluster)) = Stage::open("leader-dies", 5) else { return };
    let (old, _) = stage.leader_and_follower();
    stage.kill(&old);
    let (new, _) = stage.leader_and_follower();
    stage.step_until("the votes", |screen| screen.matches(&format!("voted for {new}")).count() >= 2);
    // The replay skips the standstills and is short, so it is paused at once to be seen.
    stage.terminal.keys(&["E", "p"]);
    let beginning = stage.shows("‖ PAST");
    assert!(!beginning.contains(&format!("{new} LEADER")), "{beginning}");
    stage.terminal.keys(&["p"]);
    stage.until("the end of the replay", |screen| {
        screen.contains("‖ PAST") && screen.contains(&format!("{new} wins term"))
    });
    stage.terminal.keys(&["L"]);
    stage.submit_to(&new);
    stage.step_to("committed, on 4 of 5. Client was told: accepted");
}

#[test]
fn a_cut_off_leader_takes_a_job_and_loses_it() {
    let Some((stage, cluster)) = Stage::open("split-brain", 5) else { return };
    let (old, follower) = stage.leader_and_follower();
    stage.on(&follower, "Space");
    stage.on(&old, "Space");
    stage.terminal.keys(&["x"]);
    stage.confirm();
    stage.shows(&format!("{old} stale leader"));
    stage.submit_to(&old);
    stage.shows("stored on 1 of 5, not committed");
    stage.step_to("on 2 of 5, will be overwritten. Client was told: unknown");
    stage.terminal.keys(&["H"]);
    stage.step_to("overwritten, never committed. Client was told: unknown");
    assert!(cluster.call(&["status"]).out.contains("time is stopped"));
    let waiting = cluster.call(&["jobs"]);
    assert!(waiting.err.contains("time is stopped"), "{waiting:?}");
    stage.terminal.keys(&["4"]);
    stage.shows("this read waits while time is stopped");
}

#[test]
#[ignore = "needs the whole machine; the cut-off leader uses the same keys"]
fn the_quorum_is_lost_and_returns() {
    let Some((stage, _cluster)) = Stage::open("no-quorum", 3) else { return };
    let (old, follower) = stage.leader_and_follower();
    stage.kill(&follower);
    let (_, last) = stage.leader_and_follower();
    stage.kill(&old);
    stage.shows("No quorum");
    stage.step_to(&format!("{last} asks for pre-votes in vain"));
    stage.submit_to(&last);
    stage.step_to("Client was told: refused");
    stage.restart(&old);
    stage.submit_to(&stage.leader_and_follower().0);
    stage.step_to("committed, on 2 of 3. Client was told: accepted");
}

#[test]
#[ignore = "needs the whole machine; the cut-off leader uses the same keys"]
fn a_node_with_a_stale_log_is_refused_votes() {
    let Some((stage, _cluster)) = Stage::open("stale-log", 3) else { return };
    let (old, stale) = stage.leader_and_follower();
    stage.kill(&stale);
    let (_, current) = stage.leader_and_follower();
    stage.submit_to(&old);
    stage.step_to("committed, on 2 of 3");
    stage.kill(&old);
    // Stop the up-to-date node from sending, so that it cannot win before the stale node has asked for votes.
    stage.on(&current, "X");
    stage.terminal.keys(&["Enter"]);
    stage.confirm();
    stage.shows("one-way cut");
    stage.restart(&stale);
    stage.step_to(&format!("{current} would not vote for {stale}: the log of {stale} is behind its own"));
    stage.terminal.keys(&["H"]);
    assert_eq!(stage.leader_and_follower(), (current, stale));
}

#[test]
#[ignore = "needs the whole machine; the cut-off leader uses the same keys"]
fn a_one_way_cut_deposes_the_leader_and_time_runs_again_when_the_console_dies() {
    let Some((stage, cluster)) = Stage::open("one-way", 5) else { return };
    let (old, _) = stage.leader_and_follower();
    stage.on(&old, "X");
    stage.terminal.keys(&["Enter"]);
    stage.confirm();
    stage.shows("cannot send");
    stage.shows(&format!("one-way cut {old} -> "));
    assert_ne!(stage.leader_and_follower().0, old);
    stage.step_to(&format!("{old} follower"));

    // Kill the console while the clock is stopped. The clock must restart by itself, or the next job cannot run.
    stage.terminal.keys(&["H"]);
    stage.until("the end of the cut", |screen| !screen.contains("cannot send"));
    kill_process(stage.terminal.child(), Signal::KILL).unwrap();
    cluster.run("submit echo alone");
}

#[test]
fn x_differs_on_the_sides_of_a_cut_until_it_heals() {
    let temporary = TestDirectory::for_programs();
    let Some(stage) = Stage::demo("write-x", 3, (80, 24), &temporary) else { return };
    let cards_with = |screen: &str, value: &str| {
        let cards =
            screen.lines().skip_while(|row| !row.contains("─ Cluster")).take_while(|row| !row.contains("─ Logs"));
        let cards = cards.filter(|row| row.contains("timer") || row.contains(" of "));
        cards.map(|row| row.replace("write x=", "").matches(&format!(" {value} ")).count()).sum::<usize>()
    };
    // The state of a call is in the row below its name.
    let has_call = |screen: &str, name: &str, state: &str| {
        let rows = Vec::from_iter(screen.lines().skip(2).take(2));
        let column = rows[0].rfind(&format!("  {name}")).map(|start| rows[0][..start].chars().count() + 2);
        column.is_some_and(|column| String::from_iter(rows[1].chars().skip(column)).starts_with(state))
    };
    let step_to_call = |name: String, state: &str| stage.step_until(&name, |screen| has_call(screen, &name, state));
    let (old, follower) = stage.leader_and_follower();
    stage.on(&follower, "w");
    stage.step_until("x=1 on all cards", |screen| screen.contains("✓ done") && cards_with(screen, "x=1") == 3);
    stage.on(&follower, "a");
    step_to_call(format!("read at {follower}"), "✓ x=1");

    stage.on(&old, "x");
    stage.shows(&format!("{old} stale leader"));
    stage.on(&old, "w");
    step_to_call(format!("write x=2 at {old}"), "○ waiting for a majority");
    let (new, _) = stage.leader_and_follower();
    stage.on(&new, "w");
    step_to_call(format!("write x=3 at {new}"), "✓ done");
    stage.on(&new, "a");
    let screen = step_to_call(format!("read at {new}"), "✓ x=3");
    assert!(screen.contains(&format!("{old} stale leader")), "{screen}");
    stage.on(&old, "a");
    step_to_call(format!("local read at {old}"), "! x=1, stale");
    step_to_call(format!("read at {old}"), "✗ refused");

    stage.terminal.keys(&["H"]);
    stage.step_to(&format!("The check passes: {old} overwrites its log"));
    stage.step_until("x=3 on all cards", |screen| cards_with(screen, "x=3") == 3);
    stage.terminal.keys(&["q"]);
    assert!(stage.shows("ended 0").contains(&format!("You injected 1 fault:\n  cut {old}")));
}

#[test]
fn two_marked_nodes_split_the_vote() {
    let Some((stage, _cluster)) = Stage::open("split-vote", 5) else { return };
    let (old, _) = stage.leader_and_follower();
    stage.kill(&old);
    for follower in &nodes_with(&stage.terminal.screen(), "follower")[..2] {
        stage.on(follower, "Space");
    }
    stage.terminal.keys(&["c"]);
    stage.confirm();
    stage.until("two candidates", |screen| nodes_with(screen, "CANDIDATE").len() == 2);
    stage.step_to("Nobody gets 3 votes");
    stage.leader_and_follower();
}

#[test]
fn steps_stop_at_a_snapshot() {
    let Some((stage, _cluster)) = Stage::open("snapshot", 3) else { return };
    let (leader, follower) = stage.leader_and_follower();
    stage.kill(&follower);
    stage.submit_to(&leader);
    stage.step_to("Client was told: accepted");
    stage.terminal.run(&format!(":snapshot {leader}"));
    stage.confirm();
    stage.step_to("snapshot up to");
    stage.restart(&follower);
    stage.step_to(&format!("{leader} no longer has the entries that {follower} lacks"));
    stage.step_to("InstallSnapshot");
    stage.step_to("The snapshot is the state after entry");
    stage.step_to(&format!("{follower} takes the leader's snapshot"));
}

#[test]
fn a_node_joins_step_by_step_through_two_majorities() {
    let temporary = TestDirectory::for_programs();
    let Some(stage) = Stage::demo("joint", 3, (120, 40), &temporary) else { return };
    stage.terminal.run("An4");
    stage.shows("the preview waits while time is stopped");
    stage.step_to("Do it");
    stage.confirm();
    stage.step_to("n4 is a learner");
    let screen = stage.step_to("OLD VOTERS");
    assert!(["needs 2 of 3", "needs 3 of 4", "old+new"].iter().all(|text| screen.contains(text)), "{screen}");
    stage.step_to("n4 joined: 3 → 4 voters");
}

#[test]
fn a_late_write_at_the_old_leader_does_not_return_after_the_heal() {
    let Some((stage, cluster)) = Stage::open("late-write", 3) else { return };
    let (old, _) = stage.leader_and_follower();
    stage.on(&old, "x");
    stage.confirm();
    stage.shows(&format!("{old} stale leader"));
    let (new, _) = stage.leader_and_follower();
    stage.on(&old, "w");
    stage.step_to("waiting for a majority");
    stage.on(&new, "w");
    stage.step_to("✓ done");
    stage.terminal.keys(&["H"]);
    stage.step_until("the end of both writes", |screen| !screen.contains("waiting for a majority"));
    stage.terminal.keys(&["p"]);
    assert_eq!(cluster.run("keys get x").trim(), "2");
}

#[test]
fn a_failover_in_slow_motion_adds_one_entry_and_the_nodes_still_run_jobs() {
    admission::alone();
    let cluster = Cluster::slow_motion(3, &[]);
    let leader = || {
        let status: serde_json::Value = serde_json::from_str(&cluster.call(&["status", "--json"]).out).ok()?;
        let leader = status["nodes"].as_array()?.iter().find(|node| node["role"] == "leader")?;
        Some((leader["name"].as_str()?.to_owned(), leader["last"].as_u64()?))
    };
    let (old, _) = block_for("a leader", TIMEOUT, || leader().ok_or("none".into()));
    cluster.run(&format!("kill {old}"));
    block_for("the next leader", 3 * TIMEOUT, || wanted(leader(), |leader| leader.is_some()));
    let entries = cluster.run("entries");
    assert!(!entries.contains("session") && !entries.contains("claim"), "{entries}");
    assert!(cluster.run("submit echo hello --wait").contains("completed"));
}

/// Returns what a node's stream of observations says about `x`: the applied value, and those in the log.
async fn reported_x(cluster: &Cluster, node: usize) -> (Option<String>, Vec<String>) {
    let mut events = cluster.admin(node).observe(ObserveRequest::default()).await.unwrap().into_inner();
    let Some(Event::Snapshot(status)) = events.message().await.unwrap().unwrap().event else { panic!("no status") };
    (status.x, status.entries.into_iter().filter_map(|entry| entry.x).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_nodes_in_slow_motion_report_a_value_and_only_that_of_x() {
    let slow = Cluster::slow_motion(1, &[]);
    let fast = Cluster::with_options("--nodes 1 --enable-faults");
    for cluster in [&slow, &fast] {
        cluster.wait_for_leader().await;
        cluster.run("keys put x 7");
        cluster.run("keys put y secret");
    }
    assert_eq!(reported_x(&slow, 0).await, (Some("7".into()), vec!["7".into()]));
    assert_eq!(reported_x(&fast, 0).await, (None, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_forwards_a_write_once_however_long_the_clock_stands() {
    let cluster = Cluster::slow_motion(3, &[("RAFTDECK_EXECUTOR_CONCURRENCY", "0")]);
    let leader = cluster.wait_for_leader().await.node as usize - 1;
    let follower = cluster.file.nodes[(leader + 1) % 3].api.to_string();
    let mut keys = KvClient::new(cluster.credentials().channel(&follower).unwrap());
    let put = |value: &'static str| PutRequest { key: "x".into(), value: value.into(), ..PutRequest::default() };
    keys.put(put("1")).await.unwrap();

    // The setting expires after five seconds, which is longer than a client's usual attempt.
    let setting = cluster.admin(leader).status(StatusRequest::default()).await.unwrap().into_inner().clock.unwrap();
    let stop = setting.continued(raftdeck_text::now_ms(), 0);
    for node in 0..3 {
        cluster.admin(node).set_clock(stop).await.unwrap();
    }
    keys.put(put("2")).await.unwrap();
    assert_eq!(reported_x(&cluster, leader).await.1, ["1", "2"]);
}

#[test]
fn typed_lines_run_as_a_scenario_on_real_and_on_simulated_nodes() {
    let cluster = Cluster::with_options("--nodes 3 --enable-faults");
    let file = cluster.path("typed.scn").display().to_string();
    let lines = "cluster 3\nlead n1\nraftdeck submit echo '{\"to\": \"#1\"}' --queue typed\nexpect client 1 done\n\
        submit echo again --node {follower}\nuntil client 2 refused\n  expect no leader\n\
        let old = {leader}\nkill leader\nuntil leader not {old}\nrestart {old}\nuntil equal\n\
        cut n1 / n2 / n3\nuntil no leader\nheal\nuntil a leader\n\
        freeze {follower}\nlink n1 n2 --delay 5ms\nsubmit echo third\nheal\nuntil equal\n\
        let lone = {follower}\ncut {lone} --for 1s\nsubmit echo fourth\nuntil equal\nexpect client 4 done\n";
    fs::write(&file, lines).unwrap();
    for output in [cluster.call(&["scenario", &file]), Cluster::call_elsewhere(&["sim", &file])] {
        assert_eq!(output.code, 0, "{output:?}");
        assert!(output.err.contains("line 7: \"expect no leader\" is not run, because it is indented"), "{output:?}");
    }
    assert!(cluster.run("job 1").contains("#1"));

    fs::write(&file, "cluster 3\nkill n1\ndisk n2 --stall soon\n").unwrap();
    let refused = cluster.call(&["scenario", &file]);
    assert!(refused.err.contains("line 3: ") && refused.out.is_empty(), "{refused:?}");
}
