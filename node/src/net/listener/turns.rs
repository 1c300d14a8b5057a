//! Shares the thread between new connections and all other tasks.

use tokio::{task::yield_now, time::Instant};

/// Most connections between two turns of the other tasks.
const AT_ONCE_MAX: u128 = 64;

/// Lets a task begin one more connection for each millisecond that the other tasks took. So a crowd of connections cannot delay
/// heartbeats, and a connection to a busy node does not wait one turn for each connection before it.
#[derive(Debug, Default)]
pub(super) struct Turns {
    left: u128,
}

impl Turns {
    /// To be called after each connection.
    pub(super) async fn share(&mut self) {
        if self.left == 0 {
            let since = Instant::now();
            yield_now().await;
            self.left = since.elapsed().as_millis().min(AT_ONCE_MAX - 1);
        } else {
            self.left -= 1;
        }
    }
}
