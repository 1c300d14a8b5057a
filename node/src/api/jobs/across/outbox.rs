//! Carries parcels from the outbox of one group to the log of another. `node/crates/jobs/src/leader/courier.rs` decides what is sent.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_cross_group::{Cause, LocalGroup as _, PeerError, ask, requests::Receive};
use raftdeck_jobs::{Courier, Parcel, REMIND_EVERY_MS};
use raftdeck_raft::GroupId;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::{forward::Forwarder, older_peers};
use crate::api::{call::CHANGE_MAX, jobs::group::Group};

/// Pause between a change of the group and the next look into its outbox.
const LOOK_AFTER: Duration = Duration::from_millis(20);

/// Pause after a delivery has failed.
const PAUSE: Duration = Duration::from_millis(500);

/// The sender of the parcels of one group.
pub(crate) struct Outbox {
    pub(crate) group: Arc<Group>,
    pub(crate) forwarder: Forwarder,
}

impl Outbox {
    /// Sends the parcels of this group whenever this node leads it. Ends with the node.
    pub(crate) async fn send_forever(self) {
        let mut replica_state = self.group.handle().replica_state();
        let mut leadership = self.group.handle().leadership();
        let started = Instant::now();
        let groups = self.group.group_count() as u64;
        let mut deliveries = FuturesUnordered::new();
        let mut courier = Courier::default();
        loop {
            if replica_state.borrow_and_update().leads {
                let now_ms = started.elapsed().as_millis() as u64;
                let query = self.group.read_jobs(move |jobs, _| (courier.take(jobs, groups, now_ms), courier));
                let Ok((parcels, changed)) = query.await else { return };
                courier = changed;
                deliveries.extend(parcels.into_iter().map(|(to, parcel)| self.deliver(GroupId(to), parcel)));
            }
            let changed = async {
                let _ = timeout(Duration::from_millis(REMIND_EVERY_MS), replica_state.changed()).await;
                let leads =
                    replica_state.has_changed().and(leadership.wait_for(|leadership| leadership.leads).await.map(drop));
                sleep(LOOK_AFTER).await;
                leads
            };
            tokio::select! {
                Some(to) = deliveries.next() => courier.ended(to),
                changed = changed => if changed.is_err() {
                    return;
                },
            }
        }
    }

    async fn deliver(&self, to: GroupId, parcel: Parcel) -> u64 {
        let delivery = async {
            send_parcel(&self.forwarder, to, &parcel, CHANGE_MAX).await?;
            match parcel.receipt() {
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

/// Returns when the receiver has committed the parcel. The timeout is that for the default timing.
pub(crate) async fn send_parcel(
    forwarder: &Forwarder,
    to: GroupId,
    parcel: &Parcel,
    timeout: Duration,
) -> Result<(), PeerError> {
    match ask(forwarder, to, None, &Receive(parcel.clone()), timeout).await {
        Err(refusal) if refusal.cause == Cause::OlderPeer => {
            older_peers::deliver(forwarder, to, parcel, refusal, timeout).await
        }
        received => received,
    }
}
