//! Formats a schedule for the preview and the result of a change.

use raftdeck_shared::{
    plain::plain,
    wire::{self, ScheduleReply},
};
use raftdeck_text::values;
use serde::Serialize;

use super::Schedule;
use crate::command::Outcome;

pub(super) fn describe(status: &wire::ScheduleStatus) -> String {
    let row = Schedule::of(status).row();
    format!("{} at {}, queue {}; {}", row.cell("handler"), row.cell("cron"), row.cell("queue"), row.cell("state"))
}

#[derive(Serialize)]
struct ScheduleReport<'a> {
    name: &'a str,
    changed: bool,
    next_ms: Option<u64>,
    upcoming_ms: &'a [u64],
    submitted: u64,
    index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    job: Option<u64>,
}

/// Builds the result of a change. `what` says what happened, and the text goes on to list up to three upcoming runs.
pub(super) fn outcome(name: &str, reply: &ScheduleReply, what: &str, upcoming_ms: &[u64]) -> Outcome {
    let ScheduleReply { changed, next_ms, submitted, index, job } = *reply;
    let report = ScheduleReport { name, changed, next_ms, upcoming_ms, submitted, index, job };
    let times = ["; next at", ", then", " and"].into_iter().zip(upcoming_ms);
    let times = String::from_iter(times.map(|(word, at_ms)| format!("{word} {} UTC", values::date_time(*at_ms))));
    Outcome::new(&report, format!("schedule {}: {what}{times}", plain(name)))
}
