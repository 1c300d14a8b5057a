//! Cluster time, the clock behind Raft timers, messages in flight, leases, faults and request timeouts.
//!
//! This is normally real time. If the nodes run in slow motion with faults enabled, a console can pause the clock or
//! change its speed by sending a *setting*. Each setting has a *lease*, after which the speed returns to normal.
//! Connections, observers and credentials always use real time. Like the wall clock, cluster time is global to the
//! process, so the clients and workers inside a node or a console follow it too.
//!
//! Invariants:
//! - Without [`allow_control`], each function only adds one atomic load to its real-time equivalent.
//! - [`now`] never jumps. A setting only changes its speed, and only until the setting's lease expires.
//! - [`unix_ms`] is computed from the shared setting, so nodes do not drift apart however often time is paused.

use std::{
    sync::{
        OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, UNIX_EPOCH},
};

use raftdeck_types::{LogTime, Millis, WallTime};
use thiserror::Error;
use tokio::{
    sync::watch,
    time::{self, Instant},
};

use crate::wire::ClusterClock;

const SPEED_PERCENT_MAX: u32 = 1000;

/// Maximum time from now until a setting's lease expires. This also bounds how far off a console's clock can be.
const LEASE_MS_MAX: Millis = Millis(15_000);

/// Longer than any presenter stops the clock.
const STOP_MAX: Duration = Duration::from_secs(3600);

static CONTROLLED: OnceLock<ControlledClock> = OnceLock::new();

/// False again once a console has switched to an ordinary cluster. The clock stays, so that it never jumps.
static IS_CONTROLLED: AtomicBool = AtomicBool::new(false);

/// Why a setting was refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ClockError {
    #[error("this node needs slow motion and enabled faults for that (raftdeck up --slow --enable-faults)")]
    NotAllowed,
    #[error("the speed is {0} %, the limit is {SPEED_PERCENT_MAX}")]
    TooFast(u32),
    #[error("expected a setting that ends within {LEASE_MS_MAX} ms of now; compare the clocks of both machines")]
    OutOfRange,
}

/// Allows consoles to control the clock. Call this before starting any timers.
pub fn allow_control() {
    CONTROLLED.get_or_init(ControlledClock::new);
    IS_CONTROLLED.store(true, Ordering::Relaxed);
}

#[must_use]
pub fn is_controlled() -> bool {
    IS_CONTROLLED.load(Ordering::Relaxed)
}

/// Makes a client's process follow the setting that the nodes report. `None` means that they run in real time.
pub fn follow_nodes(setting: Option<ClusterClock>) {
    if setting.is_some() {
        allow_control();
        follow_peer(setting);
    } else {
        IS_CONTROLLED.store(false, Ordering::Relaxed);
    }
}

/// Returns the real time that `limit` may take, for a timer that cannot follow this clock, such as that of gRPC.
#[must_use]
pub fn real_limit(limit: Duration) -> Duration {
    if is_controlled() { limit.saturating_add(STOP_MAX) } else { limit }
}

fn wall_ms() -> WallTime {
    WallTime::ZERO + Millis::from(UNIX_EPOCH.elapsed().unwrap_or_default())
}

/// Returns the latest setting, or `None` if clock control is not allowed.
#[must_use]
pub fn setting() -> Option<ClusterClock> {
    Some(CONTROLLED.get()?.0.borrow().setting)
}

/// Applies a console's setting, unless we already have a newer one.
pub fn set(setting: ClusterClock) -> Result<(), ClockError> {
    let controlled = CONTROLLED.get().ok_or(ClockError::NotAllowed)?;
    if WallTime(setting.until_ms) + LEASE_MS_MAX < wall_ms() {
        return Err(ClockError::OutOfRange);
    }
    controlled.set(setting, wall_ms())
}

/// Applies a peer's setting. Even a long-expired setting tells us how far cluster time lags behind real time.
pub fn follow_peer(setting: Option<ClusterClock>) {
    if let (Some(controlled), Some(setting)) = (CONTROLLED.get(), setting) {
        let _ = controlled.set(setting, wall_ms()); // Do not refuse a peer over a bad setting.
    }
}

/// Returns the current cluster time. Only compare the result with other results of this function.
#[must_use]
pub fn now() -> Instant {
    CONTROLLED.get().map_or_else(Instant::now, ControlledClock::now)
}

/// Returns the cluster time that has passed since a result of [`now`].
#[must_use]
pub fn since(start: Instant) -> Duration {
    now().saturating_duration_since(start)
}

/// Returns the cluster time that is left until `deadline`.
#[must_use]
pub fn until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(now())
}

/// Returns this node's reading of log time. It lags the wall clock by the time spent paused.
#[must_use]
pub fn unix_ms() -> LogTime {
    let wall_ms = wall_ms();
    setting().map_or(wall_ms.as_log_time(), |setting| LogTime(setting.time_at(wall_ms.0)))
}

pub async fn sleep_until(deadline: Instant) {
    match CONTROLLED.get() {
        // Boxing keeps this future small in the normal, uncontrolled case.
        Some(controlled) => Box::pin(controlled.sleep_until(deadline)).await,
        None => time::sleep_until(deadline).await,
    }
}

