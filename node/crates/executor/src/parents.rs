//! Hands the results of a job's parents to a webhook, and keeps a handler from starting without them.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use raftdeck_shared::{
    cluster::Handler,
    wire::ParentJob,
    worker::{Job, JobError},
};

/// Maximum total size of the parents' results in a request header. Many servers limit a header line to 8 KiB.
const RESULTS_IN_HEADER_BYTES_MAX: usize = 4096;

/// The step that records in which attempt [`check`] has discarded a job.
const NOT_STARTED_STEP: &str = "raftdeck-not-started";

/// Discards a job whose handler would not get the results of all its parents. Neither a program nor a webhook could
/// tell that from a parent that had nothing to say.
pub(super) fn check(job: &Job, handler: &Handler) -> Result<(), JobError> {
    if was_retried_anyway(job) {
        return Ok(());
    }
    let missing = job.parents.iter().map(|parent| &parent.missing_result).find(|why| !why.is_empty());
    let bytes: usize = job.parents.iter().flat_map(|parent| &parent.result).map(|result| result.len()).sum();
    let why = match missing {
        Some(why) => why.clone(),
        None if handler.url.is_some() && bytes > RESULTS_IN_HEADER_BYTES_MAX => format!(
            "the results of its parents are {bytes} bytes, the limit for a webhook is {RESULTS_IN_HEADER_BYTES_MAX}"
        ),
        None => return Ok(()),
    };
    job.finish_step(NOT_STARTED_STEP, job.attempt.to_string().into());
    Err(JobError::Discard(format!("not started: {why}; `raftdeck retry {}` runs it anyway", job.id)))
}

/// Returns whether a person has retried the job after [`check`] discarded it. An attempt that lost its lease does not
/// count, because the cluster never heard of that discard.
fn was_retried_anyway(job: &Job) -> bool {
    let step = job.steps.iter().find(|step| step.name == NOT_STARTED_STEP);
    let refused_in = step.and_then(|step| str::from_utf8(&step.value).ok()?.parse::<u32>().ok());
    refused_in.is_some_and(|attempt| attempt < job.attempt.saturating_sub(job.lost_attempts))
}

/// Formats the parents header, e.g. `17=b2s=, 18`. Each result is included in base64 if there is room for it.
pub(super) fn header(parents: &[ParentJob]) -> String {
    let mut bytes_left = RESULTS_IN_HEADER_BYTES_MAX;
    let mut entries = Vec::new();
    for parent in parents {
        match &parent.result {
            Some(result) if result.len() <= bytes_left => {
                bytes_left -= result.len();
                entries.push(format!("{}={}", parent.id, BASE64_STANDARD.encode(result)));
            }
            _ => entries.push(parent.id.to_string()),
        }
    }
    entries.join(", ")
}
