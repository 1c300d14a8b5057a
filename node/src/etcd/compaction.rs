//! Compacts the history of the keys, and says in the log when the store is full. Only the leader does.

use std::time::Duration;

use raftdeck_keys::{Keys, Op, Sender, limits::ALMOST_FULL_BYTES};
use tokio::time::{MissedTickBehavior, interval};
use tracing::{info, warn};

use super::store::Store;

const LOOKED_AT_EVERY: Duration = Duration::from_secs(1);

/// Ends with the node.
pub(super) async fn run(store: Store) {
    let keep = store.view.cluster.keys.keep_changes;
    let mut clock = interval(LOOKED_AT_EVERY);
    clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_full = false;
    loop {
        clock.tick().await;
        if !store.leads() {
            continue;
        }
        let Ok((revision, full)) = store.look(move |keys| (due(keys, keep), keys.full())).await else { return };
        // Members of an older release cannot read an operation with a sender.
        let store =
            store.for_sender(if store.handle().key_auth().is_enabled { Sender::Node } else { Sender::Anonymous });
        if let Some(revision) = revision
            && store.run(Op::Compact { revision }).await.is_ok()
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

/// Returns the revision to compact at, if the history is twice as long as it is to be, or the store is almost full.
fn due(keys: &Keys, keep: u64) -> Option<i64> {
    let old_changes = (keys.change_count() - keys.len()) as u64;
    let keep = if keys.bytes() >= ALMOST_FULL_BYTES { keep.min(old_changes / 2).max(1) } else { keep };
    keys.revision_before(keep).filter(|revision| old_changes / 2 >= keep && *revision > keys.compacted())
}
