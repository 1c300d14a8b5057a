//! The two steps in an operator's recovery of a group that has lost its quorum. The logic is in
//! [`raftdeck_replica::group::recovery`].

use std::collections::BTreeSet;

use raftdeck_placement::Recovery;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_replica::{
    group::recovery::{RecoveryRequest, Source},
    storage::rescue::recovery::RecoveryOutcome,
};
use raftdeck_shared::wire::{RecoverReply, RecoverRequest, RecoverySource};
use tonic::Status;

use super::GroupsService;
use crate::{
    access::Caller,
    api::{call::refusal::refused, tails},
};

impl GroupsService {
    /// Validates and converts a request. Nodes that the request does not list as answering are recorded as silent.
    pub(super) fn parse_recovery(&self, request: &RecoverRequest) -> Result<Recovery, Status> {
        let group = GroupId(request.group);
        let count = self.context.handles.len();
        if group.position() >= count {
            return Err(Status::invalid_argument(format!("group {}: expected 1 to {count}", group.0)));
        }
        let table = self.context.table.borrow();
        let nodes = table.iter().flat_map(|table| table.nodes().keys().copied());
        let silent = nodes.filter(|node| !request.answering.contains(&node.0)).collect::<BTreeSet<_>>();
        Ok(Recovery { group, node: NodeId(request.node), generation: request.generation, silent })
    }

    /// Recovers the group on this node. There is no timeout, because this copies the state database.
    pub(super) async fn recover_group(
        &self,
        caller: &Caller,
        request: &RecoverRequest,
    ) -> Result<RecoverReply, Status> {
        let recovery = self.parse_recovery(request)?;
        if recovery.node != self.context.node {
            return Err(Status::invalid_argument(format!("this is {}, not {}", self.context.node, recovery.node)));
        }
        let source = match RecoverySource::try_from(request.source) {
            Ok(RecoverySource::Replica) => Source::Replica,
            Ok(RecoverySource::SetAside) => Source::SetAside,
            Ok(RecoverySource::Empty) => Source::Empty,
            Err(_) => return Err(Status::invalid_argument(format!("source {}: expected 0 to 2", request.source))),
        };
        let handle = &self.context.handles[recovery.group.position()];
        // The lineage is the history of earlier recoveries.
        let lineage = self.context.bootstrap_state.borrow().lineage.clone();
        let row = self.context.table.borrow().as_ref().and_then(|table| table.groups().get(&recovery.group).cloned());
        // If our replica of group 1 is empty, we had no users to check the caller against, so pass the user's name on.
        let has_users = self.context.handles[0].replica_state().borrow().applied > 0;
        let unchecked_user = if has_users { None } else { caller.principal.user().map(ToString::to_string) };
        let file_settings = Some(self.context.config.borrow().file_settings());
        let other_log = tails::fetch(&self.context, recovery.group, request.log_node).await?;
        let recovery_request = RecoveryRequest {
            recovery,
            source,
            unix_ms: wall_ms(),
            is_dry_run: request.trial,
            unchecked_user,
            file_settings,
            row,
            other_log,
        };
        let kept = handle.recover(recovery_request, lineage).await;
        let RecoveryOutcome { last, losses } = kept.map_err(|error| refused(&self.context, &error))?;
        Ok(RecoverReply {
            last: last.0,
            corrupt_jobs: losses.job_count(),
            corrupt_ids: losses.listed_ids(),
            corrupt_tables: losses.tables.into_iter().collect(),
        })
    }
}
