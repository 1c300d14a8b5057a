//! Exponential backoff between failed requests to the cluster.

use std::time::Duration;

use crate::client::ClientError;
use tokio::time::sleep;
use tonic::Code;
use tracing::{info, warn};

const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Tracks a task's consecutive failures. Logs only when the kind of failure changes, and when the task recovers.
pub(super) struct Backoff {
    task: &'static str,
    pause: Duration,
    failing: Option<Kind>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    NotDone,
    Refused(Code),
    Unknown,
}

impl Backoff {
    /// `task` is the prefix for log lines, such as "claiming jobs".
    pub(super) fn new(task: &'static str) -> Backoff {
        Backoff { task, pause: PAUSE_MIN, failing: None }
    }

    /// Records a failure, and waits before the next attempt.
    pub(super) async fn failed(&mut self, error: &ClientError) {
        let kind = match error {
            ClientError::NotDone(_) => Kind::NotDone,
            ClientError::Refused { code, message: _ } => Kind::Refused(*code),
            ClientError::Unknown(_) => Kind::Unknown,
        };
        if self.failing != Some(kind) {
            self.failing = Some(kind);
            warn!("{}: {error}", self.task);
        }
        sleep(self.pause).await;
        self.pause = (self.pause * 2).min(PAUSE_MAX);
    }

    pub(super) fn succeeded(&mut self) {
        if self.failing.take().is_some() {
            info!("{}: works again", self.task);
        }
        self.pause = PAUSE_MIN;
    }
}
