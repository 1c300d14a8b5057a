//! Workloads w1 and w2, in which each client submits jobs with one request in flight.

use std::{sync::Arc, time::Duration};

use raftdeck_shared::{
    client::{Client, ClientError},
    wire::NewJob,
};
use tokio::task::JoinSet;

use crate::{
    CALL_TIMEOUT, Error,
    case::Case,
    claim::complete_rest,
    cluster::{self, Cluster},
    tally::Tally,
    turns::Turns,
    window::{Outcome, accepted, ended, watch, window},
};

/// How long a client pauses after a failed call.
const PAUSE: Duration = Duration::from_millis(20);

/// Measures one repetition.
pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster, batch: u16) -> Result<Outcome, Error> {
    let clients = cluster::clients(cluster, case.clients)?;
    let jobs = cluster::jobs(case, &clients[0]).await?;
    for job in &jobs {
        accepted(&clients[0], job).await?;
    }
    let tally = Arc::new(Tally::new(window(case)));
    let turns = Turns::start(case.rate);
    let mut load = JoinSet::new();
    for (client, job) in clients.iter().cloned().zip(jobs.iter().cycle()) {
        load.spawn(submit(client, job.clone(), batch, CALL_TIMEOUT, Arc::clone(&turns), Arc::clone(&tally)));
    }
    let outcome = watch(case, cluster, &tally).await;
    turns.stop();
    ended(load, &tally).await;
    let unsent = tally.unsent(turns.left_at(tally.window().end));
    // On an existing cluster, clean up the jobs that we submitted.
    if cluster.data_dir().is_none() {
        for job in &jobs {
            complete_rest(&clients, job).await?;
        }
    }
    Ok(Outcome { counts: tally.counts(), unsent: case.rate.map(|_| unsent), ..outcome })
}

/// Submits jobs until `turns` is stopped.
pub(crate) async fn submit(
    client: Arc<Client>,
    job: NewJob,
    batch: u16,
    timeout: Duration,
    turns: Arc<Turns>,
    tally: Arc<Tally>,
) {
    while let Some(started) = turns.next().await {
        match submit_one(&client, &job, batch, timeout).await {
            Ok(()) => tally.answered(started, batch.into()),
            Err(error) => {
                tally.failed(error.to_string());
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

async fn submit_one(client: &Client, job: &NewJob, batch: u16, timeout: Duration) -> Result<(), ClientError> {
    if batch == 1 {
        client.submit(job.clone(), timeout).await.map(drop)
    } else {
        client.submit_bulk(vec![job.clone(); batch.into()], timeout).await.map(drop)
    }
}
