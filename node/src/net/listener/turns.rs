//! Shares the thread fairly between accepting connections and all other tasks.

use tokio::{task::yield_now, time::Instant};

/// Maximum number of connections to accept before yielding to other tasks.
const BATCH_MAX: u128 = 64;

/// Lets a task accept one extra connection for each millisecond that the other tasks ran. A burst of connections thus
/// cannot delay heartbeats, while a busy node still accepts connections in batches instead of one per turn.
#[derive(Debug, Default)]
pub(super) struct AcceptBudget {
    remaining: u128,
}

impl AcceptBudget {
    /// Yields to other tasks once we have accepted all the connections allowed. Call this after each connection.
    pub(super) async fn spend(&mut self) {
        if self.remaining == 0 {
            let since = Instant::now();
            yield_now().await;
            self.remaining = since.elapsed().as_millis().min(BATCH_MAX - 1);
        } else {
            self.remaining -= 1;
        }
    }
}
