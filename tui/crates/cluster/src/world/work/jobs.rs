//! Prepares jobs for display, either as a page of those that match a filter or as one job with all its details.
//!
//! The console polls for jobs while a view shows them. The replies are stored in the history and in recordings, so we
//! limit their size.

use raftdeck_shared::{
    query::error_line,
    wire::{Job, ListReply},
};
use raftdeck_text::cells::clean;

pub const PAGE_MAX: u32 = 200;

/// Maximum number of steps that we keep of a job's history.
const HISTORY_MAX: usize = 200;

/// Maximum number of bytes that we keep of a payload, a result or an error.
const BYTES_MAX: usize = 4096;

/// Truncates a page of jobs, and sanitises its texts for the terminal.
pub fn clean_page(mut page: ListReply) -> ListReply {
    page.jobs.truncate(PAGE_MAX as usize + 1); // Earlier releases recorded one extra job per page.
    for job in &mut page.jobs {
        job.error = error_line(&job.error).to_owned();
    }
    page.jobs = page.jobs.into_iter().map(clean_job).collect();
    page
}

/// Truncates a job's data, and sanitises its texts for the terminal. Keeps the line breaks in its error.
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
        step.what = clean(&step.what);
        step.note = clean(error_line(&step.note));
    }
    job
}
