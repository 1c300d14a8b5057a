//! The options of a submit: unique keys, dependencies, batches, labels and the like.

use std::collections::BTreeSet;

use raftdeck_jobs::{IfExists, IfFailed, JobId, JobOption, Op, Submit, SubmitRefusal, SubmitWith, Unique, Until};
use raftdeck_shared::wire;
use tonic::Status;

use super::convert::{choice, new_job};

/// The operation that submits these jobs.
///
/// # Errors
/// A job is malformed.
pub(super) fn submit(jobs: Vec<wire::NewJob>) -> Result<Op, Status> {
    if !jobs.iter().any(has_options) {
        let jobs = jobs.into_iter().map(new_job).collect::<Result<_, _>>()?;
        return Ok(Op::Submit(Submit { jobs }));
    }
    let job = |mut job: wire::NewJob| {
        let options = options(&mut job)?;
        Ok::<_, Status>((new_job(job)?, options))
    };
    Ok(Op::SubmitWith(SubmitWith { jobs: jobs.into_iter().map(job).collect::<Result<_, _>>()? }))
}

pub(super) fn has_options(job: &wire::NewJob) -> bool {
    job.unique.is_some()
        || !job.after.is_empty()
        || !job.events.is_empty()
        || !job.key.is_empty()
        || job.weight.is_some()
        || job.expires_ms.is_some()
        || !job.needs.is_empty()
        || !job.batch.is_empty()
        || job.suspended
        || job.fence.is_some()
}

fn options(job: &mut wire::NewJob) -> Result<Vec<JobOption>, Status> {
    let mut options = Vec::new();
    if let Some(wire::Unique { key, until, period_ms, if_exists }) = job.unique.take() {
        let until = match (until.as_str(), period_ms) {
            ("" | "finished", 0) => Until::Finished,
            ("started", 0) => Until::Started,
            ("", period_ms) => Until::Time { period_ms },
            (until, _) => {
                let expected = "expected finished or started, or a period instead";
                return Err(Status::invalid_argument(format!("end of a unique key is {until:?}, {expected}")));
            }
        };
        let if_exists = choice::<IfExists>(&if_exists)?;
        options.push(JobOption::Unique(Unique { key: key.into(), until, if_exists }));
    }
    for wire::After { job, if_failed, batch } in std::mem::take(&mut job.after) {
        let if_failed = choice::<IfFailed>(&if_failed)?;
        options.extend((job > 0 || batch.is_empty()).then_some(JobOption::After { job: JobId(job), if_failed }));
        options.extend((!batch.is_empty()).then(|| JobOption::AfterBatch { batch: batch.into(), if_failed }));
    }
    options.extend(std::mem::take(&mut job.events).into_iter().map(|event| JobOption::Event(event.into())));
    if !job.key.is_empty() {
        options.push(JobOption::Key(std::mem::take(&mut job.key).into()));
    }
    options.extend(job.weight.map(|weight| JobOption::Weight { weight, turn: 0 }));
    options.extend(job.expires_ms.map(|after_ms| JobOption::Expires { after_ms }));
    // As a set: jobs with the same labels share a lane, and each label counts once against a capacity.
    options.extend(BTreeSet::from_iter(&job.needs).into_iter().map(|label| JobOption::Needs(label.into())));
    options.extend((!job.batch.is_empty()).then(|| JobOption::Batch(job.batch.as_str().into())));
    options.extend(job.suspended.then_some(JobOption::Suspended));
    options.extend(job.fence.take().map(|fence| JobOption::Fence { lock: fence.lock.into(), token: fence.token }));
    Ok(options)
}

/// Refuses a job that waits for a job of none of the cluster's groups: no group would ever answer.
pub(super) fn check_parents(op: &Op, groups: usize) -> Result<(), Status> {
    let Op::SubmitWith(submit) = op else { return Ok(()) };
    submit.jobs.iter().flat_map(|(_, options)| options).try_for_each(|option| match option {
        JobOption::After { job, .. } if groups > 1 && !(2..=groups as u64).contains(&job.group()) => {
            Err(refused(&SubmitRefusal::UnknownParent { job: *job }))
        }
        _ => Ok(()),
    })
}

/// The status of a refused submit.
pub(super) fn refused(refusal: &SubmitRefusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        SubmitRefusal::KeyConflict { .. } | SubmitRefusal::NotUnique { .. } | SubmitRefusal::NotReplaceable { .. } => {
            Status::already_exists(text)
        }
        SubmitRefusal::UnknownParent { .. } | SubmitRefusal::UnknownBatch { .. } => Status::not_found(text),
        SubmitRefusal::ParentFailed { .. } | SubmitRefusal::ParentForgotten { .. } | SubmitRefusal::Fenced { .. } => {
            Status::out_of_range(text)
        }
        SubmitRefusal::Outdated { .. } => Status::aborted(text),
        SubmitRefusal::QueueFull { .. } => Status::resource_exhausted(text),
    }
}
