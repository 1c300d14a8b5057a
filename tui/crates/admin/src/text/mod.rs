//! What people type and read: durations, times, sizes, tables, and the payloads of jobs.

pub mod abbreviation;
pub mod cells;
pub mod excerpt;
pub mod job;
pub mod nearest;
pub mod placement;
pub mod row;
pub mod table;
pub mod tone;
pub mod values;
pub mod zone;

pub use self::{
    excerpt::{add_bytes, excerpt},
    job::{count_jobs, job_details, job_due_ms, job_error, job_output, job_state, progress_bar},
    table::Table,
    values::{
        clock, count, day, duration, format_duration, host, ms, now_ms, offset_ms, percent_ppm, shell_line, shell_path,
        short_ms, span_ms,
    },
};
