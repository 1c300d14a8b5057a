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
//! An answer means that the job has been fsynced on a majority of the nodes, and applied. No setting relaxes this.
//!
//! How we measure:
//! - A one-second warm-up is followed by the measured *window* (`tally`). The rate counts the answers that arrive in
//!   the window. The latencies cover the requests that start in it, even if they finish later, so that slow requests
//!   are not left out.
//! - In a *closed loop* (the default), a client waits for each answer before it sends the next request. A stalled
//!   cluster then gets fewer requests, so the latencies understate what callers with a fixed schedule would see. In an
//!   *open loop* (`--rate`), each request is due at a fixed time. Its latency counts from then, even if no client was
//!   free (`pacer`).
//! - Each repetition has its own queue, and each case has its own temporary cluster.
//! - With several repetitions, we report the one with the median rate in full, and list the rates of all. Errors and
//!   lost jobs are summed over all repetitions.
//!
//! The load generator shares the machine with the nodes, so it must be cheap. It uses one thread, one task per client,
//! one payload for all jobs, and uncontended counters. The result includes the CPU use of each process (`usage`).
//!
//! `--grow` (`grow`) repeats a workload while one quantity grows, each time on a new cluster.
//!
//! This crate only measures. The command line starts and stops clusters ([`Cluster`]) and prints the results. On an
//! existing cluster, w1 and w2 clean up by completing their jobs at the end.

mod args;
mod case;
mod claim;
mod cluster;
mod end_to_end;
mod error;
mod fill;
mod grow;
mod kill;
mod limits;
mod memory;
mod pacer;
mod plan;
mod prefetch;
mod report;
mod submit;
mod tally;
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
/// If the cluster refuses the jobs or does not answer.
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
            Load::EndToEnd { depth } => end_to_end::measure(case, cluster, depth).await?,
            Load::Kill => kill::measure(case, cluster).await?,
        });
    }
    Ok(Measured::Load(Box::new(Report::new(case, cluster.nodes(), limits, outcomes))))
}
