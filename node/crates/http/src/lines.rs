//! Jobs as JSON Lines, which the command line exports and imports.
//!
//! An exported line has the fields of `GET /v1/jobs/{id}`, and those options of `POST /v1/jobs` that the job has. An
//! imported line is the body of that submit, or an exported line.

use std::collections::BTreeMap;

use raftdeck_shared::{parse_errors::character_at, wire};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use crate::{error::Error, jobs::Job, new_job::NewJob, progress::FinishedStep, route::from_json};

/// A line fits the largest payload and result, even if JSON takes six bytes for each of theirs.
pub const IMPORTED_LINE_BYTES_MAX: u64 = 8 << 20;

/// The exported fields that say what has become of a job. Its copy starts afresh, apart from its steps.
const OUTCOME: [&str; 17] = [
    "id",
    "state",
    "cancel_requested",
    "attempt",
    "error",
    "submitted_at_ms",
    "started_at_ms",
    "finished_at_ms",
    "worker",
    "waits_for",
    "cancelled_by",
    "unique_key",
    "schedule",
    "scheduled_at_ms",
    "result",
    "result_base64",
    "progress",
];

#[derive(Serialize)]
struct Exported {
    #[serde(flatten)]
    job: Job,
    #[serde(flatten)]
    options: BTreeMap<&'static str, Value>,
}

/// Appends the line of a job from a list `with_details`.
pub fn write(job: wire::Job, now_ms: u64, to: &mut Vec<u8>) {
    let options = options_of(&job, now_ms);
    serde_json::to_writer(&mut *to, &Exported { job: job.into(), options }).expect("no map has other keys than texts");
    to.push(b'\n');
}

/// Returns the fields that [`Job`] lacks, unless they have their defaults.
fn options_of(job: &wire::Job, now_ms: u64) -> BTreeMap<&'static str, Value> {
    let Some(options) = &job.options else { return BTreeMap::new() };
    // If the job has released its key, its copy would take that key from the copy of a later job.
    let held = options.unique.as_ref().filter(|unique| holds(job, unique, now_ms));
    // `if_exists` was meant for the moment of the submit. With it, the copy would replace a newer job.
    let unique = held.map(|wire::Unique { key, until, period_ms, if_exists: _ }| match period_ms {
        0 => json!({"key": key, "until": until}),
        _ => json!({"key": key, "period_ms": period_ms}),
    });
    let after = options.after.iter().map(|wire::After { job, batch, if_failed, wait_only }| match job {
        0 => json!({"batch": batch, "if_failed": if_failed}),
        _ if *wait_only => json!({"job": job, "if_failed": if_failed, "wait_only": true}),
        _ => json!({"job": job, "if_failed": if_failed}),
    });
    let all = [
        ("cancel_requested", json!(job.cancel_requested && job.finished_at_ms.is_none())),
        ("timeout_ms", json!(job.timeout_ms)),
        ("retry_delay_ms", json!(job.retry_delay_ms)),
        ("expires_ms", json!(options.expires_ms)),
        ("unique", unique.unwrap_or_default()),
        ("after", after.collect()),
        ("events", json!(options.events)),
        ("weight", json!(options.weight)),
        ("needs", json!(options.needs)),
        ("suspended", json!(options.suspended)),
        ("allow_unknown_handler", json!(options.allow_unknown_handler)),
    ];
    let is_default = |value: &Value| value.is_null() || *value == false || value.as_array().is_some_and(Vec::is_empty);
    all.into_iter().filter(|(_, value)| !is_default(value)).collect()
}

/// Returns whether a job still holds its unique key.
fn holds(job: &wire::Job, unique: &wire::Unique, now_ms: u64) -> bool {
    if job.cancel_requested || job.state() == wire::JobState::Cancelled {
        return false;
    }
    if unique.period_ms > 0 {
        return now_ms < job.submitted_at_ms.saturating_add(unique.period_ms);
    }
    let has_released_at_start = unique.until == "started" && job.attempt > 0;
    job.finished_at_ms.is_none() && !has_released_at_start
}

/// What an imported line says.
#[derive(Debug, PartialEq)]
pub struct Line {
    pub job: wire::NewJob,
    /// The job from which the line was exported.
    pub origin: Option<Origin>,
    /// The steps that the exported job had recorded.
    pub steps: Vec<wire::Step>,
    /// The exported job was completed or cancelled, or has expired, so nobody expects it to run.
    pub is_closed: bool,
}

/// Names an exported job, whatever became of it later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub id: u64,
    pub submitted_at_ms: u64,
}

/// The fields of [`OUTCOME`] that matter to a copy.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Past {
    id: Option<u64>,
    submitted_at_ms: u64,
    state: String,
    cancel_requested: bool,
    progress: Option<PastProgress>,
}

#[derive(Deserialize)]
struct PastProgress {
    steps: Vec<FinishedStep>,
}

