//! Tests a console that is opened after the events it should show, in a real terminal.

use raftdeck_test_support::cluster::Cluster;

use super::terminal::Terminal;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_console_shows_a_failover_from_before_the_restart_of_all_nodes() {
    let cluster = Cluster::with_options("--nodes 3 --enable-faults");
    let old = cluster.wait_for_leader().await;
    cluster.run(&format!("kill {}", old.name));
    let new = cluster.leader_until("a new leader", |leader| leader.term > old.term).await;
    cluster.until("problems --since 1h", "closed_port").await;
    cluster.run(&format!("restart {}", old.name));
    cluster.run("down");
    cluster.up();
    let Some(terminal) = Terminal::open("journal", (160, 50)) else { return };
    let binary = env!("CARGO_BIN_EXE_raftdeck");
    terminal.run(&format!("XDG_CONFIG_HOME=/nowhere {binary} console --connect {}", cluster.file.nodes[0].api));
    terminal.until("the console", |screen| screen.contains("LIVE"));
    terminal.keys(&["/", "becomes leader", "Enter"]);
    terminal
        .until("the election", |screen| screen.contains(&format!("{} becomes leader of term {}", new.name, new.term)));
    terminal.keys(&["3"]);
    let parts = [format!("killed {}", old.name), format!("{} won term {}", new.name, new.term), "down for".into()];
    terminal.until("the episode", |screen| screen.lines().any(|line| parts.iter().all(|part| line.contains(part))));
    terminal.keys(&["5", "w"]);
    terminal.until("the graphs", |screen| screen.contains("Finished jobs/s") && screen.contains("last 1h"));
}
