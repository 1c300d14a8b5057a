//! Finds the group for a call, and keeps jobs and sessions out of the wrong groups.
//!
//! Routing errors depend only on the request and on the declaration of its task, so every attempt gets the same error from every node.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use raftdeck_cross_group::LocalGroup as _;
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    groups::{GROUP_HEADER, GROUPS_HEADER, GroupSet, ROUTES_HEADER, Scope},
    operations::OperationRequest as _,
    tasks,
    wire::{self, call},
};
use raftdeck_state_machine::{SessionCall, SessionId, SessionOwner, digest};
use tonic::{Request, Status};

use super::group::Group;
use crate::net::listener::no_group;

/// A round-robin counter for jobs that can go to any partition.
static TURN: AtomicUsize = AtomicUsize::new(0);

/// Routes requests to this node's groups. Clones share the groups.
#[derive(Clone, Debug)]
pub(crate) struct Router {
    groups: Arc<[Arc<Group>]>,
}

impl Router {
    pub(super) fn new(groups: Arc<[Arc<Group>]>) -> Router {
        Router { groups }
    }

    pub(super) fn count(&self) -> usize {
        self.groups.len()
    }

    pub(super) fn first(&self) -> &Group {
        &self.groups[0]
    }

    pub(super) fn group(&self, group: GroupId) -> Result<&Arc<Group>, Status> {
        self.groups.get(group.position()).ok_or_else(|| no_group(group.0, self.groups.len()))
    }

    /// Returns the group named in a request's header. The listener has already checked that it exists.
    pub(super) fn named_group<T>(&self, request: &Request<T>) -> Option<GroupId> {
        if self.groups.len() == 1 {
            return Some(GroupId::FIRST);
        }
        request.metadata().get(GROUP_HEADER)?.to_str().ok()?.parse().ok().map(GroupId)
    }

    /// Returns whether we must forward a request to its groups, because the caller does not route requests itself.
    pub(super) fn must_forward<T>(&self, request: &Request<T>) -> bool {
        self.named_group(request).is_none() && !request.metadata().contains_key(ROUTES_HEADER)
    }

    /// Returns a number for choosing among partitions. All attempts of the same session call get the same number.
    pub(super) fn turn(&self, call: Option<wire::SessionCall>) -> usize {
        call.map_or_else(|| TURN.fetch_add(1, Ordering::Relaxed), |call| digest(&(call.id, call.seq)) as usize)
    }

    /// Returns the group that should execute an operation.
    pub(super) fn group_for(
        &self,
        named_group: Option<GroupId>,
        request: &mut call::Request,
    ) -> Result<GroupId, Status> {
        if named_group.is_none() && request.session().is_some() {
            return Err(self.session_without_group());
        }
        if self.groups.len() == 1 || matches!(request, call::Request::Keys(_)) {
            return Ok(named_group.unwrap_or(GroupId::FIRST));
        }
        // The job's task may decide its group, so the leader checks this once it has filled in the options.
        if let Some(named_group) = named_group.filter(|group| *group != GroupId::FIRST)
            && tasks::may_move(tasks::new_jobs(request))
        {
            return Ok(named_group);
        }
        self.choose(named_group, Scope::of(request, self.groups.len()).map_err(Status::invalid_argument)?)
    }

    /// Returns the group for reading a queue, or all queues if `queue` is empty. If the request names a group, that
    /// group answers with whatever it has.
    pub(super) fn for_read<T>(&self, request: &Request<T>, queue: &str) -> Result<&Arc<Group>, Status> {
        self.for_groups(
            request,
            self.named_group(request).map_or_else(|| GroupSet::of_queue(queue, self.groups.len()), GroupSet::from),
        )
    }

    /// Returns the single group to serve a request that covers `groups`.
    pub(super) fn for_groups<T>(&self, request: &Request<T>, groups: GroupSet) -> Result<&Arc<Group>, Status> {
        self.group(self.choose(self.named_group(request), Scope::Each(groups))?)
    }

    /// Picks the group for a call, given the group that it names (if any) and the groups that it concerns.
    fn choose(&self, named_group: Option<GroupId>, scope: Scope) -> Result<GroupId, Status> {
        let chosen = match (named_group, scope) {
            (Some(named_group), scope) => check_named_group(named_group, scope),
            (None, Scope::Split(groups)) => Err(split_call(groups)),
            (None, Scope::Each(groups)) => groups
                .only()
                .ok_or_else(|| format!("the call concerns {groups}; send it to each with the header {GROUP_HEADER}")),
            (None, Scope::Any(groups)) => {
                // Prefer a group that we lead, or the client might be redirected forever.
                let follows = |group: &GroupId| !self.groups[group.position()].leads();
                Ok(groups.in_turn(TURN.fetch_add(1, Ordering::Relaxed)).min_by_key(follows).expect("no scope is empty"))
            }
        };
        chosen.map_err(|why| misrouted(why, self.groups.len()))
    }

    pub(super) fn session_without_group(&self) -> Status {
        let count = self.groups.len();
        misrouted(format!("a session belongs to one of the {count} groups; expected the header {GROUP_HEADER}"), count)
    }
}

/// Checks that a call belongs to the group that it names.
pub(super) fn check_named_group(named_group: GroupId, scope: Scope) -> Result<GroupId, String> {
    match scope {
        Scope::Split(groups) => Err(split_call(groups)),
        Scope::Any(groups) | Scope::Each(groups) if groups.contains(named_group) => Ok(named_group),
        Scope::Any(groups) | Scope::Each(groups) => {
            Err(format!("the call names group {}, but belongs to {groups}", named_group.0))
        }
    }
}

fn split_call(groups: GroupSet) -> String {
    format!("the call has jobs of {groups}; send one call for each group")
}

/// Returns a routing error. Its header tells the client how many groups there are.
pub(super) fn misrouted(why: String, group_count: usize) -> Status {
    let mut status = Status::invalid_argument(why);
    status.metadata_mut().insert(GROUPS_HEADER, group_count.into());
    status
}

impl Group {
    /// Converts a call's session from the wire, for a call made by `user`.
    pub(crate) fn session(
        &self,
        call: Option<wire::SessionCall>,
        user: Option<&str>,
    ) -> Result<Option<SessionCall>, Status> {
        let Some(wire::SessionCall { id, seq }) = call else { return Ok(None) };
        // A session shared by all groups has the same ID everywhere. Any other wire ID must be unmasked.
        let session = if SessionId(id).is_shared() { SessionId(id) } else { SessionId(id ^ self.session_mask()) };
        if self.group_count() > 1 && session.owner() != user.map_or(SessionOwner::NONE, SessionOwner::named) {
            let group = self.context.group.0;
            return Err(Status::permission_denied(format!(
                "session {id} was not opened by this user in group {group}"
            )));
        }
        Ok(Some(SessionCall { session, seq }))
    }

    /// Returns the XOR mask between a session's wire ID and its ID in the log. Two groups can open sessions at the same
    /// log index, so the mask tells them apart. It alters the owner bits, so that in any other group the session
    /// appears to belong to someone else.
    pub(super) fn session_mask(&self) -> u64 {
        (self.context.group.0 - 1) << 40
    }
}
