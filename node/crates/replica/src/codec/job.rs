//! Converts a job to its wire form.

use bytes::Bytes;
use raftdeck_jobs::{Backoff, Job, Progress};
use raftdeck_shared::wire;
use raftdeck_state_machine::Skipped;

/// Converts a job. `with_details` includes the payload, result and history, which lists omit.
#[must_use]
pub fn job_to_wire(job: &Job, skipped: Skipped, with_details: bool) -> wire::Job {
    let last_attempt = job.last_attempt();
    let (schedule, scheduled_at_ms) = job.options.scheduled().unzip();
    wire::Job {
        id: job.id.0,
        queue: job.queue.to_string(),
        handler: job.handler.to_string(),
        priority: job.priority.into(),
        state: job.state.number().into(),
        attempt: job.attempt,
        max_attempts: job.max_attempts,
        submitted_at_ms: job.submitted_at_ms.0,
        submit_index: job.submit_index,
        run_at_ms: job.run_at_ms.0,
        finished_at_ms: job.end.finished_at_ms.map(u64::from),
        token: job.lease.as_ref().map(|l| l.token.0),
        deadline_ms: job.lease.as_ref().map(|l| skipped.to_log(l.deadline_ms).0),
        worker: job.lease.as_ref().map(|l| l.worker.to_string()).unwrap_or_default(),
        completed_token: job.completed_token().map(|t| t.0),
        cancel_requested: job.cancel_requested,
        error: job.end.error.clone().unwrap_or_default(),
        payload: if with_details { job.payload.to_bytes() } else { Bytes::new() },
        result: if with_details { job.end.result.clone() } else { Bytes::new() },
        payload_bytes: job.payload_bytes() as u64,
        result_bytes: job.end.result.len() as u64,
        history: if with_details { job.history.iter().map(event_to_wire).collect() } else { Vec::new() },
        history_dropped: job.history_dropped,
        timeout_ms: job.timeout_ms.map(u64::from),
        retry_delay_ms: match job.backoff {
            Backoff::Polynomial => None,
            Backoff::Fixed { delay_ms } => Some(delay_ms.0),
        },
        started_at_ms: last_attempt.map(|(started_at_ms, _)| started_at_ms.0),
        ended_at_ms: last_attempt.and_then(|(_, ended_at_ms)| ended_at_ms).map(u64::from),
        waits_for: job.conditions().map(|condition| condition.to_string()).collect(),
        unique_key: job.options.unique().map(|unique| unique.key.to_string()).unwrap_or_default(),
        key: job.options.key().map(ToString::to_string).unwrap_or_default(),
        weight: job.options.weight().map(|(weight, _)| weight),
        expires_at_ms: job.expires_at_ms().map(u64::from),
        needs: job.options.needs().map(ToString::to_string).collect(),
        batch: job.options.batch().map(ToString::to_string).unwrap_or_default(),
        progress: job
            .options
            .progress()
            .map(|progress| Box::new(if with_details { progress.into() } else { brief_progress(progress) })),
        dependencies: Vec::new(),
        dependents: Vec::new(),
        wait_reason: String::new(),
        options: None,
        schedule: schedule.map(ToString::to_string).unwrap_or_default(),
        scheduled_at_ms: scheduled_at_ms.map(u64::from),
        cancelled_by: job.cancelled_by().map(|condition| condition.to_string()).unwrap_or_default(),
    }
}

/// Returns the progress shown in lists: no steps, and only the last log line.
fn brief_progress(Progress { done, total, log, .. }: &Progress) -> wire::Progress {
    wire::Progress { steps: Vec::new(), done: *done, total: *total, log: Vec::from_iter(log.last().cloned()) }
}

fn event_to_wire(event: &raftdeck_jobs::HistoryEvent) -> wire::JobEvent {
    wire::JobEvent {
        at_ms: event.at_ms.0,
        index: event.index,
        attempt: event.attempt,
        what: event.what.as_str().to_owned(),
        note: event.note.to_string(),
    }
}
