//! How a schedule appears in the preview of a change, and in its reply.

use raftdeck_shared::{
    plain::plain,
    wire::{self, ScheduleReply},
};
use raftdeck_text::values;
use serde_json::json;

use super::Schedule;
use crate::{failure::Failure, out::Out};

pub(super) fn describe(status: &wire::ScheduleStatus) -> String {
    let row = Schedule::of(status).row();
    format!("{} at {}, queue {}; {}", row.cell("handler"), row.cell("cron"), row.cell("queue"), row.cell("state"))
}

pub(super) fn print(
    name: &str,
    reply: &ScheduleReply,
    what: &str,
    upcoming_ms: &[u64],
    out: &Out,
) -> Result<(), Failure> {
    let ScheduleReply { changed, next_ms, submitted, index, job } = reply;
    let mut json = json!({
        "name": name, "changed": changed, "next_ms": next_ms, "upcoming_ms": upcoming_ms, "submitted": submitted, "index": index,
    });
    if let Some(job) = job {
        json["job"] = json!(job);
    }
    let times = ["; next at", ", then", " and"].into_iter().zip(upcoming_ms);
    let times = String::from_iter(times.map(|(word, at_ms)| format!("{word} {} UTC", values::date_time(*at_ms))));
    out.print(&json, || format!("schedule {}: {what}{times}", plain(name)))
}
