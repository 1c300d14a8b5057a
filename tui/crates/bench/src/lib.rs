//! `raftdeck bench`: puts load on a cluster and measures how long it takes to answer.
//!
//! There are four workloads. A *client* has one request in flight at a time; clients share at most 16 connections.
//!
//! | | clients | each client | reported |
//! |---|---|---|---|
//! | w1 | `--clients` | submits a job and waits for the answer | jobs per second, latency of a submit |
//! | w2 | 16 | submits a bulk of `--batch` jobs and waits for the answer | jobs per second, latency of a bulk |
//! | w3 | 64, and 64 workers | submits; the workers claim and complete | jobs completed per second, latency from submit to completion |
//! | w4 | 16 | as w1; after 3 s the leader gets a SIGKILL | the longest time without an answer to any client |
//!
//! An answer means that the job is on the disks of a majority, after an fsync, and applied. No setting relaxes this.
//!
//! How it is measured:
//! - One second of warm-up, then the window (`tally`). The rate counts answers within the window. Latencies are those of
//!   requests that started within it, also if the answer comes later, so that slow requests are not cut off.
//! - In a *closed loop* (the default) the next request waits for the answer. A stalled cluster then gets fewer requests, so
//!   the latencies say little about callers with a schedule. In an *open loop* (`--rate`) each request is due at a fixed
//!   time, and its latency counts from then, whether a client was free or not (`turns`).
//! - Each repetition has its own queue, and each case its own temporary cluster.
//! - Of several repetitions, the one with the median rate is reported in full, with the rates of all. Errors and losses are
//!   the sum of all.
//!
//! The load shares the machine with the nodes, so it must cost little: one thread, one task per client, one payload for all
//! jobs, and uncontended counters. The cores that each process used are part of the result (`usage`).
//!
//! `--grow` (`grow`) repeats a workload while one quantity grows, each time on a new cluster.
//!
//! This crate only measures. The command line starts and stops clusters ([`Cluster`]) and prints the results. Jobs that w1
//! and w2 leave on a running cluster are completed at the end.

mod args;
mod case;
mod claim;
mod cluster;
mod error;
mod fill;
mod grow;
mod kill;
mod life;
mod limits;
mod memory;
mod plan;
mod prefetch;
mod report;
mod submit;
mod tally;
mod turns;
mod usage;
mod window;

pub use self::{
    args::{Args, Growth, Workload},
    case::{Case, WAITING_HANDLER},
    cluster::Cluster,
    error::Error,
    grow::Table,
    plan::{Plan, plan},
    report::Measured,
};
use self::{case::Load, cluster::CALL_TIMEOUT, limits::Limits, report::Report};

/// Measures one case on a cluster that has no other load.
///
/// # Errors
/// The cluster refuses the jobs or does not answer.
pub async fn measure(case: &Case, cluster: &dyn Cluster) -> Result<Measured, Error> {
    if let Some((growth, point)) = case.row {
        eprintln!("{} {point}", growth.name());
        if growth == Growth::Memory {
            return memory::measure(case, cluster, point).await.map(Measured::Memory);
        }
    }
    fill::fill(case, cluster).await?;
    let limits = if case.limits { Some(Limits::measure(cluster).await?) } else { None };
    let mut outcomes = Vec::new();
    for _ in 0..case.repeat {
        outcomes.push(match case.load {
            Load::Submit { batch } => submit::measure(case, cluster, batch).await?,
            Load::Life { depth } => life::measure(case, cluster, depth).await?,
            Load::Kill => kill::measure(case, cluster).await?,
        });
    }
    Ok(Measured::Load(Box::new(Report::new(case, cluster.voters(), limits, outcomes))))
}
