//! Cluster changes: adding and removing members, transferring leadership, and compacting the log.
//!
//! Every call has a timeout, but a change that has started continues even if the call times out. The leader promotes
//! the learner and leaves the joint configuration by itself.

use raftdeck_placement::State;
use raftdeck_raft::{GroupId, Index, Membership, NodeId, PeerView, RoleKind};
use raftdeck_replica::{
    codec::membership::address_bytes,
    group::{Change, ChangeMode, Refused, Replica},
    status::snapshot_progress,
};
use raftdeck_shared::{
    cluster::check_name,
    wire::{self, MemberRole, check_member_change_request::Change as RequestedChange},
};
use raftdeck_users::audit::Note;
use tonic::Status;

use super::succession;
use crate::{
    api::{
        call::{READ_TIMEOUT, WRITE_TIMEOUT, with_timeout},
        config::check_addresses,
    },
    context::{GroupContext, NodeContext},
    handle::{Control, Proposal, RequestError},
    net::transport::Links,
};

/// Returns the group's members as the leader sees them.
pub(super) async fn members(context: &GroupContext) -> Result<wire::MembersReply, Status> {
    let reply = with_timeout(context, READ_TIMEOUT, async {
        context.handle.control(Control::Read).await?;
        let view = context.handle.query(|replica, _| MemberView::new(replica)).await?;
        view.map_err(RequestError::Refused)
    });
    Ok(reply.await?.to_wire(context))
}

pub(super) async fn add(
    context: &GroupContext,
    request: wire::AddMemberRequest,
    note: Box<Note>,
) -> Result<wire::ChangeReply, Status> {
    let addition = addition(context, request)?.with_note(Some(note));
    change(context, Control::GuardedChange(addition, ChangeMode::Apply)).await
}

/// Validates a request to add a member, and converts it to a membership change.
fn addition(context: &GroupContext, request: wire::AddMemberRequest) -> Result<Change, Status> {
    let wire::AddMemberRequest { node, name, peer, api, learner_only, etcd, http } = request;
    if node == 0 {
        return Err(Status::invalid_argument("node id 0: ids start at 1"));
    }
    check_name("node name", &name).map_err(Status::invalid_argument)?;
    // Only the leader's member list is up to date, so only check conflicts there. Other nodes redirect the change.
    let leads = context.handle.replica_state().borrow().leads;
    let members = if leads { context.book.members() } else { Vec::new() };
    if let Some(known) = members.iter().find(|known| known.node != node && known.name == name) {
        return Err(Status::invalid_argument(format!("node name {name:?} belongs to node id {}", known.node)));
    }
    let member = wire::MemberAddress { node, name, peer, api, etcd, http, moved: false };
    check_addresses(&member, &members).map_err(Status::invalid_argument)?;
    // A removed node stays in the placement table until it has been replaced. Until then, its ID cannot be reused.
    let is_placed = context.table.borrow().as_ref().is_some_and(|table| table.nodes().contains_key(&NodeId(node)));
    if leads && is_placed && context.book.members().iter().all(|known| known.node != node) {
        return Err(Status::invalid_argument(format!(
            "node id {node} belongs to a removed node that is not replaced yet"
        )));
    }
    let address = address_bytes(&member);
    // With several groups, the controller decides which nodes vote.
    let promote = !learner_only && context.handles.len() == 1;
    Ok(Change::Add { node: NodeId(node), address, promote })
}

pub(super) async fn remove(
    context: &GroupContext,
    request: wire::RemoveMemberRequest,
    note: Box<Note>,
) -> Result<wire::ChangeReply, Status> {
    let node = NodeId(request.node);
    if context.handles.len() > 1 && context.group == GroupId::FIRST {
        with_timeout(context, READ_TIMEOUT, context.handle.control(Control::Read)).await?;
        check_may_leave(context, node)?;
        // Marking the node as leaving cannot be undone, so first check that the removal would be accepted.
        if !request.force {
            change(context, Control::GuardedChange(Change::Remove { node }, ChangeMode::DryRun)).await?;
        }
        with_timeout(context, WRITE_TIMEOUT, context.handle.request(Proposal::of(raftdeck_placement::Op::Leave(node))))
            .await?;
        check_may_leave(context, node)?; // A replica may have started moving to the node meanwhile. No more can.
    }
    let removal = Change::Remove { node }.with_note(Some(note));
    let control =
        if request.force { Control::Change(removal) } else { Control::GuardedChange(removal, ChangeMode::Apply) };
    change(context, control).await
}

