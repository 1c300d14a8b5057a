//! Checks an operator's change to the placement table. We take a *roll call*: we ask the nodes for their statuses, and
//! [`RollCall`] decides whether enough healthy replicas have responded to carry out the change.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_placement::{Blocker, GroupMembers, Op, Refusal, RollCall, State, Table};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::group::Replica;
use raftdeck_shared::wire::{self, place_request::Change};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::{
    api::call::{READ_TIMEOUT, read_barrier, with_timeout},
    context::{GroupContext, NodeContext},
};

/// How long to wait for the nodes' statuses. It is well below the client's timeout, so that the client sees a refusal.
const ROLL_CALL_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn operation(context: &NodeContext, request: &wire::PlaceRequest) -> Result<Op, Status> {
    if context.handles.len() == 1 {
        return Err(Status::aborted("this cluster has one group, and every node has a replica of it"));
    }
    Ok(match request.change.ok_or_else(|| Status::invalid_argument("the request has no change"))? {
        Change::Drain(node) => Op::Drain(NodeId(node)),
        Change::Undrain(node) => Op::Undrain(NodeId(node)),
        Change::Replica(wire::ReplicaMove { group, from, to }) => {
            Op::MoveReplica { group: GroupId(group), from: NodeId(from), to: NodeId(to) }
        }
        Change::Leader(wire::LeaderMove { group, to }) => Op::MoveLeader { group: GroupId(group), to: NodeId(to) },
    })
}

/// Checks that the table would accept `op`. Unless `force` is set, also checks that the groups can carry it out.
pub(super) async fn check(context: &GroupContext, op: &Op, force: bool) -> Result<wire::CheckPlaceReply, Status> {
    // Nothing has been proposed yet, so tell the client that it is safe to try another node.
    read_barrier(context, 0).await.map_err(|status| match status.code() {
        tonic::Code::Unavailable => Status::failed_precondition(status.message()),
        _ => status,
    })?;
    let read = context.handle.query(|replica, _| (replica.machine().service().placement.clone(), candidates(replica)));
    let (mut placement, candidates) = with_timeout(context, READ_TIMEOUT, read).await?;
    let refused = |refusal: Refusal| Status::aborted(refusal.to_string());
    let mut roll_call = empty_roll_call(placement.table().ok_or_else(|| refused(Refusal::NoTable))?);
    // Try the operation on our copy of the placement.
    placement.apply(op).map_err(refused)?;
    if force {
        return Ok(wire::CheckPlaceReply::default());
    }

    let deadline = Instant::now() + ROLL_CALL_TIMEOUT;
    let mut responses: FuturesUnordered<_> = candidates.into_iter().map(|node| context.status_of(node)).collect();
    loop {
        let verdict = evaluate(context, &roll_call, op);
        // Return as soon as we have enough responses, so that a hung node only delays changes that need it.
        if verdict.as_ref().is_ok_and(|reply| reply.no_spare.is_none()) {
            return verdict;
        }
        match timeout_at(deadline, responses.next()).await {
            Ok(Some(Some(status))) => add_response(&mut roll_call, &status),
            Ok(Some(None)) => {}
            Ok(None) | Err(_) => return verdict,
        }
    }
}

/// Returns the members that still receive table updates. A node cut off from its peers might still answer our call.
fn candidates(replica: &Replica) -> BTreeSet<NodeId> {
    &replica.raft().membership().members() - &replica.progress().stalled_nodes().collect()
}

/// Decides whether `op` can be carried out, given the responses so far.
fn evaluate(context: &NodeContext, roll_call: &RollCall, op: &Op) -> Result<wire::CheckPlaceReply, Status> {
    let describe = |blocker: Blocker| blocker.describe(|node| context.book.name_of(node));
    roll_call.check(op).map_err(|blocker| Status::aborted(describe(blocker)))?;
    let Op::Drain(node) = *op else { return Ok(wire::CheckPlaceReply::default()) };
    // Allow a drain even without a spare node. It does no harm, and is how a lost node is removed.
    Ok(wire::CheckPlaceReply {
        no_spare: roll_call.check_spare(node).err().map(describe),
        node_responds: roll_call.responding.contains(&node) || !context.is_disconnected_from(node),
    })
}

/// Returns a roll call to which no node has responded yet. Until a group's leader responds, all its replicas count as
/// voters.
fn empty_roll_call(table: &Table) -> RollCall {
    let draining = table.nodes().iter().filter(|(_, node)| matches!(node.state, State::Draining | State::Leaving));
    let groups = table.groups().iter().map(|(id, row)| {
        (*id, GroupMembers { replicas: row.replicas.clone(), voters: row.replicas.clone(), healthy: BTreeSet::new() })
    });
    RollCall { responding: BTreeSet::new(), draining: draining.map(|(id, _)| *id).collect(), groups: groups.collect() }
}

fn add_response(roll_call: &mut RollCall, status: &wire::NodeStatus) {
    let node = NodeId(status.node);
    roll_call.responding.insert(node);
    for replica in &status.groups {
        let Some(members) = roll_call.groups.get_mut(&GroupId(replica.id)) else { continue };
        if !replica.damaged && !replica.emptied {
            members.healthy.insert(node);
        }
        // Only a leader with a committed membership reports an epoch.
        if replica.settled_epoch.is_some() {
            members.voters = replica.voters.iter().copied().map(NodeId).collect();
        }
    }
}
