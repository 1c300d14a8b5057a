//! Formats job counts, states, progress, outputs and errors as text.

use raftdeck_jobs::JobState;
use raftdeck_shared::{client::ClientError, plain::plain, states, wire};
use raftdeck_text::values::{count, date_time};

/// Formats a number of jobs, such as `1 job` or `2 jobs`.
pub fn count_jobs(number: u64) -> String {
    count(usize::try_from(number).unwrap_or(usize::MAX), "job")
}

/// Returns the name of a job state, by its number on the wire.
pub fn job_state(number: i32) -> &'static str {
    states::from_number(number).map_or("unknown", JobState::as_str)
}

/// Returns the time at which a scheduled or retryable job becomes due.
pub fn job_due_ms(job: &wire::Job) -> Option<u64> {
    matches!(states::from_number(job.state), Some(JobState::Scheduled | JobState::Retryable)).then_some(job.run_at_ms)
}

/// Formats an error from a call about one job, adding the job's id to refusals that may lack it.
pub fn job_error(id: u64, error: &ClientError) -> String {
    match error {
        ClientError::Refused { code, .. } if *code != tonic::Code::NotFound => format!("job {id}: {error}"),
        _ => error.to_string(),
    }
}

/// Draws a progress bar such as `[###-------] 3/10`. Returns an empty string if the total is unknown.
pub fn progress_bar(done: u64, total: u64) -> String {
    const CELLS: usize = 10;
    let filled = (u128::from(done.min(total)) * CELLS as u128).checked_div(total.into());
    filled.map_or_else(String::new, |filled| format!("[{:-<CELLS$}] {done}/{total}", "#".repeat(filled as usize)))
}

/// Returns a job's optional details (options, dependencies, progress and log) as labelled lines that are safe to print.
pub fn job_details(job: &wire::Job) -> Vec<(&'static str, String)> {
    let progress = job.progress.clone().unwrap_or_default();
    let weight = job.weight.map(|weight| format!(", weight {weight}")).unwrap_or_default();
    let dependents = job.dependents.iter().map(|id| format!("job {id}"));
    let dropped = (job.history_dropped > 0).then(|| format!("older events not kept: {}", job.history_dropped));
    // When a program fails, its error ends with its log. Avoid printing the log twice.
    let is_running_or_completed = job.token.is_some() || job.state() == wire::JobState::Completed;
    let is_log_in_error = !is_running_or_completed
        && job
            .error
            .split_once('\n')
            .is_some_and(|(_, output)| progress.log.iter().all(|line| output.contains(plain(line).trim())));
    let parts = [
        ("unique", vec![job.unique_key.clone()]),
        ("key", vec![job.key.clone() + &weight]),
        ("batch", vec![job.batch.clone()]),
        (
            "schedule",
            Vec::from_iter(job.scheduled_at_ms.map(|at_ms| format!("{}, for {} UTC", job.schedule, date_time(at_ms)))),
        ),
        ("needs", vec![job.needs.join(", ")]),
        ("expires", Vec::from_iter(job.expires_at_ms.map(|at_ms| date_time(at_ms) + " UTC"))),
        ("after", job.dependencies.iter().map(dependency).collect()),
        ("before", vec![Vec::from_iter(dependents).join(", ")]),
        ("progress", vec![progress_bar(progress.done, progress.total)]),
        ("steps", vec![Vec::from_iter(progress.steps.iter().map(|step| &*step.name)).join(", ")]),
        ("log", if is_log_in_error { Vec::new() } else { progress.log }),
        ("history", Vec::from_iter(dropped)),
    ];
    let mut lines = Vec::new();
    for (label, texts) in parts {
        for (index, text) in texts.iter().filter(|text| !text.is_empty()).enumerate() {
            // Only the first line of each detail gets the label.
            lines.push((if index == 0 { label } else { "" }, plain(text)));
        }
    }
    lines
}

/// Formats one line of the dependency tree.
fn dependency(wire::Dependency { depth, name, handler, state, finished, total }: &wire::Dependency) -> String {
    let branch = depth.checked_sub(1).map(|depth| "   ".repeat(depth.min(50) as usize) + "`- ").unwrap_or_default();
    // An entry without a handler is not a single job, so we show how much of it has finished instead of a state.
    let status =
        if handler.is_empty() { progress_bar(*finished, *total) } else { format!("({handler}) {}", job_state(*state)) };
    format!("{branch}{name} {status}").trim_end().to_owned()
}

pub(super) fn too_large(bytes: u64) -> String {
    format!("payload is {bytes} bytes, the limit is {}", raftdeck_jobs::limits::PAYLOAD_BYTES_MAX)
}
