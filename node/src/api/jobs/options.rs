//! Converts submit options, such as unique keys, dependencies, batches and labels.

use std::collections::BTreeSet;

use raftdeck_jobs::{
    IfExists, IfFailed, Invalid, Job, JobId, JobOption, JobState, Op, Submit, SubmitRefusal, Unique, Until,
    batch_of_run,
};
use raftdeck_shared::wire;
use raftdeck_types::{Millis, Subject};
use tonic::Status;

use super::convert::{choice, new_job};
use crate::api::call::refusal::invalid;

/// Returns the operation that submits these jobs.
///
/// # Errors
/// Fails if a job is malformed.
pub(super) fn submit(jobs: Vec<wire::NewJob>) -> Result<Op, Status> {
    bulk(jobs).map(Op::Submit)
}

pub(super) fn bulk(jobs: Vec<wire::NewJob>) -> Result<Submit, Status> {
    let job = |mut job: wire::NewJob| {
        let options = options(&mut job)?;
        Ok::<_, Status>((new_job(job)?, options))
    };
    Ok(Submit::with_options(jobs.into_iter().map(job).collect::<Result<_, _>>()?))
}

pub(super) fn options(job: &mut wire::NewJob) -> Result<Vec<JobOption>, Status> {
    // No `..` here, so that forgetting a new field is a compile error. `new_job` handles the non-option fields.
    let wire::NewJob {
        unique,
        after,
        events,
        key,
        weight,
        expires_ms,
        needs,
        batch,
        suspended,
        fence,
        allow_unknown_handler,
        retry_of,
        handler: _,
        queue: _,
        payload: _,
        priority: _,
        run_at_ms: _,
        delay_ms: _,
        max_attempts: _,
        timeout_ms: _,
        retry_delay_ms: _,
        idempotency_key: _,
        is_task: _,
        unset: _,
    } = job;
    let mut options = Vec::new();
    if let Some(wire::Unique { key, until, period_ms, if_exists }) = unique.take() {
        let until = match (until.as_str(), period_ms) {
            ("" | "finished", 0) => Until::Finished,
            ("started", 0) => Until::Started,
            ("", period_ms) => Until::Time { period_ms: Millis(period_ms) },
            (until, _) => {
                let expected = "expected finished or started, or a period instead";
                return Err(invalid(Invalid {
                    what: Subject::EndOfUniqueKey,
                    value: format!("{until:?}"),
                    limit: expected.into(),
                }));
            }
        };
        let if_exists = choice::<IfExists>(&if_exists)?;
        options.push(JobOption::Unique(Unique { key: key.into(), until, if_exists }));
    }
    // A dependency can name a job, a batch, or both. If it names neither, we pass it on as a dependency on job 0.
    for wire::After { job, if_failed, batch, wait_only } in after.iter() {
        let (job, wait_only) = (*job, *wait_only);
        if job > 0 && after.iter().any(|other| other.job == job && other.wait_only != wait_only) {
            let limit = "expected either --after or --wait-for (wait_only)".into();
            return Err(invalid(Invalid { what: Subject::Parent, value: format!("job {job} in both forms"), limit }));
        }
        let if_failed = choice::<IfFailed>(if_failed)?;
        if job > 0 || batch.is_empty() {
            options.push(JobOption::After { job: JobId(job), if_failed });
            if wait_only {
                options.push(JobOption::WithoutResult(JobId(job)));
            }
        }
        if !batch.is_empty() {
            options.push(JobOption::AfterBatch { batch: batch.into(), if_failed });
        }
    }
    options.extend(std::mem::take(events).into_iter().map(|event| JobOption::Event(event.into())));
    if !key.is_empty() {
        options.push(JobOption::Key(std::mem::take(key).into()));
    }
    options.extend(weight.map(|weight| JobOption::Weight { weight, turn: 0 }));
    options.extend(expires_ms.map(|after_ms| JobOption::Expires { after_ms: Millis(after_ms) }));
    // Sort and deduplicate, so that each label counts only once and jobs with the same labels queue together.
    options.extend(needs.iter().collect::<BTreeSet<_>>().into_iter().map(|label| JobOption::Needs(label.into())));
    if !batch.is_empty() {
        options.push(JobOption::Batch(batch.as_str().into()));
    }
    if *suspended {
        options.push(JobOption::Suspended);
    }
    options.extend(fence.take().map(|fence| JobOption::Fence { lock: fence.lock.into(), token: fence.token }));
    if *allow_unknown_handler {
        options.push(JobOption::UnknownHandler);
    }
    if *retry_of > 0 {
        options.push(JobOption::RetryOf(JobId(*retry_of)));
    }
    Ok(options)
}

