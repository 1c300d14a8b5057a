//! Jobs as the console shows them: a page of those that match a filter, or one with all details.
//!
//! The console asks for them once a second while a view shows them. The answers are facts, so they are part of the history and of
//! recordings.

use raftdeck_shared::wire::{Job, ListReply};

use crate::style::text::clean;

pub const PAGE_MAX: u32 = 200;

/// Most steps kept of the history of a job.
const HISTORY_MAX: usize = 200;

/// Most bytes kept of a payload and of a result.
const BYTES_MAX: usize = 4096;

/// Makes the texts of a page safe to draw.
pub fn clean_page(mut page: ListReply) -> ListReply {
    page.jobs.truncate(PAGE_MAX as usize + 1); // In recordings of earlier releases, a page may have one more.
    page.jobs = page.jobs.into_iter().map(clean_job).collect();
    page
}

/// Makes the texts of a job safe to draw.
pub fn clean_job(mut job: Job) -> Job {
    for text in [&mut job.queue, &mut job.handler, &mut job.worker, &mut job.error] {
        *text = clean(text);
    }
    job.payload.truncate(BYTES_MAX);
    job.result.truncate(BYTES_MAX);
    job.history.truncate(HISTORY_MAX);
    for step in &mut job.history {
        (step.what, step.note) = (clean(&step.what), clean(&step.note));
    }
    job
}
