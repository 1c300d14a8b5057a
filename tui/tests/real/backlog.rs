//! A backlog that is larger than the memory of its nodes.

use std::{collections::BTreeSet, time::Duration};

use raftdeck_shared::{
    client::Client,
    ids::{JobId, LeaseToken},
    wire::{ClaimRequest, NewJob},
};
use raftdeck_test_support::cluster::Cluster;

const TIMEOUT: Duration = Duration::from_secs(60);

fn payload(number: usize) -> Vec<u8> {
    format!("{number:05}").repeat(20_000).into_bytes()
}

/// Claims and completes jobs, and returns the numbers in their payloads.
async fn work(client: &Client, count: usize) -> Vec<usize> {
    let mut numbers = Vec::new();
    while numbers.len() < count {
        let (worker, handlers, max_jobs) = ("w".into(), vec!["other".into()], (count - numbers.len()).min(20) as u32);
        let claim = ClaimRequest { worker, handlers, max_jobs, lease_ms: 60_000, ..ClaimRequest::default() };
        let jobs = client.call(claim, TIMEOUT).await.unwrap().jobs;
        assert!(!jobs.is_empty(), "{} jobs are missing", count - numbers.len());
        for job in jobs {
            let number = str::from_utf8(&job.payload[..5]).unwrap().parse().unwrap();
            assert!(job.payload == payload(number), "job {}", job.id);
            client.ack(JobId(job.id), LeaseToken(job.token), Default::default(), TIMEOUT).await.unwrap();
            numbers.push(number);
        }
    }
    numbers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twenty_megabytes_wait_in_a_budget_for_seventeen() {
    backlog_waits_on_disk(2, 200).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "60 MB of payloads on three nodes"]
async fn sixty_megabytes_wait_in_a_budget_for_seventeen() {
    backlog_waits_on_disk(3, 600).await;
}

async fn backlog_waits_on_disk(nodes: u16, jobs: usize) {
    let cluster = Cluster::start(nodes, "[memory]\nbudget_mb = 64\n[cpu]\nthreads = 3\n");
    let (client, mut ids) = (cluster.client(None), Vec::new());
    for number in 0..jobs {
        let (handler, payload) = ("other".into(), payload(number).into());
        let job = NewJob { handler, payload, allow_unknown_handler: true, ..NewJob::default() };
        ids.push(JobId(client.submit(job, TIMEOUT).await.unwrap().id));
    }
    let stored = async |number: usize| client.get(ids[number], 0, TIMEOUT).await.unwrap().job.unwrap().payload;
    assert!(stored(jobs / 2).await == payload(jobs / 2));
    cluster.run(&format!("cancel {}", ids[jobs / 2]));
    cluster.run(&format!("retry {}", ids[jobs / 2]));
    let mut done = work(&client, jobs / 4).await;

    let leader = cluster.wait_for_leader().await.node;
    cluster.run(&format!("transfer n{}", leader % u64::from(nodes) + 1));
    done.extend(work(&client, jobs / 4).await);
    cluster.run(&format!("backup {}", cluster.path("backup").display()));
    cluster.run("down");
    cluster.up();
    done.extend(work(&client, jobs / 2).await);
    assert_eq!(BTreeSet::from_iter(done), BTreeSet::from_iter(0..jobs));
    assert!(stored(jobs / 3).await == payload(jobs / 3), "a finished job keeps its payload");
    cluster.wait_until_equal().await;
}
