//! The built-in handlers that every node has, for trying out a cluster and for tests.

use std::time::Duration;

use bytes::Bytes;
use raftdeck_shared::{
    cluster_time,
    worker::{Job, JobError, Outcome},
};

/// Maximum sleep time: one day.
const SLEEP_MS_MAX: u64 = 24 * 60 * 60 * 1000;

/// The sleep time if the payload is empty.
const SLEEP_MS_DEFAULT: u64 = 1000;

/// Fails the job, using the payload as the error message.
pub(super) async fn fail(job: Job) -> Outcome {
    match String::from_utf8_lossy(&job.payload).trim() {
        "" => Err("failed on request".into()),
        text => Err(text.into()),
    }
}

/// Sleeps for the number of milliseconds in the payload, in cluster time.
pub(super) async fn sleep(job: Job) -> Outcome {
    let ms = sleep_ms(&job.payload).map_err(JobError::Discard)?;
    cluster_time::sleep(Duration::from_millis(ms)).await;
    Ok(format!("slept {ms} ms").into())
}

fn sleep_ms(payload: &Bytes) -> Result<u64, String> {
    let text = String::from_utf8_lossy(payload);
    let ms = match text.trim() {
        "" => SLEEP_MS_DEFAULT,
        text => text.parse().map_err(|_| format!("expected a number of milliseconds, got {text:.40?}"))?,
    };
    if ms > SLEEP_MS_MAX {
        return Err(format!("sleep of {ms} ms, the limit is {SLEEP_MS_MAX}"));
    }
    Ok(ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sleep_is_a_number_of_milliseconds_up_to_a_day() {
        let ms = |text: &'static str| sleep_ms(&Bytes::from(text));
        assert_eq!(ms(""), Ok(1000));
        assert_eq!(ms(" 20\n"), Ok(20));
        assert_eq!(ms("86400000"), Ok(86_400_000));
        assert_eq!(ms("86400001").unwrap_err(), "sleep of 86400001 ms, the limit is 86400000");
        assert_eq!(ms("2s").unwrap_err(), "expected a number of milliseconds, got \"2s\"");
    }
}
