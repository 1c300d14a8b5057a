//! Tests that need real processes: SIGKILL, sockets, files, and the programs that jobs run.
//!
//! They run only when they are named: `cargo test --workspace --test real`.

mod access_list;
mod as_one;
mod audit;
mod backlog;
mod backup;
mod bad_input;
mod bad_requests;
mod behaviours;
mod bench;
mod bootstrap;
mod certificates;
mod connections;
mod console;
mod console_commands;
mod console_lists;
mod demo;
mod diagnosis;
mod disk_space;
mod doctor;
mod elastic;
mod etcd;
mod etcd_defaults;
mod etcd_moving;
mod etcd_on_disk;
mod export;
mod failover;
mod faults;
mod grants;
mod groups;
mod handlers;
mod handover;
mod http;
mod job_stories;
mod journal;
mod json;
mod key_client;
mod large_keys;
mod large_requests;
mod link;
mod lock;
mod members;
mod memory;
mod merge;
mod metrics;
mod mistakes;
mod names;
mod operator;
mod outages;
mod pipelines;
mod plans;
mod previews;
mod queries;
mod released_data;
mod revocation;
mod rewind;
mod rollback;
mod routing;
mod schedules;
mod secrets;
mod security;
mod segments;
mod selections;
mod shares;
mod stage;
mod stopping;
mod tab;
mod terminal;
mod users;
mod workers;

use std::{collections::BTreeMap, time::Duration};

use raftdeck_shared::{
    ids::JobId,
    wire::{self, JobState},
};
use raftdeck_test_support::{
    cluster::Cluster,
    wait::{wait_for, wanted},
};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Waits until all jobs have finished, and returns them.
async fn finished(cluster: &Cluster, ids: &[u64]) -> BTreeMap<u64, wire::Job> {
    let client = cluster.client(None);
    let mut jobs = BTreeMap::new();
    for id in ids {
        let job = wait_for(&format!("job {id} to finish"), Duration::from_secs(60), async || {
            let job = client.get(JobId(*id), 0, TIMEOUT).await?.job.ok_or("no job")?;
            wanted(job, |job| matches!(job.state(), JobState::Completed | JobState::Cancelled | JobState::Discarded))
        })
        .await;
        jobs.insert(*id, job);
    }
    jobs
}