/// Reads a line.
///
/// # Errors
/// The line is malformed. Only a node checks the limits.
pub fn read(line: &str, now_ms: u64) -> Result<Line, String> {
    if !line.trim_start().starts_with('{') {
        let expected = r#"expected one JSON object on each line, such as {"handler": "echo", "payload": "hi"}"#;
        return Err(format!("{expected}{}", character_at(line, 0)));
    }
    // The parser counts lines within our one line.
    let explain = |refusal: Error| refusal.error.replace(" at line 1 column ", " at column ");
    let mut fields: BTreeMap<String, Box<RawValue>> = from_json(line.as_bytes()).map_err(explain)?;
    // On any other line, a field such as `unique_key` is meant as an option, and must not be dropped.
    if !fields.contains_key("submitted_at_ms") {
        let job = from_json(line.as_bytes()).and_then(|job: NewJob| job.into_wire(None)).map_err(explain)?;
        return Ok(Line { job, origin: None, steps: Vec::new(), is_closed: false });
    }
    let past: Past = from_json(line.as_bytes()).map_err(explain)?;
    fields.retain(|name, _| !OUTCOME.contains(&name.as_str()));
    let job = from_json(&serde_json::to_vec(&fields).expect("the keys are texts"));
    let mut job = job.and_then(|job: NewJob| job.into_wire(None)).map_err(explain)?;
    // The job held back the later ones with its ordering key. A delayed copy would let them pass.
    if past.state == "retryable" && !job.key.is_empty() {
        job.run_at_ms = None;
    }
    let steps = past.progress.into_iter().flat_map(|progress| progress.steps).map(FinishedStep::into_wire);
    let has_expired = job.expires_ms.is_some_and(|ms| past.submitted_at_ms.saturating_add(ms) <= now_ms);
    Ok(Line {
        job,
        origin: past.id.map(|id| Origin { id, submitted_at_ms: past.submitted_at_ms }),
        steps: steps.collect::<Result<_, _>>().map_err(explain)?,
        is_closed: matches!(&*past.state, "completed" | "cancelled") || past.cancel_requested || has_expired,
    })
}

impl Line {
    /// Checks that a copy of an exported job would wait for the same things.
    ///
    /// # Errors
    /// One of its dependencies would mean something else after the import.
    pub fn check_dependencies(&self) -> Result<(), String> {
        self.job.after.iter().filter(|_| self.origin.is_some()).try_for_each(check_carries_over)
    }
}

