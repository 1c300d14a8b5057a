//! The job service. A request comes on its own (`rpc`), on a stream (`stream`) or over HTTP (`http`), and passes these parts:
//!
//! | part | its job |
//! |---|---|
//! | `Router` (`routing`) | finds the group of a request |
//! | `Forwarder` (`across`) | brings a request to the leader of a group, or to those of several if it names no group |
//! | `Leader` (`leader`, `lookups`) | executes it there, after `operations` has converted it |
//! | `Group` (`group`) | reads this node's replica, and proposes to it |
//!
//! The algorithms that span groups are in `raftdeck_cross_group`, and `across::host` runs them.
//! `search` makes pages and counts, `bulk` serves bulk actions, `payloads` loads the payloads of claims, `waiters` waits for jobs, and
//! `across::outbox` delivers what one group has for another. The other files have the conversions and reads of one topic each.

mod across;
mod audit;
mod awaiting;
mod bulk;
mod convert;
mod group;
pub(super) mod http;
mod leader;
mod lookups;
mod operations;
mod options;
mod payloads;
mod peers;
mod queue_limits;
mod routing;
mod rpc;
mod schedules;
mod search;
mod shares;
pub(super) mod stream;
mod waiters;
mod workers;

use std::sync::Arc;

use raftdeck_shared::{client::Client, task};
use tokio::sync::watch;

pub(super) use self::{
    across::{forward::Forwarder, older_peers::receive},
    bulk::BulkService,
    rpc::JobsService,
    shares::SharesService,
};
use self::{
    across::{outbox::Outbox, trim},
    group::Group,
    peers::Peers,
    routing::Router,
};
use super::GroupParts;

/// Starts the tasks of the job service. `client` reaches the other nodes.
pub(super) fn start(parts: &[GroupParts], client: &Client, stop: &watch::Receiver<bool>) -> Forwarder {
    let groups: Arc<[Arc<Group>]> =
        parts.iter().map(|parts| Arc::new(Group::new(Arc::clone(&parts.context), parts.state_db.clone()))).collect();
    let peers = Arc::new(Peers::new(client, groups.len()));
    let forwarder = Forwarder { router: Router::new(Arc::clone(&groups)), peers };
    for group in groups.iter() {
        task::spawn(waiters::wake_until_stop(Arc::clone(group), stop.clone()));
    }
    for group in groups.iter().skip(1) {
        task::spawn(Outbox { group: Arc::clone(group), forwarder: forwarder.clone() }.send_forever());
    }
    for group in groups.iter() {
        task::spawn(across::diagnosis::follow_leader(forwarder.clone(), Arc::clone(group)));
    }
    if groups.len() > 2 {
        task::spawn(trim::trim_forever(forwarder.clone()));
    }
    forwarder
}
