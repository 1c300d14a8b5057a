//! Tests that the console's lists follow a busy cluster and agree with `--json`, in a real terminal.

use std::{
    ffi::OsStr,
    fs,
    os::unix::ffi::OsStrExt as _,
    process::{Child, Stdio},
    sync::Arc,
    time::Duration,
};

use raftdeck_shared::{
    client::Client,
    ids::JobId,
    wire::NewJob,
    worker::{Options, Worker},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{block_for, wanted},
};
use serde_json::Value;

use super::terminal::{TIMEOUT, Terminal, console};

/// A command that ends with the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn(cluster: &Cluster, line: &str) -> Running {
    let mut command = cluster.command(&[]);
    command.args(line.split(' '));
    Running(command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
}

/// Runs one job after the other. A fixed rate would overload a slow machine, until the commands of the test time out.
async fn keep_busy(client: Client, queue: &str) {
    const PAUSE: Duration = Duration::from_millis(250);
    loop {
        let job = NewJob { handler: "echo".into(), queue: queue.into(), ..NewJob::default() };
        let submitted = client.submit(job, TIMEOUT).await;
        tokio::time::sleep(PAUSE).await;
        while let Ok(job) = &submitted
            && let Ok(reply) = client.get(JobId(job.id), job.index, TIMEOUT).await
            && reply.job.is_some_and(|job| job.finished_at_ms.is_none())
        {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&cluster.run(&format!("{line} --json"))).unwrap()
}

/// Polls until all nodes answer and all groups can commit. A busy node can miss the probe of a single `status`.
fn full_status(cluster: &Cluster) -> Value {
    block_for("the status of all nodes", TIMEOUT, || {
        let status = wanted(cluster.call(&["status", "--json"]), |output| output.code == 0)?.json();
        wanted(status, |status| status["nodes"].as_array().unwrap().iter().all(|node| node["up"] == true))
    })
}

/// Returns true if a row has these words in this order.
fn has_row(screen: &str, words: &str) -> bool {
    screen.lines().any(|row| {
        let mut cells = row.split([' ', '│', '┃']);
        words.split(' ').all(|word| cells.any(|cell| cell == word))
    })
}

/// Opens a list and changes the cluster. `change` returns the words of the row that must then appear.
#[track_caller]
fn assert_follows(terminal: &Terminal, list: &str, filter: &str, mut change: impl FnMut(u64) -> String) {
    terminal.run(&format!(":{list}"));
    if !filter.is_empty() {
        terminal.run(&format!("/{filter}"));
    }
    // The first change may come with the first answer, so only the second shows that the list is read again.
    for number in 1..=2 {
        let words = change(number);
        terminal.until(&format!("{words:?} in {list}"), |screen| has_row(screen, &words));
    }
}

fn lists_follow_a_busy_cluster(name: &str, options: &str) {
    let cluster = Cluster::with_options(&format!("--tls --enable-faults --nodes 3 {options}"));
    let Some(terminal) = Terminal::open(name, (180, 60)) else { return };
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let client = || {
        let _context = runtime.enter();
        let addresses = cluster.file.nodes.iter().map(|node| node.api.to_string());
        Client::with_credentials(cluster.credentials(), addresses).unwrap()
    };
    for queue in ["default", "mail", "reports"] {
        runtime.spawn(keep_busy(client(), queue));
    }
    cluster.run("pause parked");
    terminal.run(&console(&cluster, ""));
    terminal.until("the console", |screen| screen.contains("LIVE") && screen.contains("(admin)"));
    terminal.until("the load", |screen| screen.contains(" completed") && !screen.contains(" 0 completed"));

    let park = || cluster.run("submit echo --queue parked x");
    assert_follows(&terminal, "jobs", "queue:parked", |_| {
        park();
        let job = &json(&cluster, "jobs --queue parked")["jobs"][0];
        format!("{} {} parked echo", job["id"], job["state"].as_str().unwrap())
    });
    assert_follows(&terminal, "queues", "", |_| {
        park();
        let queues = json(&cluster, "queues");
        let queue = queues["queues"].as_array().unwrap().iter().find(|queue| queue["name"] == "parked").unwrap();
        format!("parked {} {} {} paused", queue["available"], queue["running"], queue["completed"])
    });
    assert_follows(&terminal, "limits", "", |number| {
        cluster.run(&format!("limit parked --running {}", 70 + number));
        format!("parked {}", json(&cluster, "limits")["queues"][0]["running"])
    });
    assert_follows(&terminal, "schedules", "", |number| {
        cluster.run(&format!("schedule add s{number} echo x --cron @yearly"));
        format!("s{number} @yearly echo active")
    });
    assert_follows(&terminal, "keys", "", |number| {
        format!("k{number} {} v{number}", json(&cluster, &format!("keys put k{number} v{number}"))["revision"])
    });
    let mut holders = Vec::new();
    let mut lock = |name: String| {
        holders.push(spawn(&cluster, &format!("lock {name} -- cat")));
        let key = || json(&cluster, &format!("keys get --prefix {name}/"))["keys"].get(0).cloned();
        block_for("the lock", TIMEOUT, || key().ok_or("none".into()))
    };
    assert_follows(&terminal, "locks", "", |number| format!("l{number} {}", lock(format!("l{number}"))["revision"]));
    assert_follows(&terminal, "leases", "", |number| lock(format!("m{number}"))["lease"].as_str().unwrap().into());
    assert_follows(&terminal, "workers", "", |number| {
        let _context = runtime.enter();
        let worker = Worker::new(format!("w{number}"), Arc::new(client()), Options::default());
        let worker = worker.handle("idle", |_| async { Ok("".into()) });
        runtime.spawn(worker.run(std::future::pending::<()>()));
        runtime.block_on(cluster.until("workers", &format!("w{number} ")));
        format!("admin/w{number} active 0 idle")
    });
    assert_follows(&terminal, "users", "", |number| {
        cluster.run(&format!("user set u{number} --role viewer"));
        format!("u{number} viewer")
    });
    assert_follows(&terminal, "tokens", "", |number| {
        let user = format!("t{number}");
        cluster.run(&format!("user set {user} --role viewer"));
        cluster.run(&format!("token create {user}"));
        user
    });
    assert_follows(&terminal, "certificates", "", |number| {
        cluster.run(&format!("cert client c{number} --role viewer"));
        format!("client.c{number}.crt")
    });
    assert_follows(&terminal, "audit", "", |number| {
        cluster.run(&format!("pause a{number}"));
        format!("a{number}")
    });
    assert_follows(&terminal, "faults", "", |number| {
        cluster.run(&format!("link n1 n2 --delay {number}ms --for 5m"));
        format!("delay {number} ms")
    });
    terminal.run(":groups");
    for _ in 0..2 {
        let before = full_status(&cluster);
        cluster.run(if before["leader"] == "n1" { "transfer n2" } else { "transfer n1" });
        // Another election may follow, so each look at the screen needs a new status.
        block_for("the new leader in the list of groups", TIMEOUT, || {
            let now = wanted(full_status(&cluster), |now| now["term"].as_u64() > before["term"].as_u64())?;
            let leader = now["leader"].as_str().ok_or("no leader")?;
            let term = &now["term"];
            let words =
                if name == "one" { format!("{leader} leads term {term}") } else { format!("g1 {leader} {term}") };
            wanted(terminal.screen(), |screen| has_row(screen, &words))
        });
    }
    assert_follows(&terminal, "nodes", "n3", |_| {
        cluster.run("kill n3");
        cluster.up();
        format!("n3 {}", full_status(&cluster)["nodes"][2]["pid"])
    });
}

#[test]
fn the_lists_follow_a_busy_cluster_with_one_group() {
    lists_follow_a_busy_cluster("one", "--groups 1");
}

#[test]
#[ignore = "takes a minute; the test with one group has the same steps"]
fn the_lists_follow_a_busy_cluster_with_eight_groups() {
    lists_follow_a_busy_cluster("eight", "--groups 8");
}

#[test]
fn a_context_brings_its_cluster_and_its_protection() {
    let (prod, staging) = (Cluster::start(1, ""), Cluster::start(1, ""));
    let config = prod.path("console.toml");
    let (prod_dir, staging_dir) = (prod.path(""), staging.path(""));
    let text =
        format!("[contexts.prod]\ndir = {prod_dir:?}\nread_only = true\n[contexts.staging]\ndir = {staging_dir:?}\n");
    fs::write(&config, text).unwrap();
    let config = config.to_str().unwrap();
    let submit = |name| Cluster::call_elsewhere(&["--config", config, "--context", name, "submit", "echo", "x"]);
    assert!(submit("prod").err.contains("read-only"), "{:?}", submit("prod"));
    let renewed = Cluster::call_elsewhere(&["--config", config, "--context", "prod", "cert", "renew"]);
    assert!(renewed.err.contains("read-only"), "{renewed:?}");
    assert!(submit("test").err.contains("the config file has prod, staging"));
    assert_eq!(submit("staging").code, 0);
    assert_eq!(json(&prod, "jobs")["jobs"], serde_json::json!([]));

    let Some(terminal) = Terminal::open("contexts", (120, 40)) else { return };
    let binary = env!("CARGO_BIN_EXE_raftdeck");
    terminal.run(&format!("clear; LC_ALL=C.UTF-8 {binary} --config {config} --context prod"));
    terminal.until("prod", |screen| screen.contains("prod") && screen.contains("read-only"));
    terminal.run(":context staging");
    terminal.until("staging", |screen| {
        screen.contains("staging") && screen.contains("LIVE") && !screen.contains("read-only")
    });
    terminal.run(":submit echo --queue typed 'two words'");
    terminal.keys(&["4"]);
    terminal.until("the job", |screen| has_row(screen, "2 completed typed echo"));
    assert_eq!(json(&staging, "job 2")["payload"], "two words");
}

/// The console edits keys in this way.
#[test]
fn a_key_that_has_changed_meanwhile_is_not_overwritten() {
    let cluster = Cluster::start(1, "");
    let read = json(&cluster, "keys put k -1 --if-revision 0")["revision"].to_string();
    cluster.run(&format!("keys put k other --if-revision {read}"));
    let late = cluster.call(&["keys", "put", "k", "late", "--if-revision", &read]);
    assert_eq!((late.code, late.err), (1, format!("error: k was not written: it is not at revision {read}\n")));
    assert_eq!(json(&cluster, "keys get k")["keys"][0]["value"], "other");

    let no_text = cluster.command(&["keys", "put", "k"]).arg(OsStr::from_bytes(b"\xff")).output().unwrap();
    assert_eq!(no_text.status.code(), Some(2), "{no_text:?}");
}
