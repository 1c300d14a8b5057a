//! How long users wait for real clusters and commands. The tests check only that these things happen.
//!
//! `cargo build --release --workspace && cargo bench --workspace --bench cluster` needs an idle machine. An argument selects
//! benchmarks by name: `-- failover`.

#[path = "common/backlog.rs"]
mod backlog;
#[path = "common/figures.rs"]
mod figures;
#[path = "../tests/real/large_keys.rs"]
mod large_keys;
#[path = "common/many_queues.rs"]
mod many_queues;
#[path = "../tests/real/terminal.rs"]
#[allow(dead_code, reason = "the tests use the rest")]
mod terminal;

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use futures_util::future::try_join_all;
use raftdeck_shared::{
    client::channel,
    etcd::etcdserverpb::{
        AuthNameRequest, AuthPasswordRequest, AuthRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
        auth_client::AuthClient,
    },
};
use raftdeck_test_support::cluster::Cluster;

use self::{
    figures::{Figure, Measure},
    large_keys::End,
    terminal::Terminal,
};

const ALL: [(&str, Measure); 9] = [
    ("failover", failover),
    ("commands", commands_without_a_leader),
    ("stop", stop),
    ("logins", logins),
    ("lists", lists),
    ("deletes", large_deletes),
    ("queries", backlog::queries),
    ("disk space", backlog::disk_space),
    ("many queues", many_queues::claims),
];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    figures::run(&ALL, &arguments);
}

fn milliseconds(what: &str, time: Duration) -> Figure {
    Figure { what: what.into(), value: 1000.0 * time.as_secs_f64(), unit: "ms" }
}

#[tokio::main]
async fn failover() -> Vec<Figure> {
    let cluster = Cluster::start(5, "");
    let old = cluster.wait_for_leader().await;
    cluster.run(&format!("cut {} --for 60s", old.name));
    let start = Instant::now();
    cluster.leader_until("another leader", |leader| leader.term > old.term).await;
    vec![milliseconds("a new leader after a partition", start.elapsed())]
}

#[tokio::main]
async fn commands_without_a_leader() -> Vec<Figure> {
    let cluster = Cluster::start(2, "");
    let time = |situation: &str, words: &[&str], exit_code: i32| {
        let start = Instant::now();
        assert_eq!(cluster.call(words).code, exit_code, "{words:?}");
        milliseconds(&format!("`{}` {situation}", words.join(" ")), start.elapsed())
    };
    cluster.run("kill n2 --hard");
    cluster.node_until(1, "no leader", |status| status.leader == 0).await;
    let mut figures = vec![time("without a leader", &["members"], 0), time("without a leader", &["remove", "n9"], 1)];
    cluster.run("kill n1 --hard");
    figures.extend([time("without a node", &["status"], 1), time("without a node", &["submit", "echo"], 1)]);
    figures
}

#[tokio::main]
async fn stop() -> Vec<Figure> {
    let handler = "[handlers.stubborn]\ncommand = ['sh', '-c', 'trap \"\" TERM; echo up >&2; sleep 60']\n";
    let cluster = Cluster::start(1, &format!("[executor]\ndrain_ms = 0\n{handler}"));
    cluster.run("submit stubborn");
    cluster.until("job 1", "\nlog ").await;
    let start = Instant::now();
    cluster.run("down");
    vec![milliseconds("the stop of a node whose job ignores SIGTERM", start.elapsed())]
}

#[tokio::main]
async fn logins() -> Vec<Figure> {
    let cluster = Cluster::with_etcd(1);
    let mut auth = AuthClient::new(channel(&format!("127.0.0.1:{}", cluster.ports.etcd())).unwrap());
    let root = || "root".to_owned();
    auth.user_add(AuthUserAddRequest { name: root(), password: "right".into(), ..Default::default() }).await.unwrap();
    auth.role_add(AuthNameRequest { name: root() }).await.unwrap();
    auth.user_grant_role(AuthUserGrantRoleRequest { user: root(), role: root() }).await.unwrap();
    auth.auth_enable(AuthRequest::default()).await.unwrap();
    let log_in = async |password: &str| {
        auth.clone().authenticate(AuthPasswordRequest { name: root(), password: password.into() }).await
    };
    let start = Instant::now();
    log_in("wrong").await.unwrap_err();
    let one = start.elapsed();
    let start = Instant::now();
    try_join_all((0..50).map(|_| log_in("right"))).await.unwrap();
    let value = start.elapsed().div_duration_f64(one);
    vec![Figure { what: "50 logins of a user at once, relative to one".into(), value, unit: "x" }]
}

fn lists() -> Vec<Figure> {
    let cluster = Cluster::with_tls(3);
    let Some(terminal) = Terminal::open("bench", (180, 60)) else { return Vec::new() };
    let mut load = cluster.command(&["load", "--rate", "10", "--for", "1m"]).stdout(Stdio::null()).spawn().unwrap();
    terminal.run(&terminal::console(&cluster, ""));
    terminal.until("the console", |screen| screen.contains("LIVE"));
    let changes = [("queues", "pause NAME"), ("keys", "keys put NAME x"), ("users", "user set NAME --role viewer")];
    let figures = changes.map(|(list, change)| {
        terminal.run(&format!(":{list}"));
        let delays = (0..3).map(|number| {
            let name = format!("{list}{number}");
            cluster.run(&change.replace("NAME", &name));
            let start = Instant::now();
            terminal.until(&name, |screen| screen.contains(&name));
            start.elapsed()
        });
        milliseconds(&format!("a change appears in the console's list of {list}"), delays.max().unwrap())
    });
    load.kill().and_then(|()| load.wait()).unwrap();
    figures.into()
}

#[tokio::main]
async fn large_deletes() -> Vec<Figure> {
    let mut figures = Vec::new();
    for end in [End::FourDeletes, End::Revoke, End::Expiry] {
        let measured = large_keys::measure(400_000, end, Duration::from_millis(5)).await;
        let what = format!("400,000 keys end ({end:?})");
        figures.push(milliseconds(&format!("{what}: longest submit"), measured.longest_submit));
        assert_eq!(measured.elections, 0, "{what}");
    }
    figures
}
