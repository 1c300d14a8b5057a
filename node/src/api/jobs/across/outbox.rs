//! Delivers batches from one group's *outbox* (its replicated queue of messages) to another group's log.
//! [`OutboxSender`] decides what to send.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_cross_group::{LocalGroup as _, call_leader, requests::Receive};
use raftdeck_jobs::{Departure, OutboxSender, REMIND_EVERY_MS};
use raftdeck_raft::GroupId;
use raftdeck_types::Uptime;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::forward::Forwarder;
use crate::api::{
    call::WRITE_TIMEOUT,
    jobs::{group::Group, payloads::read_results},
};

/// Delay between a change in the group and the next check of its outbox.
const POLL_DELAY: Duration = Duration::from_millis(20);

const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Sends one group's outgoing batches.
pub(crate) struct Outbox {
    pub(crate) group: Arc<Group>,
    pub(crate) forwarder: Forwarder,
}

impl Outbox {
    /// Sends the group's batches whenever this node is its leader. Runs until the node stops.
    pub(crate) async fn send_forever(self) {
        let mut replica_state = self.group.handle().replica_state();
        let mut leadership = self.group.handle().leadership();
        let started = Instant::now();
        let groups = self.group.group_count() as u64;
        let mut deliveries = FuturesUnordered::new();
        let mut sender = OutboxSender::default();
        loop {
            if replica_state.borrow_and_update().leads {
                let now = started.elapsed().as_millis() as u64;
                let query = self.group.read_jobs(move |jobs, _| (sender.take(jobs, groups, Uptime(now)), sender));
                let Ok((batches, changed)) = query.await else { return };
                sender = changed;
                deliveries.extend(batches.into_iter().map(|(to, batch)| self.deliver(GroupId(to), batch)));
            }
            // Check the outbox again when the replica changes or a resend is due, but only once we are the leader.
            let changed = async {
                let _ = timeout(REMIND_EVERY_MS.into(), replica_state.changed()).await;
                let leads =
                    replica_state.has_changed().and(leadership.wait_for(|leadership| leadership.leads).await.map(drop));
                sleep(POLL_DELAY).await;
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

    /// Sends a batch, then commits its receipt in our own group, if it needs one. Returns the receiving group's number.
    async fn deliver(&self, to: GroupId, departure: Departure) -> u64 {
        let results = read_results(&self.group, departure.absent_results().collect()).await;
        let Some(batch) = departure.into_batch(&results) else {
            sleep(RETRY_DELAY).await;
            return to.0;
        };
        let delivery = async {
            call_leader(&self.forwarder, to, None, &Receive(batch.clone()), WRITE_TIMEOUT).await?;
            match batch.receipt() {
                Some(receipt) => self.group.propose_own(receipt).await.map(drop),
                None => Ok(()),
            }
        };
        if let Err(error) = delivery.await {
            debug!("commands for group {} stay in the outbox: {}", to.0, error.message);
            sleep(RETRY_DELAY).await;
        }
        to.0
    }
}
