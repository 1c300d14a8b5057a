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
    claim::drain_queue,
    cluster::{self, Cluster},
    pacer::Pacer,
    tally::Tally,
    window::{Outcome, check_accepted, join_clients, observe_window, window},
};

/// How long a client pauses after a failed call.
const PAUSE: Duration = Duration::from_millis(20);

pub(crate) async fn measure(case: &Case, cluster: &dyn Cluster, batch: u16) -> Result<Outcome, Error> {
    let clients = cluster::clients(cluster, case.clients)?;
    let jobs = cluster::jobs(case, &clients[0]).await?;
    for job in &jobs {
        check_accepted(&clients[0], job).await?;
    }
    let tally = Arc::new(Tally::new(window(case)));
    let pacer = Pacer::start(case.rate);
    let mut load = JoinSet::new();
    for (client, job) in clients.iter().cloned().zip(jobs.iter().cycle()) {
        load.spawn(submit(client, job.clone(), batch, CALL_TIMEOUT, Arc::clone(&pacer), Arc::clone(&tally)));
    }
    let outcome = observe_window(case, cluster, &tally).await;
    pacer.stop();
    join_clients(load, &tally).await;
    let unsent = tally.record_unsent(pacer.unsent_at(tally.window().end));
    // On an existing cluster, clean up the jobs that we submitted.
    if cluster.data_dir().is_none() {
        for job in &jobs {
            drain_queue(&clients, job).await?;
        }
    }
    Ok(Outcome { counts: tally.counts(), unsent: case.rate.map(|_| unsent), ..outcome })
}

/// Submits jobs until `pacer` is stopped.
pub(crate) async fn submit(
    client: Arc<Client>,
    job: NewJob,
    batch: u16,
    timeout: Duration,
    pacer: Arc<Pacer>,
    tally: Arc<Tally>,
) {
    while let Some(started) = pacer.next().await {
        match submit_one(&client, &job, batch, timeout).await {
            Ok(()) => tally.record_answer(started, batch.into()),
            Err(error) => {
                tally.record_error(error.to_string());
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
