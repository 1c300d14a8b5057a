//! Carries batches from the outbox of one group to the log of another. `node/crates/jobs/src/leader/outbox_sender.rs` decides what is sent.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_cross_group::{Cause, LocalGroup as _, PeerError, ask, requests::Receive};
use raftdeck_jobs::{OutboxBatch, OutboxSender, REMIND_EVERY_MS};
use raftdeck_raft::GroupId;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{forward::Forwarder, older_peers};
use crate::api::{call::CHANGE_MAX, jobs::group::Group};

/// Pause between a change of the group and the next look into its outbox.
const LOOK_AFTER: Duration = Duration::from_millis(20);

/// Pause after a delivery has failed.
const PAUSE: Duration = Duration::from_millis(500);

/// The sender of the batches of one group.
pub(crate) struct Outbox {
    pub(crate) group: Arc<Group>,
    pub(crate) forwarder: Forwarder,
}

impl Outbox {
    /// Sends the batches of this group whenever this node leads it. Ends with the node.
    pub(crate) async fn send_forever(self) {
        let mut replica_state = self.group.handle().replica_state();
        let mut leadership = self.group.handle().leadership();
        let started = Instant::now();
        let groups = self.group.group_count() as u64;
        let mut deliveries = FuturesUnordered::new();
        let mut sender = OutboxSender::default();
        loop {
            if replica_state.borrow_and_update().leads {
                let now_ms = started.elapsed().as_millis() as u64;
                let query = self.group.read_jobs(move |jobs, _| (sender.take(jobs, groups, now_ms), sender));
                let Ok((batches, changed)) = query.await else { return };
                sender = changed;
                deliveries.extend(batches.into_iter().map(|(to, batch)| self.deliver(GroupId(to), batch)));
            }
            let changed = async {
                let _ = timeout(Duration::from_millis(REMIND_EVERY_MS), replica_state.changed()).await;
                let leads =
                    replica_state.has_changed().and(leadership.wait_for(|leadership| leadership.leads).await.map(drop));
                sleep(LOOK_AFTER).await;
                leads
            };
            tokio::select! {
                Some(to) = deliveries.next() => sender.ended(to),
                changed = changed => if changed.is_err() {
                    return;
                },
            }
        }
    }

    async fn deliver(&self, to: GroupId, batch: OutboxBatch) -> u64 {
        let delivery = async {
            send_batch(&self.forwarder, to, &batch, CHANGE_MAX).await?;
            match batch.receipt() {
                Some(receipt) => self.group.propose_own(receipt).await.map(drop),
                None => Ok(()),
            }
        };
        if let Err(error) = delivery.await {
            debug!("commands for group {} stay in the outbox: {}", to.0, error.message);
            sleep(PAUSE).await;
        }
        to.0
    }
}

/// Returns when the receiver has committed the batch. The timeout is that for the default timing.
pub(crate) async fn send_batch(
    forwarder: &Forwarder,
    to: GroupId,
    batch: &OutboxBatch,
    timeout: Duration,
) -> Result<(), PeerError> {
    match ask(forwarder, to, None, &Receive(batch.clone()), timeout).await {
        Err(refusal) if refusal.cause == Cause::OlderPeer => {
            older_peers::deliver(forwarder, to, batch, refusal, timeout).await
        }
        received => received,
    }
}