/// Performs a dry run of [`add`] or [`remove`].
pub(super) async fn check(
    context: &GroupContext,
    request: wire::CheckMemberChangeRequest,
) -> Result<wire::CheckMemberChangeReply, Status> {
    check_first_group(context)?;
    let has_replicas = |node| context.table.borrow().as_ref().is_some_and(|table| table.check_empty(node).is_err());
    let control = match request.change {
        Some(RequestedChange::Add(request)) => Control::GuardedChange(addition(context, request)?, ChangeMode::DryRun),
        Some(RequestedChange::Remove(node)) if !has_replicas(NodeId(node)) => {
            Control::GuardedChange(Change::Remove { node: NodeId(node) }, ChangeMode::DryRun)
        }
        // New and drained nodes have no vote, so we only need to confirm that the current quorum works.
        Some(RequestedChange::Remove(_)) | None => Control::Read,
    };
    with_timeout(context, WRITE_TIMEOUT, async {
        let no_quorum = match submit_change(context, control).await {
            Ok(_) => None,
            Err(RequestError::Refused(Refused::LosesQuorum(shortfall))) => {
                Some(shortfall.describe(|node| context.book.name_of(node)))
            }
            Err(error) => return Err(error),
        };
        Ok(wire::CheckMemberChangeReply { no_quorum })
    })
    .await
}

/// Checks that a node has no replicas left. A draining node that is disconnected may leave anyway, and stays in the
/// placement table until its replicas have been replaced.
fn check_may_leave(context: &NodeContext, node: NodeId) -> Result<(), Status> {
    let Some(table) = &*context.table.borrow() else {
        return Err(Status::failed_precondition("the groups are not placed yet"));
    };
    let is_draining =
        table.nodes().get(&node).is_some_and(|node| matches!(node.state, State::Draining | State::Leaving));
    if is_draining && context.is_disconnected_from(node) {
        return Ok(());
    }
    table.check_empty(node).map_err(|refusal| Status::aborted(format!("{refusal}; drain it first")))
}

fn check_first_group(context: &GroupContext) -> Result<(), Status> {
    if context.group != GroupId::FIRST {
        return Err(Status::invalid_argument(format!(
            "nodes join and leave through group 1, not group {}",
            context.group.0
        )));
    }
    Ok(())
}

async fn change(context: &GroupContext, control: Control) -> Result<wire::ChangeReply, Status> {
    check_first_group(context)?;
    let index = with_timeout(context, WRITE_TIMEOUT, submit_change(context, control)).await?;
    Ok(wire::ChangeReply { index: index.0 })
}

/// Submits a membership change. If the leader is removing itself, first checks that a successor can be elected.
async fn submit_change(context: &GroupContext, control: Control) -> Result<Index, RequestError> {
    if matches!(&control, Control::GuardedChange(change, _) if change.removed_node() == Some(context.node)) {
        Box::pin(succession::check(context)).await?;
    }
    context.handle.control(control).await
}

pub(super) async fn transfer(
    context: &GroupContext,
    request: wire::TransferLeadershipRequest,
) -> Result<wire::TransferLeadershipReply, Status> {
    let term = with_timeout(context, WRITE_TIMEOUT, async {
        context.handle.control(Control::Transfer(NodeId(request.node))).await?;
        context.handle.query(|replica, _| replica.raft().term()).await
    });
    Ok(wire::TransferLeadershipReply { term: term.await?.0 })
}

