//! Searches, cancels and purges a large backlog on three nodes, while another queue takes submits.

use std::{
    fs,
    ops::ControlFlow,
    time::{Duration, Instant},
};

use raftdeck_shared::{
    client::{BulkAction, Client},
    wire::{ListRequest, NewJob},
};
use raftdeck_test_support::{cluster::Cluster, noise};
use tokio::time::sleep;

use crate::{figures::Figure, milliseconds};

const TIMEOUT: Duration = Duration::from_secs(60);

fn job(queue: &str, payload: impl Into<bytes::Bytes>) -> NewJob {
    NewJob { handler: "bench".into(), queue: queue.into(), payload: payload.into(), ..NewJob::default() }
}

async fn act(client: &Client, action: BulkAction, jobs: u64) {
    let request = action.on(&"queue:backlog".parse().unwrap());
    assert_eq!(client.bulk(request, TIMEOUT, |_| ()).await.unwrap().done, jobs);
}

/// Measures some work, and the submits to another queue meanwhile.
async fn beside_submits(client: &Client, what: &str, work: impl Future<Output = ()>) -> [Figure; 3] {
    let mut submits = Vec::new();
    let submit_forever = async {
        loop {
            let start = Instant::now();
            client.submit(job("other", "x"), TIMEOUT).await.unwrap();
            submits.push(start.elapsed());
            sleep(Duration::from_millis(10)).await;
        }
    };
    let start = Instant::now();
    tokio::select! {
        () = work => {}
        () = submit_forever => {}
    }
    submits.sort();
    [
        milliseconds(what, start.elapsed()),
        milliseconds(&format!("{what}: other submits, 99th percentile"), submits[submits.len() * 99 / 100]),
        milliseconds(&format!("{what}: other submits, the longest"), submits[submits.len() - 1]),
    ]
}

#[tokio::main]
pub(crate) async fn queries() -> Vec<Figure> {
    let cluster = Cluster::start(3, "");
    let client = cluster.client(None);
    for first in (0..1_000_000).step_by(1000) {
        let jobs = (first..first + 1000).map(|number| job("backlog", format!("{:.<200}", format!("order-{number}"))));
        client.submit_bulk(jobs.collect(), TIMEOUT).await.unwrap();
    }
    cluster.wait_until_equal().await;
    let search = async {
        let request = ListRequest { query: "payload:order-1042.".into(), ..Default::default() };
        assert_eq!(client.search(request, TIMEOUT, |_| ControlFlow::Continue(())).await.unwrap().jobs.len(), 1);
    };
    let found = beside_submits(&client, "find a payload among 1,000,000 jobs", search).await;
    let cancelled = beside_submits(&client, "cancel them all", act(&client, BulkAction::Cancel, 1_000_000)).await;
    found.into_iter().chain(cancelled).collect()
}

#[tokio::main]
pub(crate) async fn disk_space() -> Vec<Figure> {
    let cluster = Cluster::start(3, "");
    let client = cluster.client(None);
    let jobs = vec![job("backlog", noise(100_000)); 20];
    for _ in 0..500 {
        client.submit_bulk(jobs.clone(), TIMEOUT).await.unwrap();
    }
    act(&client, BulkAction::Cancel, 10_000).await;
    let start = Instant::now();
    act(&client, BulkAction::Purge, 10_000).await;
    let bytes = |node, file| fs::metadata(cluster.data(node).join(file)).unwrap().len();
    while (0..3).any(|node| bytes(node, "state.db") + bytes(node, "state.db-wal") >= 50_000_000)
        && start.elapsed() < 4 * TIMEOUT
    {
        sleep(Duration::from_millis(200)).await;
    }
    vec![milliseconds("purge 1 GB, until each state has less than 50 MB", start.elapsed())]
}
