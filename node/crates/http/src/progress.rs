//! The progress of a running job: units of work, finished steps and log lines.

use raftdeck_shared::wire;
use raftdeck_types::limits::{LOG_LINE_BYTES_MAX, LOG_LINES_MAX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Code;

use crate::{
    call::{HttpCall, Idempotency},
    error::Error,
    jobs::Changed,
    route::Route,
    values::{Data, Message, bytes, text_or_base64},
};

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new("POST /v1/jobs/{id}/progress", "Report", "Report the progress of a running job", report)]
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Progress {
    done: u64,
    /// The total units of work, or 0 if unknown.
    total: u64,
    steps: Vec<Step>,
    /// The last 20 lines of the job's log.
    log: Vec<String>,
}

impl From<wire::Progress> for Progress {
    fn from(wire::Progress { steps, done, total, log }: wire::Progress) -> Progress {
        Progress { done, total, steps: steps.into_iter().map(Into::into).collect(), log }
    }
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Step {
    name: String,
    /// The value as text, or null if it is not UTF-8.
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

impl From<wire::Step> for Step {
    fn from(step: wire::Step) -> Step {
        let (value, value_base64) = text_or_base64(Some(step.value));
        Step { name: step.name, value, value_base64 }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct Report {
    token: u64,
    /// Units of work, out of `total`.
    done: Option<u64>,
    total: Option<u64>,
    step: Option<FinishedStep>,
    /// Lines to add to the log of the job. Each is cut to 256 bytes.
    log: Option<Message>,
}

/// A completed step. Later attempts receive it with their claim, so they can skip it.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct FinishedStep {
    name: String,
    value: Option<Data>,
    /// A binary value in base64. Use instead of `value`.
    value_base64: Option<String>,
}

impl FinishedStep {
    pub(crate) fn into_wire(self) -> Result<wire::Step, Error> {
        Ok(wire::Step { name: self.name, value: bytes("step.value", self.value, self.value_base64)? })
    }
}

async fn report(call: HttpCall, Report { token, done, total, step, log }: Report) -> Result<Changed, Error> {
    let id = call.id()?;
    if done.is_some() && total.is_none() {
        return Err(Error::in_field("total", "it is required with done"));
    }
    let mut progress = wire::Progress { done: done.unwrap_or(0), total: total.unwrap_or(0), ..Default::default() };
    progress.steps.extend(step.map(FinishedStep::into_wire).transpose()?);
    if let Some(Message(text)) = log {
        // A job only keeps its last log lines, so drop the earlier ones and truncate long lines.
        let last_lines = text.lines().rev().take(LOG_LINES_MAX);
        progress.log = last_lines.map(|line| line[..line.floor_char_boundary(LOG_LINE_BYTES_MAX)].to_owned()).collect();
        progress.log.reverse();
    }
    // Resending a report would append its log lines twice.
    let idempotency = if progress.log.is_empty() { Idempotency::Idempotent } else { Idempotency::NotIdempotent };
    let request =
        wire::ReportRequest { lease: Some(wire::LeaseRef { job: id, token }), progress: Some(progress), session: None };
    match call.execute(request, idempotency).await {
        Ok(_) => Ok(Changed { id, state: i32::from(wire::JobState::Running).into() }),
        Err(status) if status.code() == Code::NotFound => Err(Error::conflict(status.message().to_owned())),
        Err(status) => Err(status.into()),
    }
}
