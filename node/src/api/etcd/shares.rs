//! Limits the memory used by the keys under a user's prefixes to that user's quota (share). Keys have no owner, so a
//! user without prefix or queue restrictions is not charged for any keys.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Instant,
};

use raftdeck_platform::telemetry::refusals::RecentRefusals;
use raftdeck_types::size;
use tonic::Status;

use super::errors::stopped;
use crate::{access::Principal, handle::Handle};

/// Maximum number of keys to scan for one count, since it blocks the replica.
const SCANNED_KEYS_MAX: usize = 300_000;

/// A count is cached for this many times as long as it took to compute.
const CACHE_TIME_FACTOR: u32 = 50;

/// The most recent memory count for each user.
#[derive(Debug, Default)]
pub(super) struct KeyMemory(Mutex<BTreeMap<Arc<str>, Count>>);

#[derive(Clone, Copy, Debug)]
struct Count {
    bytes: u64,
    valid_until: Instant,
}

impl KeyMemory {
    /// Fails if the keys under the user's prefixes have used up the user's share of memory.
    pub(super) async fn check_share(
        &self,
        handle: &Handle,
        principal: &Principal,
        refusals: &RecentRefusals,
    ) -> Result<(), Status> {
        let (Some(user), Some(mut spans)) = (principal.user(), principal.key_spans()) else { return Ok(()) };
        // Skip prefixes nested in another prefix, to avoid counting their keys twice.
        spans.dedup_by(|inner, outer| outer.contains(&inner.key));
        let last = self.0.lock().expect("no holder panics").get(user).copied();
        let name = Arc::clone(user);
        let query = handle.query(move |replica, _| {
            let state = replica.machine().service();
            // A share is capped at half of the memory limit. If the whole store is below the share, we need not count.
            let share = state.jobs.share(&name).memory_bytes?.min(replica.memory_use().limit / 2);
            if state.keys.least_memory_bytes() < share {
                return None;
            }
            let started = Instant::now();
            let count = last.filter(|last| started < last.valid_until).unwrap_or_else(|| Count {
                bytes: state.keys.memory_of(&spans, SCANNED_KEYS_MAX),
                valid_until: started + CACHE_TIME_FACTOR * started.elapsed(),
            });
            Some((count, share))
        });
        let Some((count, share)) = query.await.map_err(|_| stopped())? else { return Ok(()) };
        self.0.lock().expect("no holder panics").insert(Arc::clone(user), count);
        if count.bytes < share {
            return Ok(());
        }
        refusals.share_reached(user, "its keys have reached its share of memory");
        let [held, share] = [count.bytes, share].map(size::format);
        Err(Status::resource_exhausted(format!(
            "user {user} may add no keys: those under its prefixes hold {held}, its share is {share}"
        )))
    }
}
