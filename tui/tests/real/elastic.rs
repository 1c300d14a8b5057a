//! Changes the nodes of a cluster with 16 groups under load, and prints balance, moves and stalls.
//!
//! ```sh
//! cargo build --release --workspace
//! RAFTDECK_BINARIES=$PWD/target/release cargo test --workspace --test real elastic -- --ignored --nocapture
//! ```
//!
//! Each group has a client that pauses for `RAFTDECK_PAUSE_MS` between two requests, 50 by default. A stall is the time that one
//! request took. Group 1 has no queues, so its client makes linearizable reads.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::{StreamExt as _, stream};
use raftdeck_admin::connect::Target;
use raftdeck_cluster::health::groups::{Group, State};
use raftdeck_shared::{
    client::{Client, ClientError},
    groups::group_of_job,
    ids::{JobId, NodeId},
    wire::{JobState, NewJob},
    worker::{Job, JobError, Options, Worker},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};
use tokio::{task::JoinSet, time::sleep};

use super::{
    TIMEOUT,
    groups::{replicas, settled},
};

const GROUPS: usize = 16;

/// Each command, and the nodes that hold the replicas after it.
const STEPS: [(&str, &[u64]); 5] = [
    ("up --bg", &[1, 2, 3, 4, 5, 6, 7, 8]),
    ("kill n8 --hard", &[1, 2, 3, 4, 5, 6, 7]),
    ("add n9", &[1, 2, 3, 4, 5, 6, 7, 9]),
    ("add n10", &[1, 2, 3, 4, 5, 6, 7, 9, 10]),
    ("drain n1", &[2, 3, 4, 5, 6, 7, 9, 10]),
];

/// A step ends when the cluster has been balanced for so long.
const CALM: Duration = Duration::from_secs(3);

const STEP_TIMEOUT: Duration = Duration::from_secs(180);

/// What the clients and the worker have seen.
#[derive(Default)]
struct Record {
    step: usize,
    stalls_ms: [[u128; STEPS.len()]; GROUPS],
    requests: usize,
    failures: Vec<String>,
    /// The payloads of acknowledged jobs. Each job has its own.
    acknowledged: BTreeMap<u64, String>,
    /// The jobs that ran to their end with each payload.
    runs: BTreeMap<String, Vec<u64>>,
}

type Shared = Arc<Mutex<Record>>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "runs ten nodes for a minute"]
async fn nodes_come_and_go_under_load() {
    let cluster = Cluster::with_options("--nodes 8 --groups 16 --replicas 3 --replace-after 5s");
    let (client, record) = (Arc::new(cluster.client(None)), Shared::default());
    let worker = tokio::spawn(worker(cluster.client(None), Arc::clone(&record)).run(std::future::pending::<()>()));
    let is_registered =
        async || wanted(client.workers(TIMEOUT).await?.workers, |all| all.iter().any(|w| w.name == "elastic"));
    wait_for("the worker", TIMEOUT, is_registered).await;
    let mut clients = JoinSet::new();
    for (group, queue) in queues(&client).await {
        clients.spawn(load(Arc::clone(&client), group, queue, Arc::clone(&record)));
    }
    let mut groups = settled(&cluster, |_| true).await;
    for (line, nodes) in STEPS {
        groups = step(&cluster, line, nodes, &groups).await;
        record.lock().unwrap().step += 1;
    }
    clients.join_all().await;
    cluster.run("remove n8 --force");
    plot(&record.lock().unwrap());

    let acknowledged = record.lock().unwrap().acknowledged.clone();
    stream::iter(&acknowledged).for_each_concurrent(16, |(id, payload)| check(&client, *id, payload)).await;
    worker.abort();
    let Record { requests, failures, runs, .. } = &*record.lock().unwrap();
    assert!(failures.is_empty(), "{} of {requests} requests failed: {failures:#?}", failures.len());
    assert!(runs.values().all(|ids| BTreeSet::from_iter(ids).len() == 1), "a submit made two jobs");
    let (jobs, again) = (acknowledged.len(), runs.values().filter(|ids| ids.len() > 1).count());
    println!("\n{requests} requests, none failed; {jobs} jobs, none lost, none completed twice; {again} ran again");
}

/// Finds a queue in each group.
async fn queues(client: &Client) -> BTreeMap<usize, String> {
    let mut queues = BTreeMap::from([(1, String::new())]);
    for queue in (0..1000).map(|n| format!("q{n}")) {
        let job = NewJob { handler: "echo".into(), queue: queue.clone(), ..NewJob::default() };
        queues.insert(group_of_job(client.submit(job, TIMEOUT).await.unwrap().id).0 as usize, queue);
        if queues.len() == GROUPS {
            return queues;
        }
    }
    panic!("some groups have no queue: {queues:?}");
}

fn worker(client: Client, record: Shared) -> Worker {
    let options = Options { concurrency: 64, lease_ms: 10_000, ..Options::default() };
    Worker::new("elastic", client, options).handle("copy", move |job: Job| {
        let payload = String::from_utf8_lossy(&job.payload).into_owned();
        if payload.starts_with("fails") && job.attempt == 1 {
            return std::future::ready(Err(JobError::RetryAfter("on purpose".into(), Duration::from_millis(100))));
        }
        record.lock().unwrap().runs.entry(payload).or_default().push(job.id);
        std::future::ready(Ok(job.payload.clone()))
    })
}

