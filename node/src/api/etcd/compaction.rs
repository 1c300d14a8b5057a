//! The leader's background tasks for the key-value store. One compacts the history, and logs a warning when the store
//! is full. The other turns on *pieces*: a mode in which replicas apply a large operation in several steps.

use std::{collections::VecDeque, time::Duration};

use raftdeck_keys::{Keys, Op, Sender};
use raftdeck_replica::group::MemoryUse;
use raftdeck_shared::cluster::KeySettings;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};
use tracing::{info, warn};

use super::{leader::execute, store::Store};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether pieces are needed, while the store is changing and they are still disabled.
const GROWTH_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Enables pieces once the store needs them. Returns when done, or when the node stops.
pub(super) async fn enable_pieces(store: Store) {
    let mut revisions = store.handle().revision();
    loop {
        let _ = timeout(CHECK_INTERVAL, revisions.changed()).await;
        sleep(GROWTH_CHECK_INTERVAL).await;
        if !store.leads() {
            continue;
        }
        let query = store.handle().query(|replica, _| {
            let keys = &replica.machine().service().keys;
            (keys.has_pieces(), keys.wanted_pieces())
        });
        let Ok((is_enabled, wanted)) = query.await else { return };
        if is_enabled {
            return;
        }
        if let Some(op) = wanted
            && execute(store.handle(), op.sent_by(&Sender::Node), None, None).await.is_err()
        {
            sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Periodically compacts the history while we are the leader. Runs until the node stops.
pub(super) async fn run(store: Store) {
    let mut ages = RevisionAges { keep_for: Duration::ZERO, samples: VecDeque::new() };
    let mut clock = interval(CHECK_INTERVAL);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_full = false;
    loop {
        let now = clock.tick().await.max(Instant::now());
        let settings = store.context.effective_file().keys;
        ages.keep_for = Duration::from_secs(settings.keep_for_s.into());
        let expired_revision = ages.record(now, store.revision());
        if !store.leads() {
            continue;
        }
        let Ok(full) = store.why_full().await else { return };
        let query = store.handle().query(move |replica, _| {
            compaction_revision(&replica.machine().service().keys, &settings, expired_revision, replica.memory_use())
        });
        let Ok(revision) = query.await else { return };
        if let Some(revision) = revision
            && store.for_sender(Sender::Node).run(Op::Compact { revision }).await.is_ok()
        {
            info!("the history of the keys begins at revision {revision} now");
        }
        match &full {
            Some(why) if !is_full => warn!("keys are refused: {why}"),
            None if is_full => info!("keys are accepted again"),
            _ => {}
        }
        is_full = full.is_some();
    }
}

/// Tracks the age of revisions, by sampling the current revision 20 times per retention period.
struct RevisionAges {
    keep_for: Duration,
    samples: VecDeque<(Instant, i64)>,
}

impl RevisionAges {
    /// Records the current revision. Returns the newest revision older than `keep_for`, if retention is time-based.
    fn record(&mut self, now: Instant, revision: i64) -> Option<i64> {
        if self.keep_for.is_zero() {
            return None;
        }
        if self.samples.back().is_none_or(|(at, _)| now - *at >= self.keep_for / 20) {
            self.samples.push_back((now, revision));
        }
        let old = self.samples.iter().take_while(|(at, _)| now - *at >= self.keep_for).count();
        self.samples.drain(..old.checked_sub(1)?);
        Some(self.samples[0].1)
    }
}

/// Returns the revision to compact at, if a compaction is due. If `keep_for_s` is set, we compact up to
/// `expired_revision`, the newest revision that is older than that. Otherwise we compact once there are twice
/// `keep_changes` old changes. In both cases, we compact earlier if the store or the node's memory is at least 75%
/// full.
fn compaction_revision(
    keys: &Keys,
    settings: &KeySettings,
    expired_revision: Option<i64>,
    memory: MemoryUse,
) -> Option<i64> {
    let expired_revision = expired_revision.filter(|revision| *revision > keys.compacted().max(1));
    let keep = if settings.keep_for_s > 0 { u64::MAX } else { settings.keep_changes };
    expired_revision.max(revision_by_count(keys, keep, settings.store_bytes(), memory))
}

fn revision_by_count(keys: &Keys, keep: u64, bytes_max: u64, memory: MemoryUse) -> Option<i64> {
    let old_changes = (keys.change_count() - keys.len()) as u64;
    // Do not compact a small history just because jobs are using up the memory.
    let is_full_to = |percent| {
        let history_matters = keys.memory_bytes() >= memory.limit / 32;
        (memory.reaches_percent(percent) && history_matters) || keys.bytes() >= bytes_max / 100 * percent
    };
    // Under pressure, keep less history than configured: at most half at 75% full, and a single change at 100%.
    let keep = if is_full_to(100) {
        1
    } else if is_full_to(75) {
        keep.min(old_changes / 2).max(1)
    } else {
        keep
    };
    // Wait until there are twice as many old changes as we keep, so that we do not compact after every write.
    keys.revision_before(keep).filter(|revision| old_changes / 2 >= keep && *revision > keys.compacted())
}