/// Returns the options with which a copy of this job would be submitted.
pub(super) fn to_wire(job: &Job) -> wire::NewJob {
    let mut copy = wire::NewJob::default();
    for option in job.options.iter() {
        match option {
            // A schedule's job only has a parent in order to wait for the previous run.
            JobOption::After { job: parent, if_failed } | JobOption::Parent { job: parent, if_failed, .. }
                if job.options.scheduled().is_none() =>
            {
                copy.after.push(wire::After {
                    job: parent.0,
                    if_failed: if_failed.as_str().into(),
                    batch: String::new(),
                    wait_only: job.options.iter().any(|option| *option == JobOption::WithoutResult(*parent)),
                });
            }
            option => add_to_wire(option, &mut copy),
        }
    }
    wire::NewJob { suspended: job.state == JobState::Suspended, ..copy }
}

/// The inverse of [`options`], for the options that a schedule's job can have.
pub(super) fn add_to_wire(option: &JobOption, job: &mut wire::NewJob) {
    match option {
        JobOption::Unique(Unique { key, until, if_exists }) => {
            let (until, period_ms) = match until {
                Until::Finished => ("finished", 0),
                Until::Started => ("started", 0),
                Until::Time { period_ms } => ("", period_ms.0),
            };
            let (key, until, if_exists) = (key.to_string(), until.into(), if_exists.as_str().into());
            job.unique = Some(wire::Unique { key, until, period_ms, if_exists });
        }
        JobOption::AfterBatch { batch, if_failed } => {
            let batch = batch_of_run(batch).into();
            job.after.push(wire::After { batch, if_failed: if_failed.as_str().into(), ..Default::default() });
        }
        JobOption::Event(event) => job.events.push(event.to_string()),
        JobOption::Key(key) => job.key = key.to_string(),
        JobOption::Weight { weight, .. } => job.weight = Some(*weight),
        JobOption::Expires { after_ms } => job.expires_ms = Some(after_ms.0),
        JobOption::Needs(label) => job.needs.push(label.to_string()),
        JobOption::Batch(batch) => job.batch = batch_of_run(batch).into(),
        JobOption::Suspended => job.suspended = true,
        JobOption::UnknownHandler => job.allow_unknown_handler = true,
        // A schedule cannot have these.
        JobOption::After { .. } | JobOption::Fence { .. } | JobOption::RetryOf(_) => {}
        // These are internal, and never set by clients.
        JobOption::Progress(_)
        | JobOption::Parent { .. }
        | JobOption::BatchEnded { .. }
        | JobOption::Scheduled { .. }
        | JobOption::FixedTime
        | JobOption::Moved(_)
        | JobOption::Forced
        | JobOption::AwaitedBy(_)
        | JobOption::Requested(_)
        | JobOption::MisfitWait(_)
        | JobOption::WithoutResult(_)
        | JobOption::Owner(_)
        | JobOption::Notes(_)
        | JobOption::CancelledBy(_) => {}
    }
}

/// Refuses a job whose parent ID does not belong to any of the cluster's groups, since it would wait forever. With
/// several groups, group 1 holds no jobs.
pub(super) fn check_parents(op: &Op, groups: usize) -> Result<(), Status> {
    let Op::Submit(submit) = op else { return Ok(()) };
    submit.jobs.iter().flat_map(|(_, options)| options).try_for_each(|option| match option {
        JobOption::After { job, .. } if groups > 1 && !(2..=groups as u64).contains(&job.group()) => {
            Err(refused(&SubmitRefusal::UnknownParent { job: *job }))
        }
        _ => Ok(()),
    })
}

pub(super) fn refused(refusal: &SubmitRefusal) -> Status {
    let text = refusal.to_string();
    match refusal {
        SubmitRefusal::KeyConflict { .. }
        | SubmitRefusal::NotUnique { .. }
        | SubmitRefusal::NotReplaceable { .. }
        | SubmitRefusal::ReplacementDiffers { .. }
        | SubmitRefusal::ImportOvertaken => Status::already_exists(text),
        SubmitRefusal::UnknownParent { .. } | SubmitRefusal::UnknownBatch { .. } => Status::not_found(text),
        SubmitRefusal::ParentFailed { .. } | SubmitRefusal::ParentForgotten { .. } | SubmitRefusal::Fenced { .. } => {
            Status::out_of_range(text)
        }
        SubmitRefusal::ResultsTooLarge(_) => Status::invalid_argument(text),
        SubmitRefusal::Outdated { .. } => Status::aborted(text),
        SubmitRefusal::QueueFull { .. } | SubmitRefusal::BeyondShare(_) => Status::resource_exhausted(text),
    }
}