fn check_carries_over(wire::After { job, batch, if_failed, .. }: &wire::After) -> Result<(), String> {
    if *job > 0 {
        return Err(format!(
            "after: job {job} is an id from the export, and imported jobs get new ids; remove `after`, or remove `id` \
             to wait for the job that has this id here"
        ));
    }
    if if_failed != "run" {
        return Err(format!(
            "after: batch {batch} may have had a failure before the export, and an imported batch starts afresh; \
             remove `id` to wait only for the jobs that the batch has here"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn read(line: &str) -> Result<Line, String> {
        super::read(line, 0).and_then(|line| line.check_dependencies().map(|()| line))
    }

    fn exported(new: &wire::NewJob) -> String {
        line_of(listed(new), 0)
    }

    fn line_of(job: wire::Job, now_ms: u64) -> String {
        let mut line = Vec::new();
        write(job, now_ms, &mut line);
        String::from_utf8(line).unwrap()
    }

    fn listed(new: &wire::NewJob) -> wire::Job {
        wire::Job {
            id: 7,
            state: wire::JobState::Completed.into(),
            result: vec![0xff].into(),
            handler: new.handler.clone(),
            queue: new.queue.clone(),
            payload: new.payload.clone(),
            priority: new.priority(),
            max_attempts: new.max_attempts(),
            run_at_ms: new.run_at_ms(),
            timeout_ms: new.timeout_ms,
            retry_delay_ms: new.retry_delay_ms,
            key: new.key.clone(),
            batch: new.batch.clone(),
            options: Some(Box::new(new.clone())),
            ..wire::Job::default()
        }
    }

    fn job_with_every_option() -> wire::NewJob {
        let line = r#"{"handler": "h", "queue": "q", "priority": 0, "run_at": 1800000000000, "max_attempts": 3,
            "timeout_ms": 9, "retry_delay_ms": 0, "expires_ms": 8, "unique": {"key": "u", "period_ms": 5},
            "after": [{"batch": "a", "if_failed": "run"}], "events": ["e"], "key": "k", "weight": 2, "needs": ["gpu"],
            "batch": "b", "suspended": true, "allow_unknown_handler": true}"#;
        read(line).unwrap().job
    }

    proptest! {
        #[test]
        fn an_exported_line_submits_the_same_job(
            payload in prop_oneof![vec(any::<u8>(), 0..9), r#"[\x00-\x7fé\u{feff}]{0,9}"#.prop_map(String::into_bytes)]
        ) {
            let job = wire::NewJob { payload: payload.into(), ..job_with_every_option() };
            let line = exported(&job);
            prop_assert_eq!(line.matches('\n').count(), 1);
            let origin = Some(Origin { id: 7, submitted_at_ms: 0 });
            prop_assert_eq!(read(&line), Ok(Line { job, origin, steps: Vec::new(), is_closed: true }));
        }
    }

    #[test]
    fn a_payload_keeps_its_bytes_when_other_fields_are_dropped() {
        let line = r#"{"submitted_at_ms": 1, "handler": "h", "payload": {"b": 1.0,  "a": 2}, "priority": 1.0}"#;
        let job = read(line).unwrap().job;
        assert_eq!((&job.payload[..], job.priority), (&br#"{"b": 1.0,  "a": 2}"#[..], Some(1)));
    }

    #[test]
    fn a_parent_from_an_export_is_not_taken_for_a_job_of_this_cluster() {
        let child = read(r#"{"handler": "h", "after": [17]}"#).unwrap().job;
        assert_eq!(child.after[0].job, 17);
        assert!(read(&exported(&child)).unwrap_err().starts_with("after: job 17 is an id from the export"));
    }

    #[test]
    fn an_exported_job_cannot_depend_on_the_outcome_of_a_batch() {
        for (if_failed, is_accepted) in [("cancel", false), ("only", false), ("run", true)] {
            let line = json!({"handler": "h", "after": [{"batch": "b", "if_failed": if_failed}]});
            let job = read(&line.to_string()).unwrap().job;
            assert_eq!(read(&exported(&job)).is_ok(), is_accepted, "{if_failed}");
        }
    }

    #[test]
    fn only_the_holder_of_a_unique_key_is_exported_with_it() {
        let keeps_key = |unique: Value, attempt, finished_at_ms, now_ms| {
            let new = read(&json!({"handler": "h", "unique": unique}).to_string()).unwrap().job;
            let job = wire::Job { attempt, finished_at_ms, submitted_at_ms: 100, ..listed(&new) };
            read(&line_of(job, now_ms)).unwrap().job.unique.is_some()
        };
        assert!(keeps_key(json!({"key": "u", "until": "finished"}), 1, None, 100));
        assert!(!keeps_key(json!({"key": "u", "until": "finished"}), 1, Some(100), 100));
        assert!(keeps_key(json!({"key": "u", "until": "started"}), 0, None, 100));
        assert!(!keeps_key(json!({"key": "u", "until": "started"}), 1, None, 100));
        assert!(keeps_key(json!({"key": "u", "period_ms": 50}), 1, Some(100), 149));
        assert!(!keeps_key(json!({"key": "u", "period_ms": 50}), 0, None, 150));
    }

    #[test]
    fn a_job_that_was_cancelled_is_closed_like_a_completed_one() {
        for (state, is_closed) in [("completed", true), ("cancelled", true), ("discarded", false), ("running", false)] {
            let line = json!({"id": 1, "submitted_at_ms": 1, "state": state, "handler": "h"});
            assert_eq!(read(&line.to_string()).unwrap().is_closed, is_closed, "{state}");
        }
    }

    #[test]
    fn a_running_job_is_closed_once_it_was_asked_to_stop() {
        let running = wire::Job { state: wire::JobState::Running.into(), ..listed(&job_with_every_option()) };
        for cancel_requested in [false, true] {
            let line = line_of(wire::Job { cancel_requested, ..running.clone() }, 0);
            assert_eq!(read(&line).unwrap().is_closed, cancel_requested);
        }
    }

    #[test]
    fn a_job_is_closed_once_its_expiry_has_passed() {
        let line = r#"{"id": 1, "submitted_at_ms": 100, "state": "available", "handler": "h", "expires_ms": 50}"#;
        assert_eq!([149, 150].map(|now_ms| super::read(line, now_ms).unwrap().is_closed), [false, true]);
    }

    #[test]
    fn recorded_steps_carry_over() {
        let step = |name: &str, value: &'static [u8]| wire::Step { name: name.into(), value: value.into() };
        let steps = vec![step("binary", b"\xff"), step("empty", b""), step("pay", b"{\"id\": 7}")];
        let progress = wire::Progress { steps: steps.clone(), done: 1, total: 2, log: vec!["line".into()] };
        let job = wire::Job { progress: Some(progress.into()), ..listed(&job_with_every_option()) };
        assert_eq!(read(&line_of(job, 0)).unwrap().steps, steps);
    }

    #[test]
    fn a_line_that_was_not_exported_loses_no_field() {
        for field in ["unique_key", "scheduled_at_ms", "state", "id"] {
            let refusal = read(&json!({"handler": "h", field: 1}).to_string()).unwrap_err();
            assert!(refusal.starts_with(field), "{refusal}");
        }
    }

    #[test]
    fn a_misspelt_field_and_an_early_end_are_named() {
        assert!(read(r#"{"id": 1, "handler": "h"#).unwrap_err().contains("EOF"));
        assert!(read(r#"{"submitted_at_ms": 1, "handler": "h", "paylod": 1}"#).unwrap_err().starts_with("paylod: "));
    }
}
