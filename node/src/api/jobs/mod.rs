//! The job service. Requests arrive as unary RPCs (`rpc`), on a stream (`stream`) or over HTTP (`http`), and then pass
//! through these components:
//!
//! | component | purpose |
//! |---|---|
//! | `Router` (`routing`) | finds the group that a request belongs to |
//! | `Forwarder` (`across`) | sends the request to that group's leader, or to several leaders if it names no group |
//! | `Leader` (`leader`, `lookups`) | executes the request on the leader, once `operations` has converted it |
//! | `Group` (`group`) | reads from and proposes to the local replica |
//!
//! Algorithms that span groups live in `raftdeck_cross_group`, and `across::host` runs them. `search` lists and counts
//! jobs, `bulk` serves bulk actions, `payloads` loads payloads for claims, `waiters` waits for jobs to finish, and
//! `across::outbox` delivers messages between groups. The remaining files each handle conversions and reads for one
//! topic.

mod across;
mod audit;
mod awaiting;
mod bulk;
mod check;
mod convert;
mod exclusions;
mod group;
pub(super) mod http;
mod imports;
mod leader;
mod lookups;
mod mistakes;
mod operations;
mod options;
mod payloads;
mod queue_limits;
mod routing;
mod rpc;
mod schedules;
mod search;
mod shares;
pub(super) mod stream;
mod tasks;
mod waiters;
mod workers;

use std::sync::Arc;

use raftdeck_shared::task;
use tokio::sync::watch;

pub(crate) use self::tasks::PublishedTasks;
pub(super) use self::{across::forward::Forwarder, bulk::BulkService, rpc::JobsService, shares::SharesService};
use self::{
    across::{outbox::Outbox, trim},
    group::Group,
    routing::Router,
};
use super::GroupParts;

/// Starts the job service's background tasks.
pub(super) fn start(parts: &[GroupParts], stop: &watch::Receiver<bool>) -> Forwarder {
    let groups: Arc<[Arc<Group>]> =
        parts.iter().map(|parts| Arc::new(Group::new(Arc::clone(&parts.context), parts.state_db.clone()))).collect();
    let forwarder = Forwarder::new(Router::new(Arc::clone(&groups)));
    for group in groups.iter() {
        task::spawn(waiters::wake_until_stop(Arc::clone(group), stop.clone()));
    }
    // Group 1 needs no outbox: either it is the only group, or it holds no jobs.
    for group in groups.iter().skip(1) {
        task::spawn(Outbox { group: Arc::clone(group), forwarder: forwarder.clone() }.send_forever());
    }
    for group in groups.iter() {
        task::spawn(across::diagnosis::follow_leader(forwarder.clone(), Arc::clone(group)));
    }
    // Retention only needs coordinating if at least two groups hold jobs.
    if groups.len() > 2 {
        task::spawn(trim::trim_forever(forwarder.clone()));
    }
    forwarder
}
