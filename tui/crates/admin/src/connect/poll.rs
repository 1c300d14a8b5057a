//! Waits for something by looking at it again and again.

use std::time::{Duration, Instant};

/// The pause between two looks grows from here ...
const PAUSE_MIN: Duration = Duration::from_millis(5);
/// ... to here.
const PAUSE_MAX: Duration = Duration::from_millis(200);

pub enum Seen<T> {
    Done(T),
    /// Not yet, and why: the error when the time is over.
    NotYet(String),
}

/// Looks until it is done. Any error of `look` ends the wait.
pub async fn until<T, E: From<String>>(
    timeout: Duration,
    mut look: impl AsyncFnMut() -> Result<Seen<T>, E>,
) -> Result<T, E> {
    let deadline = Instant::now() + timeout;
    let mut pause = PAUSE_MIN;
    loop {
        let why = match look().await? {
            Seen::Done(done) => return Ok(done),
            Seen::NotYet(why) => why,
        };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(why.into());
        }
        tokio::time::sleep(pause.min(left)).await;
        pause = (2 * pause).min(PAUSE_MAX);
    }
}
