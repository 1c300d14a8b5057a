//! Keeps a follower from repeating a forwarded write just because the cluster's clock is slow or stopped.
//!
//! The client times its attempts in real time. The session would keep a repeat from taking effect, but each repeat
//! would still be an entry in the logs that the audience watches.

use std::{sync::Arc, time::Duration};

use raftdeck_platform::cluster_time;
use raftdeck_shared::client::{AttemptListener, Client, ClientError};

/// Longer than any presenter stops the clock. The store limits the whole call in cluster time.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Lengthens the attempts of `client` if a console can control the clock. The client still leaves a silent node for a
/// new leader.
pub(super) fn follow_clock(client: Client) -> Client {
    if cluster_time::is_controlled() { client.with_listener(Arc::new(LongAttempts)) } else { client }
}

#[derive(Debug)]
struct LongAttempts;

impl AttemptListener for LongAttempts {
    fn sent(&self, _: &str) {}

    fn failed(&self, _: &str, _: &ClientError) {}

    fn attempt_timeout_min(&self) -> Duration {
        ATTEMPT_TIMEOUT
    }
}
