//! Searches for the leader by probing all known addresses in parallel. No other request is sent to several nodes at
//! once.
//!
//! The probe is `Admin/Members`, because every user may call it and it succeeds only at a leader with a quorum.
//!
//! The client starts this search if its node refuses the connection or has not answered after 300 ms, so that a call
//! with a one-second deadline survives a silent machine.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Status};

use super::{Channel, admin, guess::ProbeTargets, never_sent, requester::is_outcome_unknown, routes::Routes};
use crate::{groups::GROUP_HEADER, ids::GroupId, task, wire::MembersRequest};

/// The timeout for one probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Bounds on the backoff between probes to the same address.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Starts or extends the search for a group's leader.
pub(super) fn begin(routes: &Routes, initial_targets: ProbeTargets) {
    if !routes.searches() {
        return;
    }
    let mut known = routes.lock();
    let guess = known.guess(routes.group);
    let mut addresses = match guess.search(initial_targets, Instant::now()) {
        ProbeTargets::Guess => vec![guess.address.to_string()],
        ProbeTargets::All => known.addresses.clone(),
    };
    // Skip the addresses that are already being probed, and mark the others.
    addresses.retain(|address| known.being_probed.insert((routes.group, address.as_str().into())));
    drop(known);
    for address in addresses {
        task::spawn(Prober { routes: routes.clone(), address: address.into() }.run());
    }
}

/// Probes a node and returns whether it is the leader. Fails if the node does not answer.
pub(super) fn probe(routes: &Routes, channel: Channel) -> BoxFuture<'_, Result<bool, Status>> {
    let mut request = Request::new(MembersRequest {});
    // Any node can serve a call that names no group, so look for the first group's leader, which must be healthy.
    request.metadata_mut().insert(GROUP_HEADER, routes.group.max(GroupId::FIRST).0.into());
    Box::pin(async move {
        match admin(channel).members(request).await {
            Ok(_) => Ok(true),
            Err(status) if never_sent(&status) || is_outcome_unknown(&status) => Err(status),
            Err(status) => {
                routes.learn_members(&status);
                Ok(false)
            }
        }
    })
}

/// Probes one address repeatedly until the search ends.
struct Prober {
    routes: Routes,
    address: Arc<str>,
}

impl Prober {
    async fn run(self) {
        let mut pause = PAUSE_MIN;
        while self.is_searching() {
            let leads = self.leads().await;
            if !self.is_searching() {
                return;
            }
            if leads {
                self.routes.record_leader(&self.address);
                return;
            }
            // Reconnect only if we have no confirmed leader. A leader that is merely slow does not need extra
            // handshakes.
            if !self.routes.lock().guess(self.routes.group).is_confirmed() {
                self.routes.reconnect(&self.address);
            }
            sleep(pause).await;
            pause = (pause * 3 / 2).min(PAUSE_MAX);
        }
    }

    fn is_searching(&self) -> bool {
        self.routes.lock().guess(self.routes.group).is_searching(Instant::now())
    }

    async fn leads(&self) -> bool {
        let Ok(route) = self.routes.lock().route(&self.address) else { return false };
        let Ok(Ok(leads)) = timeout(PROBE_TIMEOUT, probe(&self.routes, route.channel)).await else { return false };
        self.routes.lock().probe_answered_at.insert(route.address, Instant::now());
        leads
    }
}

impl Drop for Prober {
    fn drop(&mut self) {
        self.routes.lock().being_probed.remove(&(self.routes.group, Arc::clone(&self.address)));
    }
}
