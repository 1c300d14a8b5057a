//! Carries parcels from the outbox of one group to the log of another. `node/jobs/src/leader/courier.rs` decides what is sent.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_jobs::{Courier, MESSAGES_MAX, Parcel, REMIND_EVERY_MS};
use raftdeck_machine::encode;
use raftdeck_raft::GroupId;
use raftdeck_shared::wire;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};
use tracing::debug;

use super::{
    forward::{Forwarder, not_done},
    inquiry::Inquiry,
};
use crate::api::{
    call::CHANGE_MAX,
    jobs::{group::Group, routing::Router},
};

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
                let leads = replica_state
                    .has_changed()
                    .and(replica_state.wait_for(|replica_state| replica_state.leads).await.map(drop));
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
            send_parcel(&self.forwarder, to, &parcel, self.group.limit(CHANGE_MAX)).await?;
            match parcel.receipt() {
                Some(receipt) => self.group.propose_own(receipt).await.map(drop),
                None => Ok(()),
            }
        };
        if let Err(status) = delivery.await {
            debug!("commands for group {} stay in the outbox: {}", to.0, status.message());
            sleep(PAUSE).await;
        }
        to.0
    }
}

/// Returns when the receiver has committed the parcel.
pub(crate) async fn send_parcel(
    forwarder: &Forwarder,
    to: GroupId,
    parcel: &Parcel,
    within: Duration,
) -> Result<(), Status> {
    let inquire = async || forwarder.inquire(to, None, &Inquiry::Receive(parcel.clone()), within).await;
    let messages = match parcel {
        Parcel::Commands(messages) | Parcel::Reminders(messages) => messages,
        Parcel::Events(_) => return inquire().await,
        Parcel::Results(messages, _) => match inquire().await {
            // A member of that group is older, and so the group keeps no results.
            Err(status) if status.code() == Code::Unimplemented => messages,
            received => return received,
        },
    };
    // In the form that release 0.2.0 knows.
    let request = wire::DeliverRequest { messages: encode(messages, 256).into() };
    forwarder.client_of(to, None, false).deliver(request, within).await.map_err(not_done)
}

/// Executes a parcel in the group that it is for.
pub(crate) async fn receive(router: &Router, parcel: Parcel) -> Result<(), Status> {
    let Some(to) = parcel.to(router.count() as u64) else {
        return Err(Status::invalid_argument(format!("expected at most {MESSAGES_MAX} commands for one group")));
    };
    let group = router.group(GroupId(to))?;
    crate::api::call::until_readable(&group.context, 0).await?;
    let mut left = Some(parcel);
    while let Some(parcel) = left {
        let mut arrival = group.read_jobs(move |jobs, applied| jobs.arrival(parcel, applied)).await?;
        arrival.lookups = group.completed(std::mem::take(&mut arrival.lookups)).await?;
        let op;
        (op, left) = arrival.op();
        if let Some(op) = op {
            group.propose_own(op).await?;
        }
    }
    Ok(())
}