pub async fn sleep(duration: Duration) {
    match now().checked_add(duration) {
        Some(deadline) => sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

/// Runs `work`, or returns `None` if it takes longer than `limit` in cluster time.
pub async fn timeout<T>(limit: Duration, work: impl Future<Output = T> + Unpin) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = sleep(limit) => None,
    }
}

#[derive(Debug)]
struct ControlledClock(watch::Sender<TimeMapping>);

/// The mapping from real time to cluster time since the last setting arrived.
#[derive(Clone, Copy, Debug)]
struct TimeMapping {
    setting: ClusterClock,
    real_start: Instant,
    cluster_start: Instant,
    lease_end: Instant,
}

impl TimeMapping {
    /// Converts real time to cluster time, which runs at the setting's speed until the lease ends, and normally after.
    fn time_at(&self, real: Instant) -> Instant {
        let within_lease = real.min(self.lease_end) - self.real_start;
        let scaled = within_lease * self.setting.speed_percent / ClusterClock::NORMAL_SPEED;
        self.cluster_start + scaled + real.saturating_duration_since(self.lease_end)
    }

    /// Returns the real time at which cluster time will reach `deadline`.
    fn real_time_of(&self, deadline: Instant) -> Instant {
        let at_lease_end = self.time_at(self.lease_end);
        if deadline > at_lease_end {
            return self.lease_end + (deadline - at_lease_end);
        }
        let ahead = deadline.saturating_duration_since(self.cluster_start);
        self.real_start + ahead * ClusterClock::NORMAL_SPEED / self.setting.speed_percent.max(1)
    }
}

impl ControlledClock {
    fn new() -> ControlledClock {
        let now = Instant::now();
        let mapping =
            TimeMapping { setting: ClusterClock::default(), real_start: now, cluster_start: now, lease_end: now };
        ControlledClock(watch::Sender::new(mapping))
    }

    fn now(&self) -> Instant {
        self.0.borrow().time_at(Instant::now())
    }

    fn set(&self, setting: ClusterClock, wall_ms: WallTime) -> Result<(), ClockError> {
        if setting.speed_percent > SPEED_PERCENT_MAX {
            return Err(ClockError::TooFast(setting.speed_percent));
        }
        let lease_ms = WallTime(setting.until_ms) - wall_ms;
        if lease_ms > LEASE_MS_MAX || setting.since_ms > setting.until_ms {
            return Err(ClockError::OutOfRange);
        }
        self.0.send_if_modified(|mapping| {
            if !setting.supersedes(&mapping.setting) {
                return false;
            }
            let real_start = Instant::now();
            // Start from the current cluster time, so that the clock does not jump.
            let lease_end = real_start + Duration::from(lease_ms);
            *mapping = TimeMapping { setting, real_start, cluster_start: mapping.time_at(real_start), lease_end };
            true
        });
        Ok(())
    }

    async fn sleep_until(&self, deadline: Instant) {
        let mut mapping = self.0.subscribe();
        while self.now() < deadline {
            let due = mapping.borrow_and_update().real_time_of(deadline);
            let _ = time::timeout_at(due, mapping.changed()).await; // Either way, the loop checks the clock again.
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WALL_MS: u64 = 1_000_000;
    const SECOND: Duration = Duration::from_secs(1);

    fn at_speed(speed_percent: u32) -> ClusterClock {
        ClusterClock::default().continued(WALL_MS, speed_percent)
    }

    #[tokio::test(start_paused = true)]
    async fn a_timer_follows_the_speed_until_the_lease_ends() {
        for (speed_percent, real_ms) in [(200, 500), (50, 2_000), (10, 5_500), (0, 6_000)] {
            let clock = ControlledClock::new();
            let start = Instant::now();
            let set = async { clock.set(at_speed(speed_percent), WallTime(WALL_MS)).unwrap() };
            tokio::join!(clock.sleep_until(start + SECOND), set);
            assert_eq!(start.elapsed().as_millis(), real_ms, "at {speed_percent} %");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_setting_that_was_overtaken_changes_nothing() {
        let clock = ControlledClock::new();
        let start = clock.now();
        clock.set(at_speed(50).continued(WALL_MS, 0), WallTime(WALL_MS)).unwrap();
        clock.set(at_speed(50), WallTime(WALL_MS)).unwrap();
        time::sleep(SECOND).await;
        assert_eq!(clock.now(), start);
    }

    #[test]
    fn time_cannot_be_stopped_for_good_or_on_an_ordinary_node() {
        let clock = ControlledClock::new();
        for bad in
            [ClusterClock { until_ms: u64::MAX, ..at_speed(0) }, ClusterClock { since_ms: u64::MAX, ..at_speed(0) }]
        {
            assert_eq!(clock.set(bad, WallTime(WALL_MS)), Err(ClockError::OutOfRange));
        }
        assert_eq!(clock.set(at_speed(1_001), WallTime(WALL_MS)), Err(ClockError::TooFast(1_001)));
        assert_eq!(set(at_speed(0)), Err(ClockError::NotAllowed));
    }
}