/// Sends requests to one group until the last step has ended.
async fn load(client: Arc<Client>, group: usize, queue: String, record: Shared) {
    let pause = std::env::var("RAFTDECK_PAUSE_MS").map_or(50, |ms| ms.parse().expect("a number of milliseconds"));
    let mut last = 0;
    for n in 0.. {
        sleep(Duration::from_millis(pause)).await;
        let start = Instant::now();
        let outcome = match n % 6 {
            _ if group == 1 => client.members(TIMEOUT).await.map(|_| Vec::new()),
            5 => client.get(JobId(last), 0, TIMEOUT).await.map(|_| Vec::new()),
            _ => submit(&client, &queue, n).await,
        };
        let record = &mut *record.lock().unwrap();
        let stall = &mut record.stalls_ms[group - 1][record.step.min(STEPS.len() - 1)];
        *stall = start.elapsed().as_millis().max(*stall);
        record.requests += 1;
        match outcome {
            Ok(jobs) => {
                last = jobs.last().map_or(last, |(id, _)| *id);
                for (id, payload) in jobs {
                    assert_eq!(record.acknowledged.insert(id, payload), None, "two jobs have the id {id}");
                }
            }
            Err(error) => record.failures.push(format!("group {group}: {error}")),
        }
        if record.step == STEPS.len() {
            return;
        }
    }
}

/// Submits in turn a job for the executors of the nodes, a plain one, a delayed one, one that fails once, and several.
async fn submit(client: &Client, queue: &str, n: usize) -> Result<Vec<(u64, String)>, ClientError> {
    let kind = ["echo", "plain", "delayed", "fails", "bulk"][n % 6];
    let payloads = Vec::from_iter((0..if kind == "bulk" { 4 } else { 1 }).map(|at| format!("{kind} {queue} {n} {at}")));
    let job = |payload: &String| NewJob {
        handler: if kind == "echo" { "echo" } else { "copy" }.into(),
        queue: queue.to_owned(),
        payload: payload.clone().into(),
        delay_ms: if kind == "delayed" { 500 } else { 0 },
        retry_delay_ms: Some(100),
        ..NewJob::default()
    };
    let jobs = client.submit_bulk(payloads.iter().map(job).collect(), TIMEOUT).await?;
    Ok(jobs.iter().map(|job| job.id).zip(payloads).collect())
}

/// Runs a command, counts the moves until the cluster is balanced on these nodes, and prints the result.
async fn step(cluster: &Cluster, line: &str, nodes: &[u64], before: &[Group]) -> Vec<Group> {
    let target = Target::of_addresses(&Vec::from_iter(cluster.file.nodes.iter().map(|n| n.api.to_string()))).unwrap();
    let mut command = cluster.command(&Vec::from_iter(line.split(' ')));
    let command = tokio::task::spawn_blocking(move || command.output().unwrap());
    let leaders = |groups: &[Group], node| groups.iter().filter(|group| group.leader == Some(NodeId(node))).count();
    let shares = |groups: &[Group]| {
        let of = |count: fn(&[Group], u64) -> usize| Vec::from_iter(nodes.iter().map(|node| count(groups, *node)));
        [("replicas", of(replicas), 3 * GROUPS), ("leaders ", of(leaders), GROUPS)]
    };
    let (start, mut took, mut groups, mut moves) = (Instant::now(), Duration::ZERO, before.to_vec(), 0);
    while start.elapsed() < took + CALM {
        assert!(took < STEP_TIMEOUT, "{line}: no balance:\n{}", cluster.run("groups"));
        sleep(Duration::from_millis(200)).await;
        for (old, new) in
            groups.iter_mut().zip(target.ask_with_timeout(TIMEOUT).await.snapshot().health.groups().iter().cloned())
        {
            moves += new.replicas.difference(&old.replicas).count();
            *old = new;
        }
        let is_even = shares(&groups).iter().all(|(_, counts, all)| {
            let ideal = all / nodes.len()..=all.div_ceil(nodes.len());
            counts.iter().sum::<usize>() == *all && counts.iter().all(|count| ideal.contains(count))
        });
        if !is_even || groups.iter().any(|group| group.state != State::Ok) {
            took = start.elapsed();
        }
    }
    let output = command.await.unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    // Replicas must leave the nodes that are no longer used, and each node must reach its share.
    let leaving = 3 * GROUPS - nodes.iter().map(|node| replicas(before, *node)).sum::<usize>();
    let lacking = nodes.iter().map(|node| (3 * GROUPS / nodes.len()).saturating_sub(replicas(before, *node))).sum();
    println!("\n{line}: balanced after {took:.1?}; {moves} replicas moved, the minimum is {}", leaving.max(lacking));
    println!("  node     {nodes:2?}");
    for (name, counts, all) in shares(&groups) {
        println!("  {name} {counts:2?}  ideal {:.2}", all as f64 / nodes.len() as f64);
    }
    groups
}

fn plot(record: &Record) {
    let scale = record.stalls_ms.iter().flatten().copied().fold(1, u128::max);
    let heads = STEPS.map(|(line, _)| format!("{:>9}", line.split(" --").next().unwrap()));
    println!("\nlongest stall in ms\ngroup{}", heads.concat());
    for (group, stalls) in (1..).zip(&record.stalls_ms) {
        let bar = "#".repeat((28 * stalls.iter().max().unwrap()).div_ceil(scale) as usize);
        println!("{group:5}{}  {bar}", stalls.map(|ms| format!("{ms:9}")).concat());
    }
}

/// Checks that a job exists and completes once, with its own result.
async fn check(client: &Client, id: u64, payload: &str) {
    let job = wait_for(&format!("job {id} to complete"), STEP_TIMEOUT, async || {
        let reply = client.get(JobId(id), 0, TIMEOUT).await.unwrap_or_else(|error| panic!("job {id}: {error}"));
        wanted(reply.job.ok_or("no job")?, |job| job.state() == JobState::Completed)
    })
    .await;
    let completions = job.history.iter().filter(|event| event.what == "completed").count();
    assert_eq!((completions, &job.result[..]), (1, payload.as_bytes()), "{job:?}");
}
