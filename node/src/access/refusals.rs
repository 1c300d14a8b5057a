//! Logs refused callers.

use std::{
    net::SocketAddr,
    sync::Mutex,
    time::{Duration, Instant},
};

use tracing::warn;

/// We log at most [`LINES_MAX`] lines per interval, so that a persistent caller cannot fill the disk.
const INTERVAL: Duration = Duration::from_secs(10);
const LINES_MAX: u32 = 20;

#[derive(Debug, Default)]
pub(crate) struct Refusals(Mutex<Window>);

#[derive(Debug, Default)]
struct Window {
    since: Option<Instant>,
    count: u32,
}

impl Refusals {
    pub(crate) fn log(&self, address: Option<SocketAddr>, why: &str) {
        let mut window = self.0.lock().expect("no holder panics");
        // Start a new interval, and report how many refusals we left out of the last one.
        if window.since.is_none_or(|since| since.elapsed() >= INTERVAL) {
            let more = window.count.saturating_sub(LINES_MAX);
            if more > 0 {
                warn!("refused {more} more callers that were not logged");
            }
            *window = Window { since: Some(Instant::now()), count: 0 };
        }
        window.count = window.count.saturating_add(1);
        if window.count <= LINES_MAX {
            let address = address.map_or_else(|| "an unknown address".to_owned(), |address| address.to_string());
            warn!("refused {address}: {}", raftdeck_shared::calls::cut_error(why));
        }
    }
}
