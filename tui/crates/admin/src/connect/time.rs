//! Reads and sets the clock of a slow-motion cluster. For any other cluster, cluster time is real time.
//!
//! A command measures every wait for the cluster with [`raftdeck_shared::cluster_time`]. The console and the shell tell
//! that clock what the nodes report, so no command needs to know that time can stop.

use std::time::{Duration, Instant};

use futures_util::future::join_all;
use raftdeck_cluster::snapshot::Status;
use raftdeck_shared::wire::ClusterClock;
use raftdeck_text::values::now_ms;
use tokio::time::sleep;

use super::{Target, one_node};

/// How often a client fetches the cluster's clock setting, or resends its own setting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// How much real time passes before a command looks at the cluster's clock. Most commands finish sooner.
pub const REAL_TIME_GRACE: Duration = Duration::from_secs(1);

/// What a command prints about a stopped clock.
pub(crate) const TIME_STANDS: &str =
    "time is stopped: a console has paused the clock, and nothing commits until it runs again";

/// Measures elapsed cluster time, starting at the first reading.
#[derive(Debug)]
pub struct Stopwatch {
    target: Target,
    setting: ClusterClock,
    /// When to fetch the clock setting next. `None` once we know that the cluster has no adjustable clock.
    next_poll: Option<Instant>,
    /// The last reading, both in real time and as the cluster's Unix milliseconds.
    last: Option<(Instant, u64)>,
    elapsed: Duration,
}

impl Stopwatch {
    pub fn new(target: Target) -> Stopwatch {
        let next_poll = Some(Instant::now());
        Stopwatch { target, setting: ClusterClock::default(), next_poll, last: None, elapsed: Duration::ZERO }
    }

    /// Returns true if the cluster is known to run in real time.
    pub fn is_real_time(&self) -> bool {
        self.next_poll.is_none()
    }

    /// Takes a reading, and returns the cluster time that has passed since the first reading.
    pub async fn elapsed(&mut self) -> Duration {
        if self.next_poll.is_some_and(|due| due <= Instant::now()) {
            self.poll().await;
        }
        let real = Instant::now();
        let time_ms = self.setting.time_at(now_ms());
        let (real_before, before_ms) = self.last.unwrap_or((real, time_ms));
        if self.is_real_time() {
            self.elapsed += real - real_before;
        } else {
            self.elapsed += Duration::from_millis(time_ms.saturating_sub(before_ms));
        }
        // Never go backwards. We learn late that the clock was stopped, so the previous reading may have been too high.
        self.last = Some((real, time_ms.max(before_ms)));
        self.elapsed
    }

    pub async fn sleep_until(&mut self, deadline: Duration) {
        loop {
            let left = deadline.saturating_sub(self.elapsed().await);
            if left.is_zero() {
                return;
            }
            sleep(left.min(POLL_INTERVAL)).await;
        }
    }

    /// Fetches the clock setting.
    async fn poll(&mut self) {
        if let Some(status) = first_status(&self.target).await {
            let Some(setting) = status.clock else {
                self.next_poll = None;
                return;
            };
            if setting.supersedes(&self.setting) {
                self.setting = setting;
            }
        }
        self.next_poll = Some(Instant::now() + POLL_INTERVAL);
    }
}

/// Returns the status of the first node that responds.
async fn first_status(target: &Target) -> Option<Status> {
    for member in &target.members {
        if let Ok(status) = one_node::status(&target.credentials, &member.api, one_node::STATUS_TIMEOUT).await {
            return Some(status);
        }
    }
    None
}

/// Returns true if a console may stop the clock of this cluster, as far as its file tells.
pub(crate) fn may_stop(target: &Target) -> bool {
    target.file.as_ref().is_none_or(|file| file.timing.is_slow_motion())
}

/// Passes the cluster's clock setting to `on_setting`, again and again. Returns if the cluster has no adjustable clock,
/// or if no node responds.
pub(crate) async fn watch(target: &Target, mut on_setting: impl FnMut(ClusterClock)) {
    while let Some(setting) = first_status(target).await.and_then(|status| status.clock) {
        on_setting(setting);
        sleep(WATCH_INTERVAL).await;
    }
}

/// Keeps a new cluster's clock stopped while its nodes start, so that all their timers begin together.
pub(crate) async fn stopped_during<T>(target: &Target, start: impl Future<Output = T>) -> T {
    let mut setting = ClusterClock::default();
    let mut set = async |speed_percent| {
        setting = setting.continued(now_ms(), speed_percent);
        // A node that doesn't respond yet gets the setting from its peers, or from our next call.
        join_all(target.members.iter().map(|member| one_node::set_clock(&target.credentials, &member.api, setting)))
            .await;
    };
    let hold = async {
        loop {
            set(0).await;
            sleep(POLL_INTERVAL).await;
        }
    };
    let started = tokio::select! {
        started = start => started,
        never = hold => never,
    };
    set(ClusterClock::NORMAL_SPEED).await;
    started
}
