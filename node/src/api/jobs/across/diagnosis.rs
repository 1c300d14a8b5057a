//! Polls each group's leader for the inputs of this node's *diagnosis*, which finds the problems listed in its status.
//!
//! We fetch the leader's problems, so that they survive a leader change. We also fetch the workers that are busy in the
//! leader's group, so that other groups do not report them as missing.
//!
//! The request takes the same path as forwarded calls, so it also detects an unreachable API port before a client does.

use std::{sync::Arc, time::Duration};

use prost::Message as _;
use raftdeck_cross_group::{Kind, LEADER_TIMEOUT, LocalGroup as _, PeerError};
use raftdeck_diagnosis::waiting::{BusyWorkers, busy_workers};
use raftdeck_shared::{
    client::Forwarded,
    cluster_time,
    wire::{Problem, forward_request::Method},
};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{
    encoding::{self, pack},
    forward::Forwarder,
};
use crate::{api::jobs::group::Group, net::transport::Timeouts, status::problems::has_replica};

const INTERVAL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Request {
    wants_workers: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reply {
    /// Each is a Protobuf-encoded [`Problem`], so that later releases can add fields.
    problems: Vec<Vec<u8>>,
    workers: BusyWorkers,
}

pub(super) async fn answer(group: &Group, request: Request) -> Result<Reply, PeerError> {
    group.must_lead()?;
    let problems = group.context.problems.tracker().of_group(group.id().0).iter().map(Problem::encode_to_vec).collect();
    let mut workers = BusyWorkers::new();
    if request.wants_workers {
        workers = group.read_jobs(|jobs, _| busy_workers(jobs, cluster_time::unix_ms())).await?;
    }
    Ok(Reply { problems, workers })
}

/// Polls the group's leader until the node stops.
pub(crate) async fn follow_leader(forwarder: Forwarder, group: Arc<Group>) {
    let context = &group.context;
    let replica_state = context.handle.replica_state();
    while replica_state.has_changed().is_ok() {
        sleep(INTERVAL).await;
        let wants_workers = context.problems.leaders().wants_workers;
        // We only need the leader's problems if we are one of its followers, and in touch with it.
        let follows = has_replica(context) && replica_state.borrow().in_touch && !group.leads();
        if !wants_workers && !follows {
            context.problems.leaders().workers.remove(&group.id());
            continue;
        }
        let leader = replica_state.borrow().leader;
        let reply = match ask(&forwarder, &group, Request { wants_workers }).await {
            Ok(reply) => reply,
            // If there is no answer, keep what we already know.
            Err(error) => {
                // If Raft still hears from the same leader but our call did not get through, then its API port is
                // unreachable from here. Report that.
                let now = *replica_state.borrow();
                let still_follows = follows && now.in_touch && now.leader == leader;
                if still_follows
                    && error.is_not_done()
                    && let Some(leader) = leader
                    && let Some(address) = context.book.find(leader)
                {
                    context.observer.counts.refusals.forward_failed(address.node, &address.api);
                    context.handle.forward_failed(leader).await;
                }
                continue;
            }
        };
        let mut leaders = context.problems.leaders();
        leaders.workers.insert(group.id(), reply.workers);
        if follows {
            let problems = reply.problems.iter().filter_map(|bytes| Problem::decode(&bytes[..]).ok());
            leaders.problems.insert(group.id(), problems.collect());
        }
    }
}

async fn ask(forwarder: &Forwarder, group: &Group, request: Request) -> Result<Reply, PeerError> {
    if group.leads() {
        return answer(group, request).await;
    }
    let request = forwarder.request(group.id(), None, Method::Inquiry, &pack(&(Kind::Diagnosis, request)));
    encoding::reply(forwarder.read(group.id(), Forwarded::LargeRead(&request), Timeouts::within(LEADER_TIMEOUT)).await)
}
