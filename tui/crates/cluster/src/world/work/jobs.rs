//! Jobs as the console shows them: a page of those that match a filter, or one with all details.
//!
//! The console asks for them once a second while a view shows them. The answers are facts, so they are part of the history and of
//! recordings.

use raftdeck_shared::{
    query::error_line,
    wire::{Job, ListReply},
};
use raftdeck_text::cells::clean;

pub const PAGE_MAX: u32 = 200;

/// Most steps kept of the history of a job.
const HISTORY_MAX: usize = 200;

/// Most bytes kept of a payload, of a result and of an error.
const BYTES_MAX: usize = 4096;

/// Makes the texts of a page safe to draw.
pub fn clean_page(mut page: ListReply) -> ListReply {
    page.jobs.truncate(PAGE_MAX as usize + 1); // In recordings of earlier releases, a page may have one more.
    for job in &mut page.jobs {
        job.error = error_line(&job.error).to_owned();
    }
    page.jobs = page.jobs.into_iter().map(clean_job).collect();
    page
}

/// Makes the texts of a job safe to draw. Its error keeps its lines.
pub fn clean_job(mut job: Job) -> Job {
    for text in [&mut job.queue, &mut job.handler, &mut job.worker] {
        *text = clean(text);
    }
    let error = &job.error[..job.error.floor_char_boundary(BYTES_MAX)];
    job.error = Vec::from_iter(error.lines().map(clean)).join("\n");
    job.payload.truncate(BYTES_MAX);
    job.result.truncate(BYTES_MAX);
    job.history.truncate(HISTORY_MAX);
    for step in &mut job.history {
        (step.what, step.note) = (clean(&step.what), clean(error_line(&step.note)));
    }
    job
}
