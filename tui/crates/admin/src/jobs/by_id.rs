//! Reads, describes and changes jobs that are named by their ids.

use std::collections::BTreeMap;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raftdeck_shared::{
    client::{Client, ClientError},
    ids::JobId,
    wire::Job,
};
use raftdeck_text::count;
use serde::Serialize;
use tonic::Code;

use super::text::job_state;
use crate::{command::Outcome, connect::CALL_TIMEOUT};

/// Maximum number of concurrent job lookups.
const PARALLEL_MAX: usize = 16;

#[derive(Debug)]
pub(crate) enum JobLookup {
    /// The job, with its payload and result removed.
    Job(Box<Job>),
    /// The job does not exist. The node's message says whether it ever did.
    Absent(String),
    /// The job cannot be read, for example because its record is corrupt. An action on it may still work.
    Unreadable,
}

impl JobLookup {
    pub(crate) fn job(&self) -> Option<&Job> {
        match self {
            JobLookup::Job(job) => Some(job),
            JobLookup::Absent(_) | JobLookup::Unreadable => None,
        }
    }

    /// Returns the reason why an action on the job would be refused, if any. `check_job` decides for a job that exists.
    pub(crate) fn refusal(&self, check_job: impl Fn(&Job) -> Option<String>) -> Option<String> {
        match self {
            JobLookup::Job(job) => check_job(job),
            JobLookup::Absent(message) => Some(message.clone()),
            JobLookup::Unreadable => None,
        }
    }
}

/// The state of a job after a command, and the index of the log entry that caused it.
#[derive(Serialize)]
pub(super) struct JobReport {
    pub(super) id: u64,
    pub(super) state: &'static str,
    pub(super) index: u64,
}

/// Looks up jobs concurrently, and returns the results in the order of `ids`. Fails if the user lacks access or the
/// cluster does not answer.
pub(crate) async fn look_up(client: &Client, ids: &[u64]) -> Result<Vec<JobLookup>, ClientError> {
    let get = async |id: &u64| match client.get(JobId(*id), 0, CALL_TIMEOUT).await.map(|reply| reply.job) {
        Ok(Some(job)) => {
            Ok(JobLookup::Job(Box::new(Job { payload: Default::default(), result: Default::default(), ..job })))
        }
        Ok(None) => Ok(JobLookup::Absent(format!("there is no job {id}"))),
        Err(ClientError::Refused { code: Code::NotFound, message }) => Ok(JobLookup::Absent(message)),
        Err(error @ ClientError::Refused { code: Code::PermissionDenied | Code::Unauthenticated, .. }) => Err(error),
        Err(ClientError::Refused { .. }) => Ok(JobLookup::Unreadable),
        Err(error) => Err(error),
    };
    stream::iter(ids).map(get).buffered(PARALLEL_MAX).try_collect().await
}

/// Counts jobs by their state and queue.
pub(crate) fn describe(jobs: &[JobLookup]) -> String {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for found in jobs {
        let kind = match found {
            JobLookup::Job(job) => format!("{} in {}", job_state(job.state), job.queue),
            JobLookup::Absent(_) => "not found".to_owned(),
            JobLookup::Unreadable => "not readable".to_owned(),
        };
        *counts.entry(kind).or_default() += 1;
    }
    Vec::from_iter(counts.iter().map(|(kind, jobs)| format!("{jobs} {kind}"))).join(", ")
}

/// Returns `job 17` for a single id, or a count such as `3 jobs`.
pub(crate) fn name(ids: &[u64]) -> String {
    match ids {
        [one] => format!("job {one}"),
        many => count(many.len(), "job"),
    }
}

/// Runs `act` on each job in turn, and combines the outcomes.
pub(crate) async fn each(ids: &[u64], act: impl AsyncFn(u64) -> Result<Outcome, String>) -> Outcome {
    let mut outcomes = Vec::new();
    for id in ids {
        outcomes.push(act(*id).await);
    }
    Outcome::of_each(outcomes)
}
