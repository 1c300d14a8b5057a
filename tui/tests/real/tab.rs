//! A node in a real terminal, and what it reports about itself for the console.

use raftdeck_shared::wire::{FindKeysRequest, ProcessLogRequest};
use raftdeck_test_support::cluster::{Cluster, node_binary};
use rustix::process::{Pid, Signal, kill_process};

use super::terminal::Terminal;

/// Returns true if a banner has this text and this term in its last row.
fn shows(screen: &str, text: &str, term: u64) -> bool {
    screen.lines().any(|row| row.contains(text) && row.contains(&format!("term {term}")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tab_shows_the_state_of_its_node_and_keeps_its_history() {
    let cluster = Cluster::with_options("--nodes 1 --enable-faults");
    cluster.run("down");
    let Some(terminal) = Terminal::open("tab", (140, 100)) else { return };
    terminal.run(&format!("{} --dir {} up --tabs", env!("CARGO_BIN_EXE_raftdeck"), cluster.path("").display()));
    let windows = || String::from_utf8(terminal.tmux(&["list-windows", "-F", "#W"]).stdout).unwrap();
    terminal.until("the title of the leader", |_| windows().contains("n1 ★ T2"));
    terminal.tmux(&["select-window", "-t", ":1"]);
    cluster.run("submit echo x --wait");
    let expected = ["term 2  commit", "becomes leader of term 2", "runs job 1"];
    terminal.until("the state and the job", |screen| expected.iter().all(|text| screen.contains(text)));

    // Stop the terminal's output, which must not block the node.
    terminal.keys(&["C-s"]);
    cluster.run("freeze n1 --for 5m");
    cluster.run("heal");
    cluster.run("submit echo x --wait");
    terminal.keys(&["C-q"]);
    cluster.run("freeze n1 --for 5m");
    terminal.until("the title of a frozen node", |_| windows().contains("n1 frozen"));
    cluster.run("heal");

    let pid = Pid::from_raw(cluster.wait_for_leader().await.pid.cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    terminal.until("a stopped node", |screen| shows(screen, "n1 does not answer", 2) && windows().contains("n1 ?"));
    kill_process(pid, Signal::CONT).unwrap();
    terminal.until("its return", |screen| shows(screen, "n1 ★ leader", 2) && windows().contains("n1 ★ T2"));

    cluster.run("kill n1");
    terminal.until("the title of a killed node", |_| windows().contains("n1 down"));
    terminal.until("the banner of a killed node", |screen| screen.contains("█") && shows(screen, "n1 was killed", 2));
    terminal.until("the offer", |screen| screen.contains("r restarts"));
    terminal.keys(&["r"]);
    terminal.until("the next term", |_| windows().contains("n1 ★ T3"));
    let history = || String::from_utf8(terminal.tmux(&["capture-pane", "-p", "-S", "-"]).stdout).unwrap();
    terminal
        .until("both lives", |screen| screen.contains("leader of term 3") && history().contains("leader of term 2"));
    let log = cluster.run("logs -n 500");
    assert_eq!(log.matches("leader of term 3").count(), 1, "{log}");
    assert!(log.find("election for term 3").unwrap() < log.find("leader of term 3").unwrap(), "{log}");
    assert!(!cluster.log_of(0).contains('\x1b'), "the file is plain");
}

#[test]
fn the_terminal_of_a_node_that_was_started_by_hand_shows_how_it_ended() {
    let cluster = Cluster::with_options("--nodes 1 --enable-faults");
    cluster.run("down");
    let Some(terminal) = Terminal::open("by-hand", (80, 24)) else { return };
    let title = || String::from_utf8(terminal.tmux(&["display-message", "-p", "#T"]).stdout).unwrap();
    let until = |text: &str, term: u64, wanted_title: &str| {
        let is_leader = text.contains('★');
        terminal.until(text, |screen| {
            shows(screen, text, term) && screen.contains('★') == is_leader && title().trim() == wanted_title
        });
    };
    let until_leader = |term: u64| until("n1 ★ leader", term, &format!("n1 ★ T{term}"));
    terminal.run(&format!("ulimit -c 0; cd {}", cluster.path("").display()));
    let start = format!("{} --cluster cluster.toml --node n1 --data n1", node_binary().display());

    let endings: [&dyn Fn(); 4] = [
        &|| drop(cluster.run("kill n1")),
        &|| kill_process(terminal.child(), Signal::KILL).unwrap(),
        &|| terminal.keys(&["C-\\"]),
        &|| terminal.keys(&["C-c"]),
    ];
    for (term, end) in (2..).zip(endings) {
        terminal.run(&start);
        until_leader(term);
        end();
        until("n1 down", term, "n1 down");
    }

    terminal.run(&start);
    until_leader(6);
    terminal.keys(&["C-z"]);
    until("n1 was suspended", 6, "n1 suspended");
    terminal.run("fg");
    until_leader(6);
    terminal.keys(&["C-c"]);
    until("n1 down", 6, "n1 down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_gives_its_log_and_finds_keys_beyond_the_first_page() {
    let cluster = Cluster::start(1, "");
    let lines = cluster.admin(0).process_log(ProcessLogRequest {}).await.unwrap().into_inner().lines;
    assert!(lines.iter().any(|line| line.contains(&cluster.file.nodes[0].api.to_string())), "{lines:?}");

    let keys =
        raftdeck_shared::client::Keys::new(&cluster.credentials(), [cluster.file.nodes[0].api.to_string()]).unwrap();
    for number in 0..120 {
        keys.put(format!("k{number:03}"), format!("{} Value {number}", "x".repeat(50))).await.unwrap();
    }
    let find = async |from: &[u8], words: &[&str]| {
        let request = FindKeysRequest {
            from: from.to_vec().into(),
            without_keys: false,
            words: words.iter().map(|&w| w.into()).collect(),
        };
        cluster.admin(0).find_keys(request).await.map(tonic::Response::into_inner)
    };
    let first = find(b"", &[]).await.unwrap();
    let second = find(&first.next, &[]).await.unwrap();
    assert_eq!((first.keys.len(), second.keys.len(), second.next.len()), (100, 20, 0));
    let found = find(b"", &["value", "117"]).await.unwrap().keys;
    assert_eq!(Vec::from_iter(found.iter().map(|row| row.key.as_str())), ["k117"]);
    assert_eq!(find(b"", &["a"; 17]).await.unwrap_err().code(), tonic::Code::InvalidArgument);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_says_how_long_it_has_not_heard_a_leader() {
    let cluster = Cluster::start(3, "");
    let leader = cluster.wait_for_leader().await;
    let follower = cluster.all_statuses().await.into_iter().find(|status| status.node != leader.node).unwrap();
    cluster.run(&format!("cut {} --for 5m", follower.name));
    // Its election timer starts again several times in this time.
    cluster.node_until(follower.node, "a long silence", |status| status.heard_ms >= 5_000).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_a_tab_gets_the_settings_of_the_shell_that_restarts_it() {
    let cluster = Cluster::with_options("--nodes 1");
    cluster.run("down");
    let Some(terminal) = Terminal::open("tab-settings", (140, 100)) else { return };
    let binary = format!("{} --dir {}", env!("CARGO_BIN_EXE_raftdeck"), cluster.path("").display());
    terminal
        .run(&format!("{binary} up --tabs && umask 027 && RAFTDECK_MEMORY_BUDGET_MB=321 {binary} restart n1 --yes"));
    terminal.until("the restart", |screen| screen.contains("n1 restarted"));
    let node = cluster.wait_for_leader().await;
    assert_eq!(node.memory.unwrap().budget_bytes, 321 * raftdeck_shared::wire::MB);
    if cfg!(target_os = "linux") {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid)).unwrap();
        assert!(status.contains("Umask:\t0027"), "{status}");
    }
}

#[test]
fn panes_share_a_column_beside_the_caller_and_leave_the_layout_as_it_was() {
    let cluster = Cluster::with_options("--nodes 3");
    cluster.run("down");
    let Some(terminal) = Terminal::open("panes", (80, 48)) else { return };
    terminal.tmux(&["split-window", "-v", "-b", "-d", "cat"]);
    let panes = || {
        let sizes = terminal.tmux(&["list-panes", "-F", "#{pane_width}x#{pane_height}"]).stdout;
        Vec::from_iter(String::from_utf8(sizes).unwrap().lines().map(str::to_owned))
    };
    let before = panes();
    terminal.run(&format!("{} --dir {} up --panes", env!("CARGO_BIN_EXE_raftdeck"), cluster.path("").display()));
    terminal.until("the start", |screen| screen.contains("3 nodes started"));
    let [other, caller, nodes @ ..] = &panes()[..] else { panic!("too few panes") };
    assert_eq!((other, caller), (&before[0], &before[1].replace("80x", "60x")));
    assert!(nodes.len() == 3 && nodes.iter().all(|size| ["19x6", "19x7", "19x8"].contains(&&**size)), "{nodes:?}");
    cluster.run("down");
    terminal.until("the layout of before", |_| panes() == before);
}
