//! Polls for a condition, with exponential backoff.

use std::time::Duration;

use raftdeck_shared::cluster_time;

/// The initial pause between polls.
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// The maximum pause between polls.
const PAUSE_MAX: Duration = Duration::from_millis(200);

pub enum PollResult<T> {
    Done(T),
    /// The condition doesn't hold yet. The reason becomes the error message on timeout.
    NotYet(String),
}

/// Calls `check` until it returns `Done`. Fails after `timeout` of cluster time, or as soon as `check` fails.
pub async fn until<T, E: From<String>>(
    timeout: Duration,
    mut check: impl AsyncFnMut() -> Result<PollResult<T>, E>,
) -> Result<T, E> {
    let deadline = cluster_time::now() + timeout;
    let mut pause = PAUSE_MIN;
    loop {
        let why = match check().await? {
            PollResult::Done(done) => return Ok(done),
            PollResult::NotYet(why) => why,
        };
        let left = cluster_time::until(deadline);
        if left.is_zero() {
            return Err(why.into());
        }
        tokio::time::sleep(pause.min(left)).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}
