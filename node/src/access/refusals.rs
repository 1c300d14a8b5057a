//! Logs refused callers.

use std::{
    net::SocketAddr,
    sync::Mutex,
    time::{Duration, Instant},
};

use tracing::warn;

/// We log at most [`LINES_MAX`] lines per interval, so that a persistent caller cannot fill the disk.
const EVERY: Duration = Duration::from_secs(10);
const LINES_MAX: u32 = 20;

#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    since: Option<Instant>,
    count: u32,
}

impl Refusals {
    pub(crate) fn log(&self, address: Option<SocketAddr>, why: &str) {
        let mut recent = self.0.lock().expect("no holder panics");
        // Start a new interval, and report how many refusals we left out of the last one.
        if recent.since.is_none_or(|since| since.elapsed() >= EVERY) {
            if let Some(more) = recent.count.checked_sub(LINES_MAX).filter(|more| *more > 0) {
                warn!("refused {more} more callers in the time before");
            }
            *recent = Recent { since: Some(Instant::now()), count: 0 };
        }
        recent.count = recent.count.saturating_add(1);
        if recent.count <= LINES_MAX {
            let address = address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
            warn!("refused {address}: {}", raftdeck_shared::calls::cut_error(why));
        }
    }
}
