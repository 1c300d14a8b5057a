//! Records the requests of operators: in the node's own log, in its audit log, and as observations.

use raftdeck_jobs::{ChangeJob, ChangeSchedule, JobState, Op, Quiet, ScheduleChange};
use raftdeck_shared::{
    describe::describe,
    wire::{
        ChangeJobRequest, ChangeScheduleRequest, Observation, OperatorRequest, PurgeRequest, QuietRequest, TimeRange,
        change_schedule_request::Change, observation::What, operator_request::Request,
    },
};
use tonic::{Code, Status};
use tracing::info;

use crate::{access::Caller, clock::wall_ms, context::NodeContext};

/// Records a request, unless the outcome says that it was refused.
pub(crate) fn record<T>(
    view: &NodeContext,
    caller: &Caller,
    request: impl Into<Option<Request>>,
    outcome: &Result<T, Status>,
) {
    let is_refused = outcome.as_ref().is_err_and(|status| status.code() != Code::Unknown);
    let Some(request) = request.into().filter(|_| !is_refused) else { return };
    let from = caller.address.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string());
    let principal = caller.principal.name();
    let what = Some(What::Operator(Box::new(OperatorRequest { from, principal, request: Some(request) })));
    let observation = Observation { at_ms: wall_ms(), node: view.node.0, what, ..Observation::default() };
    info!("{}", describe(&observation, &|node| view.book.name_of(node)).unwrap_or_default());
    view.audit.record(observation.clone());
    view.observer.record(observation.what.expect("it was made above"));
}

/// The request of an operator that an operation on jobs is, if it is one.
pub(crate) fn request_of(op: &Op) -> Option<Request> {
    match op {
        Op::PauseQueue(pause) if pause.paused => Some(Request::PauseQueue(pause.queue.to_string())),
        Op::PauseQueue(resume) => Some(Request::ResumeQueue(resume.queue.to_string())),
        Op::Cancel(cancel) => Some(Request::CancelJob(cancel.job.0)),
        Op::Retry(retry) => Some(Request::RetryJob(retry.job.0)),
        Op::Requeue(requeue) => Some(Request::RetryJob(requeue.job.id.0)),
        Op::Delete(delete) => Some(Request::DeleteJobs(delete.jobs.len() as u64)),
        Op::Purge(purge) => Some(Request::Purge(PurgeRequest {
            queue: purge.queue.as_deref().unwrap_or_default().to_owned(),
            state: purge.state.map_or(0, JobState::number).into(),
            older_than_ms: purge.older_than_ms,
            session: None,
        })),
        Op::SetSchedule(set) => Some(Request::SetSchedule(set.name.to_string())),
        Op::ChangeSchedule(ChangeSchedule { name, change }) => Some(Request::ChangeSchedule(ChangeScheduleRequest {
            name: name.to_string(),
            change: Some(match change {
                ScheduleChange::Pause { note } => Change::Pause(note.clone()),
                ScheduleChange::Resume => Change::Resume(true),
                ScheduleChange::Remove => Change::Remove(true),
                ScheduleChange::Backfill { from_ms, until_ms } => {
                    Change::Backfill(TimeRange { from_ms: *from_ms, until_ms: *until_ms })
                }
            }),
            session: None,
        })),
        Op::Happen(happen) => Some(Request::Event(happen.event.to_string())),
        Op::SetLimits(set) => Some(Request::SetLimits(set.queue.to_string())),
        Op::ChangeJob(ChangeJob { job, change }) => {
            Some(Request::ChangeJob(ChangeJobRequest { id: job.0, change: change.as_str().into(), session: None }))
        }
        Op::Quiet(Quiet { worker, quiet }) => {
            Some(Request::Quiet(QuietRequest { worker: worker.to_string(), quiet: *quiet, session: None }))
        }
        Op::Submit(_)
        | Op::Snooze(_)
        | Op::Report(_)
        | Op::Register(_)
        | Op::SubmitWith(_)
        | Op::Claim(_)
        | Op::Heartbeat(_)
        | Op::Ack(_)
        | Op::Fail(_)
        | Op::Release(_)
        | Op::Tick
        | Op::OpenSession
        | Op::Deliver(_)
        | Op::Delivered(_)
        | Op::SubmitChecked(_)
        | Op::JoinSession(_)
        | Op::Relay(_)
        | Op::Trim(_)
        | Op::OpenSessionFor(_) => None,
    }
}
