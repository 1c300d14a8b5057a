//! What the logs of a release must contain. A log without these would replay well, and prove little.

use raftdeck_jobs::{
    FinishedParent, JobState, Op, Queues, Reply as JobReply, RetryOutcome, RetryRefusal, SubmitRefusal, Submitted,
};
use raftdeck_replica::group::{GroupOp, Reply};
use raftdeck_users::Change;

use crate::outcome::AnsweredCall;

pub(crate) struct Case {
    pub(crate) name: &'static str,
    pub(crate) matches: fn(&AnsweredCall) -> bool,
}

pub(crate) const CASES: &[Case] = &[
    Case { name: "a duplicate submit", matches: |call| submitted(call).iter().any(|job| job.duplicate) },
    Case {
        name: "a submit that is refused for its unique key",
        matches: |call| matches!(submit_refusal(call), Some(SubmitRefusal::NotUnique { .. })),
    },
    Case {
        name: "a replacement of a job that has started",
        matches: |call| matches!(submit_refusal(call), Some(SubmitRefusal::NotReplaceable { .. })),
    },
    Case {
        name: "a submit after a parent that has failed",
        matches: |call| submitted(call).iter().any(|job| job.state == JobState::Cancelled),
    },
    Case {
        name: "a retry that overrides dependencies",
        matches: |call| retried(call) == Some(&Ok(RetryOutcome::Overrode)),
    },
    Case { name: "a retry that waits again", matches: |call| retried(call) == Some(&Ok(RetryOutcome::Blocked)) },
    Case {
        name: "a retry that is refused for its unique key",
        matches: |call| matches!(retried(call), Some(Err(RetryRefusal::NotUnique { .. }))),
    },
    Case {
        name: "a retry that is refused for its parent",
        matches: |call| matches!(retried(call), Some(Err(RetryRefusal::ParentFailed { .. }))),
    },
    Case {
        name: "a retry that is refused for its batch",
        matches: |call| matches!(retried(call), Some(Err(RetryRefusal::BatchFailed { .. }))),
    },
    Case { name: "a claim with a parent's result", matches: |call| parents(call).any(|it| it.result.is_some()) },
    Case { name: "a claim that lacks a parent's result", matches: |call| parents(call).any(|it| it.is_result_missing) },
    Case {
        name: "a claim after a parent that has failed",
        matches: |call| parents(call).any(|parent| parent.state == Some(JobState::Discarded)),
    },
    Case {
        name: "a job that completes without a result",
        matches: |call| matches!(&call.op, GroupOp::Jobs(Op::Ack(all)) if all.acks.iter().any(|ack| ack.lacks_result)),
    },
    Case {
        name: "a result from another group",
        matches: |call| matches!(call.op, GroupOp::Jobs(Op::DeliverResults(_))),
    },
    Case { name: "a bulk action", matches: |call| matches!(call.op, GroupOp::Jobs(Op::BulkStep(_))) },
    Case { name: "a deletion", matches: |call| matches!(call.op, GroupOp::Jobs(Op::Delete(_))) },
    Case { name: "a change of limits", matches: |call| matches!(call.op, GroupOp::Jobs(Op::SetLimits(_))) },
    Case { name: "a share", matches: |call| matches!(call.op, GroupOp::Jobs(Op::SetShare(_))) },
    Case { name: "a schedule", matches: |call| matches!(call.op, GroupOp::Jobs(Op::SetSchedule(_))) },
    Case { name: "a step back of the clocks", matches: |call| matches!(call.op, GroupOp::Rewind(_)) },
    Case {
        name: "retention that spares failed jobs",
        matches: |call| trimmed(call).any(|queues| matches!(queues, Queues::NotFailedIn(_))),
    },
    Case {
        name: "retention of failed jobs",
        matches: |call| trimmed(call).any(|queues| matches!(queues, Queues::FailedIn(_))),
    },
    Case {
        name: "the removal of a user",
        matches: |call| matches!(&call.op, GroupOp::Users(op) if op.change == Change::Retire),
    },
];

fn submitted(call: &AnsweredCall) -> &[Submitted] {
    if let Reply::Jobs(JobReply::Submitted(Ok(jobs))) = &call.reply { jobs } else { &[] }
}

fn submit_refusal(call: &AnsweredCall) -> Option<&SubmitRefusal> {
    if let Reply::Jobs(JobReply::Submitted(Err(refusal))) = &call.reply { Some(refusal) } else { None }
}

fn retried(call: &AnsweredCall) -> Option<&Result<RetryOutcome, RetryRefusal>> {
    if let Reply::Jobs(JobReply::Retried(outcome)) = &call.reply { Some(outcome) } else { None }
}

/// Returns the parents of the jobs that a claim got.
fn parents(call: &AnsweredCall) -> impl Iterator<Item = &FinishedParent> {
    let jobs = if let Reply::Jobs(JobReply::Claimed(jobs)) = &call.reply { jobs.as_slice() } else { &[] };
    jobs.iter().flat_map(|job| &job.parents)
}

/// Returns the queues in which retention deletes jobs.
fn trimmed(call: &AnsweredCall) -> impl Iterator<Item = &Queues> {
    let expiries = if let GroupOp::Jobs(Op::Trim(trim)) = &call.op { trim.expiries.as_slice() } else { &[] };
    expiries.iter().map(|expiry| &expiry.queues)
}
