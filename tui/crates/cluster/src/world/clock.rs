//! Tracks the cluster's clock, which an operator can slow down or stop in a demo. Node reports carry wall-clock times,
//! and this module converts them to cluster time.
//!
//! A *setting* is one change of the clock's speed, with the time at which it took effect.

use std::{collections::VecDeque, sync::Arc};

use raftdeck_shared::wire::ClusterClock;

use super::World;

/// Maximum number of settings that we keep. This allows one change per second over the whole history.
const SETTINGS_MAX: usize = 1024;

/// The clock's settings, oldest first. If there are none, cluster time equals wall time.
#[derive(Clone, Debug, Default)]
pub struct Clock(Arc<VecDeque<ClusterClock>>);

impl Clock {
    pub fn newest(&self) -> ClusterClock {
        self.0.back().copied().unwrap_or_default()
    }

    /// Records a setting that a node has reported, unless it is outdated.
    pub fn learn(&mut self, setting: ClusterClock) {
        if !setting.supersedes(&self.newest()) {
            return;
        }
        let settings = Arc::make_mut(&mut self.0);
        settings.pop_back_if(|renewed| renewed.since_ms == setting.since_ms);
        settings.push_back(setting);
        if settings.len() > SETTINGS_MAX {
            settings.pop_front();
        }
    }

    /// Counts the settings that took effect at or before `wall_ms`.
    fn settings_until(&self, wall_ms: u64) -> usize {
        self.0.partition_point(|setting| setting.since_ms <= wall_ms)
    }

    /// Converts a wall time to cluster time. Before the first setting, the clock is assumed to run at normal speed.
    pub fn time_at(&self, wall_ms: u64) -> u64 {
        let Some(first) = self.0.front() else { return wall_ms };
        match self.settings_until(wall_ms).checked_sub(1) {
            Some(index) => self.0[index].time_at(wall_ms),
            None => first.time_ms.saturating_sub(first.since_ms - wall_ms),
        }
    }

    /// How much of the cluster's time has passed between two wall times.
    pub fn span_ms(&self, from_ms: u64, until_ms: u64) -> u64 {
        self.time_at(until_ms).saturating_sub(self.time_at(from_ms))
    }

    /// If the clock is stopped at `wall_ms`, returns how much longer it stays stopped. Otherwise returns 0.
    pub(crate) fn stopped_for_ms(&self, wall_ms: u64) -> u64 {
        let next = self.settings_until(wall_ms);
        match next.checked_sub(1).map(|index| self.0[index]) {
            Some(setting) if setting.speed_at(wall_ms) == 0 => {
                self.0.get(next).map_or(u64::MAX, |next| next.since_ms).min(setting.until_ms) - wall_ms
            }
            _ => 0,
        }
    }
}

impl World {
    pub fn cluster_ms(&self) -> u64 {
        self.clock.time_at(self.now.unix_ms)
    }

    /// How much of the cluster's time has passed since a wall time.
    pub fn age_ms(&self, wall_ms: u64) -> u64 {
        self.clock.span_ms(wall_ms, self.now.unix_ms)
    }

    /// Returns true if the console can control the clock. Every live node must support this.
    pub fn has_clock(&self) -> bool {
        let was_offered = self.nodes.iter().any(|node| node.last_status().is_some_and(|status| status.clock.is_some()));
        was_offered && self.live_statuses().all(|status| status.clock.is_some())
    }

    pub fn speed_percent(&self) -> u32 {
        self.clock.newest().speed_at(self.now.unix_ms)
    }

    /// Returns true if every live node has adopted the newest setting.
    pub fn is_clock_confirmed(&self) -> bool {
        let since_ms = self.clock.newest().since_ms;
        self.live_statuses().all(|status| status.clock.is_some_and(|own| own.since_ms == since_ms))
    }
}
