//! Serves reads for callers that do not name a group. A read is linearizable per group, and fails if any group fails.
//!
//! We ignore `min_index`, since the caller may have got it from a different group. A merged reply has index 0.

use std::time::Duration;

use futures_util::{StreamExt as _, future::try_join_all, stream::FuturesUnordered};
use prost::Message;
use raftdeck_cross_group::{Host as _, LEADER_TIMEOUT};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::CLAIM_WAIT_MAX,
    groups::GroupSet,
    wire::{self, forward_request::Method},
};
use tonic::{Code, Status};

use super::forward::Forwarder;
use crate::{
    access::Caller,
    api::{call::peer_error::is_not_done, jobs::tasks},
    net::transport::Timeouts,
};

impl Forwarder {
    pub(crate) async fn get(&self, request: wire::GetRequest, caller: &Caller) -> Result<wire::GetReply, Status> {
        let group = GroupSet::of_job(request.id, self.router.count()).only().expect("a job has one group");
        let wait = Duration::from_millis(request.wait_ms).min(CLAIM_WAIT_MAX);
        let request = wire::GetRequest { min_index: 0, ..request };
        let timeouts = Timeouts { wait, ..Timeouts::within(2 * self.scaled(LEADER_TIMEOUT)) };
        self.read_for(group, caller, (Method::Get, &request), timeouts).await
    }

    pub(crate) async fn limits(&self, caller: &Caller) -> Result<wire::LimitsReply, Status> {
        self.read_all(Method::Limits, &wire::LimitsRequest::default(), caller, wire::LimitsReply::append).await
    }

    pub(crate) async fn workers(&self, caller: &Caller) -> Result<wire::WorkersReply, Status> {
        self.read_all(Method::Workers, &wire::WorkersRequest::default(), caller, wire::WorkersReply::append).await
    }

    pub(crate) async fn imports(
        &self,
        request: &wire::ImportsRequest,
        caller: &Caller,
    ) -> Result<wire::ImportsReply, Status> {
        let add = |sum: &mut wire::ImportsReply, next: wire::ImportsReply| {
            sum.unfinished.extend(next.unfinished);
            sum.existing.extend(next.existing);
            sum.changed.extend(next.changed);
        };
        self.read_all(Method::Imports, request, caller, add).await
    }

    /// Every group with queues has the declarations, so the first answer counts.
    pub(crate) async fn tasks(
        &self,
        request: &wire::TasksRequest,
        caller: &Caller,
    ) -> Result<wire::TasksReply, Status> {
        let mut failure = None;
        for group in tasks::groups_to_ask(self.router.count()) {
            match self.read_in(group, Method::Tasks, request, caller).await {
                Err(status) if is_not_done(&status) => failure = Some(status),
                reply => return reply,
            }
        }
        Err(failure.expect("a group has queues"))
    }

    /// Reads one schedule, or all if the name is empty.
    pub(crate) async fn schedules(&self, name: &str, caller: &Caller) -> Result<wire::SchedulesReply, Status> {
        let request = wire::SchedulesRequest { name: name.to_owned(), min_index: 0 };
        if !name.is_empty() {
            return self.find_schedule(&request, caller).await;
        }
        self.read_all(Method::Schedules, &request, caller, wire::SchedulesReply::append).await
    }

    /// Finds a schedule by name. Only one group can have it, so we return on the first success.
    async fn find_schedule(
        &self,
        request: &wire::SchedulesRequest,
        caller: &Caller,
    ) -> Result<wire::SchedulesReply, Status> {
        let groups = GroupSet::all(self.router.count());
        let mut replies: FuturesUnordered<_> =
            groups.iter().map(|group| self.read_in(group, Method::Schedules, request, caller)).collect();
        // If no group has the schedule, prefer any error over "not found": the group that failed might have it.
        let mut errors = Vec::new();
        while let Some(reply) = replies.next().await {
            match reply {
                Ok(found) => return Ok(found),
                Err(status) => errors.push(status),
            }
        }
        Err(errors.into_iter().max_by_key(|status| status.code() != Code::NotFound).expect("a group has queues"))
    }

    /// Sends a read to all groups that hold queues, and merges their replies with `add`.
    async fn read_all<Reply: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        caller: &Caller,
        add: fn(&mut Reply, Reply),
    ) -> Result<Reply, Status> {
        let groups = GroupSet::all(self.router.count());
        let reads = Vec::from_iter(groups.iter().map(|group| self.read_in(group, method, request, caller)));
        let mut replies = try_join_all(reads).await?.into_iter();
        let mut sum = replies.next().expect("a group has queues");
        replies.for_each(|next| add(&mut sum, next));
        Ok(sum)
    }

    /// Sends a read to one group's leader.
    pub(crate) async fn read_in<Reply: Message + Default>(
        &self,
        group: GroupId,
        method: Method,
        request: &impl Message,
        caller: &Caller,
    ) -> Result<Reply, Status> {
        self.read_for(group, caller, (method, request), Timeouts::within(self.scaled(LEADER_TIMEOUT))).await
    }
}
