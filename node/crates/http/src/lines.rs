//! Jobs as JSON Lines, which the command line exports and imports.
//!
//! An exported line has the fields of `GET /v1/jobs/{id}`, and those options of `POST /v1/jobs` that the job has. An
//! imported line is the body of that submit, or an exported line.

use std::collections::BTreeMap;

use raftdeck_shared::wire;
use serde::Serialize;
use serde_json::{Value, json, value::RawValue};

use crate::{error::Error, jobs::Job, new_job::NewJob, route::from_json};

/// A line fits the largest payload and result, even if JSON takes six bytes for each of theirs.
pub const IMPORTED_LINE_BYTES_MAX: u64 = 8 << 20;

/// The exported fields that say what has become of a job. Its copy starts afresh.
const OUTCOME: [&str; 16] = [
    "id",
    "state",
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
pub fn write(job: wire::Job, to: &mut Vec<u8>) {
    let options = options_of(&job);
    serde_json::to_writer(&mut *to, &Exported { job: job.into(), options }).expect("no map has other keys than texts");
    to.push(b'\n');
}

/// Returns the options that [`Job`] lacks, unless they have their defaults.
fn options_of(job: &wire::Job) -> BTreeMap<&'static str, Value> {
    let Some(options) = &job.options else { return BTreeMap::new() };
    let unique = options.unique.as_ref().map(|wire::Unique { key, until, period_ms, if_exists }| match period_ms {
        0 => json!({"key": key, "until": until, "if_exists": if_exists}),
        _ => json!({"key": key, "period_ms": period_ms, "if_exists": if_exists}),
    });
    let after = options.after.iter().map(|wire::After { job, batch, if_failed }| match job {
        0 => json!({"batch": batch, "if_failed": if_failed}),
        _ => json!({"job": job, "if_failed": if_failed}),
    });
    let all = [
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

/// What an imported line says.
#[derive(Debug, PartialEq)]
pub struct Line {
    pub job: wire::NewJob,
    /// Names the job from which the line was exported, whatever became of it later.
    pub origin: Option<String>,
    pub has_completed: bool,
}

/// Reads a line.
///
/// # Errors
/// The line is malformed. Only a node checks the limits.
pub fn read(line: &str) -> Result<Line, String> {
    if !line.trim_start().starts_with('{') {
        return Err(r#"expected one JSON object on each line, such as {"handler": "echo", "payload": "hi"}"#.into());
    }
    // The parser counts lines within our one line.
    let explain = |refusal: Error| refusal.error.replace(" at line 1 column ", " at column ");
    let mut fields: BTreeMap<String, Box<RawValue>> = from_json(line.as_bytes()).map_err(explain)?;
    let text = |name: &str| fields.get(name).map(|value| value.get());
    let origin = text("id").zip(text("submitted_at_ms")).map(|(id, submitted_at_ms)| format!("{id} {submitted_at_ms}"));
    let has_completed = text("state") == Some(r#""completed""#);
    let has_id = fields.contains_key("id");
    let count = fields.len();
    fields.retain(|name, _| !OUTCOME.contains(&name.as_str()));
    let job = if fields.len() == count {
        from_json(line.as_bytes())
    } else {
        from_json(&serde_json::to_vec(&fields).expect("the keys are texts"))
    };
    let job = job.and_then(|job: NewJob| job.into_wire(None)).map_err(explain)?;
    if has_id && let Some(parent) = job.after.iter().find(|after| after.job > 0) {
        return Err(format!(
            "after: job {} is an id from the export, and imported jobs get new ids; remove `after`, or remove `id` to \
             wait for the job that has this id here",
            parent.job
        ));
    }
    Ok(Line { job, origin, has_completed })
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn exported(new: &wire::NewJob) -> String {
        let job = wire::Job {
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
        };
        let mut line = Vec::new();
        write(job, &mut line);
        String::from_utf8(line).unwrap()
    }

    fn job_with_every_option() -> wire::NewJob {
        let line = r#"{"handler": "h", "queue": "q", "priority": 0, "run_at": 1800000000000, "max_attempts": 3,
            "timeout_ms": 9, "retry_delay_ms": 0, "expires_ms": 8, "unique": {"key": "u", "period_ms": 5, "if_exists": "reject"},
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
            prop_assert_eq!(read(&line), Ok(Line { job, origin: Some("7 0".into()), has_completed: true }));
        }
    }

    #[test]
    fn a_payload_keeps_its_bytes_when_other_fields_are_dropped() {
        let job = read(r#"{"id": 1, "handler": "h", "payload": {"b": 1.0,  "a": 2}, "priority": 1.0}"#).unwrap().job;
        assert_eq!((&job.payload[..], job.priority), (&br#"{"b": 1.0,  "a": 2}"#[..], Some(1)));
    }

    #[test]
    fn a_parent_from_an_export_is_not_taken_for_a_job_of_this_cluster() {
        let child = read(r#"{"handler": "h", "after": [17]}"#).unwrap().job;
        assert_eq!(child.after[0].job, 17);
        assert!(read(&exported(&child)).unwrap_err().starts_with("after: job 17 is an id from the export"));
    }

    #[test]
    fn a_misspelt_field_and_an_early_end_are_named() {
        assert!(read(r#"{"id": 1, "handler": "h"#).unwrap_err().contains("EOF"));
        assert!(read(r#"{"id": 1, "handler": "h", "paylod": 1}"#).unwrap_err().starts_with("paylod: "));
    }
}
