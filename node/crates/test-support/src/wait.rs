//! Polls for a condition. The pauses between polls matter: a busy loop would take the CPU from the nodes under test.
//!
//! A probe returns either the awaited value, or what it has [`Seen`] instead. `?` converts any error into a `Seen`, and
//! [`wanted`] converts any state that fails a condition:
//!
//! ```text
//! let status = wait_for("term 3", TIMEOUT, async || wanted(cluster.status(0).await?, |status| status.term == 3)).await;
//! ```

use std::{
    fmt::Debug,
    panic::Location,
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

/// The default timeout for anything that a test waits for.
pub const TIMEOUT: Duration = Duration::from_secs(30);

const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// A description of a state other than the awaited one. It must not implement `Debug`, so that any `Debug` type can
/// convert into it.
pub struct Seen(String);

impl<T: Debug> From<T> for Seen {
    fn from(state: T) -> Seen {
        Seen(format!("{state:?}"))
    }
}

/// Returns the state if it meets the condition.
///
/// # Errors
/// If the state does not meet the condition.
pub fn wanted<T: Debug>(state: T, condition: impl FnOnce(&T) -> bool) -> Result<T, Seen> {
    if condition(&state) { Ok(state) } else { Err(state.into()) }
}

/// Polls until the probe returns a value.
///
/// # Panics
/// If the probe hangs, or returns no value in time. The message includes the last state that it saw.
#[track_caller]
pub fn wait_for<T>(
    what: &str,
    timeout: Duration,
    mut probe: impl AsyncFnMut() -> Result<T, Seen>,
) -> impl Future<Output = T> {
    let caller = Location::caller();
    async move {
        let mut wait = Wait::begin(what, timeout, caller);
        loop {
            match tokio::time::timeout(timeout, probe()).await {
                Ok(Ok(value)) => return value,
                Ok(Err(seen)) => tokio::time::sleep(wait.pause_after(seen)).await,
                Err(_) => wait.fail("the probe hangs; before that it saw"),
            }
        }
    }
}

/// Like [`wait_for`], but blocks the thread.
///
/// # Panics
/// If the probe returns no value in time.
#[track_caller]
pub fn block_for<T>(what: &str, timeout: Duration, mut probe: impl FnMut() -> Result<T, Seen>) -> T {
    let mut wait = Wait::begin(what, timeout, Location::caller());
    loop {
        match probe() {
            Ok(value) => return value,
            Err(seen) => thread::sleep(wait.pause_after(seen)),
        }
    }
}

/// Runs a future with tokio's clock stopped, so that no timeout can expire however slow the machine is. Only
/// `tokio::time::advance` moves the clock. Requires a single-threaded runtime.
///
/// # Panics
/// If the future has not completed after [`TIMEOUT`] of real time.
pub async fn with_stopped_clock<T>(future: impl Future<Output = T>) -> T {
    tokio::time::pause();
    // A paused clock jumps to the next timer when the runtime is idle, unless a blocking task is running.
    let (_alive, dropped) = mpsc::channel::<()>();
    let deadline = tokio::task::spawn_blocking(move || dropped.recv_timeout(TIMEOUT));
    let value = tokio::select! {
        value = future => value,
        _ = deadline => panic!("waited {TIMEOUT:?} with a stopped clock"),
    };
    tokio::time::resume();
    value
}

/// The state of a wait in progress.
struct Wait<'a> {
    what: &'a str,
    timeout: Duration,
    caller: &'static Location<'static>,
    began: Instant,
    probe_began: Instant,
    last: Seen,
}

impl<'a> Wait<'a> {
    fn begin(what: &'a str, timeout: Duration, caller: &'static Location<'static>) -> Wait<'a> {
        let now = Instant::now();
        Wait { what, timeout, caller, began: now, probe_began: now, last: Seen("nothing".into()) }
    }

    /// Returns the pause before the next probe, or panics if time is up. Slow probes get longer pauses.
    fn pause_after(&mut self, seen: Seen) -> Duration {
        self.last = seen;
        if self.began.elapsed() >= self.timeout {
            self.fail("last seen");
        }
        // Pause four times as long as the probe took, within bounds, to leave most of the CPU to the nodes.
        let pause = (4 * self.probe_began.elapsed()).clamp(PAUSE_MIN, PAUSE_MAX);
        self.probe_began = Instant::now() + pause;
        pause
    }

    fn fail(&self, label: &str) -> ! {
        let Wait { what, timeout, caller, .. } = self;
        // `Debug` has escaped the line breaks in screens and logs, so restore them.
        panic!("{caller}: waited {timeout:?} for {what}; {label}:\n{}", self.last.0.replace("\\n", "\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(50);

    #[tokio::test]
    async fn both_forms_pause_between_probes_and_return_the_value() {
        let (began, mut numbers) = (Instant::now(), 1..);
        let mut fourth = || wanted(numbers.next().unwrap(), |number| number % 4 == 0);
        assert_eq!(block_for("4", TIMEOUT, &mut fourth), 4);
        assert!(began.elapsed() >= 3 * PAUSE_MIN);
        assert_eq!(wait_for("8", TIMEOUT, async || fourth()).await, 8);
        assert!(began.elapsed() >= 6 * PAUSE_MIN);
    }

    #[test]
    fn a_slow_probe_gets_a_longer_pause() {
        let mut wait = Wait::begin("it", TIMEOUT, Location::caller());
        wait.probe_began -= SHORT;
        assert_eq!(wait.pause_after(().into()), PAUSE_MAX);
    }

    #[test]
    fn a_timeout_names_the_caller_and_the_last_state() {
        let (mut probes, line) = (0, line!() + 2);
        let waited = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            block_for("an end", SHORT, || {
                probes += 1;
                wanted(format!("probe\n{probes}"), String::is_empty)
            })
        }));
        let message = waited.unwrap_err().downcast::<String>().unwrap();
        assert!(message.starts_with(&format!("{}:{line}:", file!())), "{message}");
        assert!(message.ends_with(&format!("waited 50ms for an end; last seen:\n\"probe\n{probes}\"")), "{message}");
        assert!(probes <= 6, "{probes} probes in {SHORT:?}");
    }

    #[tokio::test]
    #[should_panic(expected = "waited 50ms for a number; last seen:\nParseIntError")]
    async fn the_error_of_a_probe_is_a_state() {
        wait_for("a number", SHORT, async || Ok("x".parse::<u8>()?)).await;
    }

    #[tokio::test]
    #[should_panic(expected = "waited 50ms for an answer; the probe hangs")]
    async fn a_probe_that_hangs_ends_the_wait() {
        wait_for::<()>("an answer", SHORT, std::future::pending).await;
    }
}
