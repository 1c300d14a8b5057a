//! Tells a program or a webhook about the results of a job's parents.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use raftdeck_shared::{
    cluster::Handler,
    states,
    wire::{JobState, ParentJob},
    worker::{Job, JobError},
};
use raftdeck_types::not_started;

/// Maximum total size of the parents' results in a request header. Many servers limit a header line to 8 KiB.
const RESULTS_IN_HEADER_BYTES_MAX: usize = 4096;

/// Maximum number of missing results that a request header explains.
const REASONS_IN_HEADER_MAX: usize = 10;

/// Discards a job whose handler would not get a result that it needs. The cluster does that for a missing result once
/// its log has format 10, but does not know how little a webhook can take.
pub(super) fn check(job: &Job, handler: &Handler) -> Result<(), JobError> {
    let mut needed = job.parents.iter().filter(|parent| !parent.result_is_optional);
    let bytes = needed_bytes(&job.parents);
    let why = match needed.find(|parent| !parent.missing_result.is_empty()) {
        Some(parent) => parent.missing_result.clone(),
        None if handler.url.is_some() && bytes > RESULTS_IN_HEADER_BYTES_MAX => format!(
            "the results of its parents are {bytes} bytes, the limit for a webhook is {RESULTS_IN_HEADER_BYTES_MAX}"
        ),
        None => return Ok(()),
    };
    Err(JobError::Discard(not_started(job.id, why)))
}

fn needed_bytes(parents: &[ParentJob]) -> usize {
    let needed = parents.iter().filter(|parent| !parent.result_is_optional);
    needed.flat_map(|parent| &parent.result).map(|result| result.len()).sum()
}

/// Says why a parent passes no result, unless it does, or has completed and was only awaited.
pub(super) fn why_missing(parent: &ParentJob) -> Option<String> {
    if parent.state() == JobState::Completed {
        return Some(parent.missing_result.clone()).filter(|why| !why.is_empty());
    }
    Some(match states::from_number(parent.state) {
        Some(state) => format!("job {} is {state}", parent.id),
        None => format!("job {} has been deleted", parent.id),
    })
}

/// Returns the headers about the parents. The first has each id with its result in base64, as in `17=b2s=, 18`. The
/// second says why results are missing.
pub(super) fn headers(parents: &[ParentJob]) -> [(&'static str, String); 2] {
    let mut optional_bytes_left = RESULTS_IN_HEADER_BYTES_MAX.saturating_sub(needed_bytes(parents));
    let mut entries = Vec::new();
    let mut reasons = Vec::new();
    for parent in parents {
        let id = parent.id;
        match &parent.result {
            Some(result) if parent.result_is_optional && result.len() > optional_bytes_left => {
                entries.push(id.to_string());
                reasons.push(format!(
                    "the result of job {id} does not fit: the limit for a webhook is {RESULTS_IN_HEADER_BYTES_MAX} bytes"
                ));
            }
            Some(result) => {
                if parent.result_is_optional {
                    optional_bytes_left -= result.len();
                }
                entries.push(format!("{id}={}", BASE64_STANDARD.encode(result)));
            }
            None => {
                entries.push(id.to_string());
                reasons.extend(why_missing(parent));
            }
        }
    }
    reasons.truncate(REASONS_IN_HEADER_MAX);
    [("raftdeck-parents", entries.join(", ")), ("raftdeck-missing-results", reasons.join("; "))]
}