/// Compacts this node's log up to the last entry that it has applied.
pub(super) async fn snapshot(context: &GroupContext) -> Result<wire::SnapshotReply, Status> {
    let start = || context.handle.query(|replica, _| replica.raft().log().start().index);
    let (before, now) = with_timeout(context, WRITE_TIMEOUT, async {
        let before = start().await?;
        // The log keeps what the state database lacks, so have that written first. If the wait ends with the replica,
        // the next request fails.
        let applied = context.handle.query(|replica, _| replica.machine().applied()).await?;
        context.handle.write_through(Index(applied)).await?;
        let _ = context.handle.replica_state().wait_for(|state| state.persisted >= applied).await;
        match context.handle.control(Control::Compact).await {
            // There is nothing to compact.
            Err(RequestError::Refused(Refused::NotNow(_))) | Ok(_) => {}
            Err(error) => return Err(error),
        }
        Ok((before, start().await?))
    })
    .await?;
    Ok(wire::SnapshotReply { first: now.next().0, cut: now.0 - before.0 })
}

/// The leader's view of the members.
struct MemberView {
    applied: u64,
    term: u64,
    leader: NodeId,
    last: Index,
    changed_at: Index,
    settled: bool,
    membership: Membership,
    followers: Vec<(NodeId, PeerView)>,
    snapshot_bytes: u64,
}

impl MemberView {
    fn new(replica: &Replica) -> Result<MemberView, Refused> {
        let raft = replica.raft();
        if raft.role() != RoleKind::Leader {
            return Err(Refused::NotLeader { leader: raft.leader() });
        }
        let (log, membership) = (raft.log(), raft.membership().clone());
        Ok(MemberView {
            applied: replica.machine().applied(),
            term: raft.term().0,
            leader: raft.id(),
            last: log.last().0,
            changed_at: log.membership_index(),
            settled: log.membership_index() <= raft.commit() && !membership.is_joint(),
            membership,
            followers: raft.followers().collect(),
            snapshot_bytes: raft.snapshot().map_or(0, |s| s.bytes),
        })
    }

    fn to_wire(&self, context: &GroupContext) -> wire::MembersReply {
        let members =
            self.membership.members().into_iter().map(|node| self.member(node, context, &context.links)).collect();
        wire::MembersReply {
            index: self.applied,
            term: self.term,
            leader: self.leader.0,
            changed_at: self.changed_at.0,
            settled: self.settled,
            last: self.last.0,
            members,
        }
    }

    fn member(&self, node: NodeId, context: &NodeContext, links: &Links) -> wire::Member {
        let Membership { voters, learners, storages, .. } = &self.membership;
        let learner = learners.get(&node);
        let role = match learner {
            _ if voters.contains(&node) => MemberRole::Voter,
            // This includes a voter that remains as a learner once the change completes.
            _ if self.membership.is_voter(node) => MemberRole::Outgoing,
            _ => MemberRole::Learner,
        };
        let storage = storages.get(&node).copied().or_else(|| learner?.storage);
        let address = context.book.find(node).unwrap_or_default();
        let is_leader = node == self.leader;
        let progress = self.followers.iter().find(|(n, _)| *n == node).map(|(_, p)| p);
        wire::Member {
            node: node.0,
            name: if address.name.is_empty() { node.to_string() } else { address.name },
            peer: address.peer,
            api: address.api,
            role: role.into(),
            promote: learner.is_some_and(|l| l.promote),
            storage_id: storage.map(|s| s.to_string()).unwrap_or_default(),
            match_index: if is_leader { self.last.0 } else { progress.map_or(0, |p| p.matched.0) },
            heard_ms: if is_leader {
                Some(0)
            } else {
                links.since_last_contact(node).map(|ago| ago.as_millis() as u64)
            },
            damaged: progress.is_some_and(|p| p.damaged),
            snapshot: progress.and_then(|p| snapshot_progress(p, self.snapshot_bytes)),
        }
    }
}
