//! Serves a claim over several groups for a caller that names none. It waits in all of them, and claims in one at a time.

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use raftdeck_raft::GroupId;
use raftdeck_shared::{
    client::{CLAIM_WAIT_MAX, ClientError},
    groups::GroupSet,
    operations::OperationRequest as _,
    wire::{self, ClaimReply, ClaimRequest, call::Request, forward_request::Method},
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use super::{
    fan_out::FanOut,
    forward::is_not_done,
    inquiry::{Inquiry, Prospect},
};
use crate::{access::Caller, api::jobs::lookups::OTHER_GROUP_MAX};

/// Time for a group that did not answer the last time. A group that is down must not slow the workers of the others.
const SILENT_MAX: Duration = Duration::from_millis(50);

/// A claim of a session waits so long for a group that has become silent.
const ELECTION_MAX: Duration = Duration::from_secs(2);

/// Pause after a group has refused to wait.
const PAUSE: Duration = Duration::from_millis(200);

impl FanOut {
    pub(super) async fn claim_in(
        &self,
        groups: GroupSet,
        claim: ClaimRequest,
        turn: usize,
        caller: &Caller,
    ) -> Result<ClaimReply, Status> {
        let end = Instant::now() + Duration::from_millis(claim.wait_ms).min(CLAIM_WAIT_MAX);
        let claim = &ClaimRequest { wait_ms: 0, ..claim };
        let asked = self.prospects(groups, claim, (turn, end), caller).await?;
        let mut prospects =
            Vec::from_iter(asked.iter().filter_map(|(group, prospect)| Some((*group, *prospect.as_ref().ok()?))));
        prospects.sort_by_key(|(_, prospect)| *prospect);
        let mut nothing = match asked.into_iter().find_map(|(_, prospect)| prospect.err()) {
            Some(status) if prospects.is_empty() => Err(status),
            _ => Ok(ClaimReply::default()),
        };
        for (group, prospect) in prospects.into_iter().filter(|(_, prospect)| *prospect != Prospect::Idle) {
            let reply = self.claim_now(group, claim, caller).await?;
            if !reply.jobs.is_empty() || prospect == Prospect::Done {
                return Ok(reply);
            }
        }
        let wait = |group, after_index| self.wait_in(group, claim, after_index, end, caller);
        let mut waiting: FuturesUnordered<_> = groups.in_turn(turn).map(|group| wait(group, 0)).collect();
        while Instant::now() < end
            && let Ok(Some(group)) = timeout_at(end, waiting.next()).await
        {
            let reply = self.claim_now(group, claim, caller).await?;
            if !reply.jobs.is_empty() {
                return Ok(reply);
            }
            waiting.push(wait(group, reply.index));
            nothing = Ok(ClaimReply::default());
        }
        nothing
    }

    /// Asks all groups what a claim would get. One that is sent again must go where it has leased jobs, so it waits for a group
    /// that may only be electing a leader.
    async fn prospects(
        &self,
        groups: GroupSet,
        claim: &ClaimRequest,
        (turn, end): (usize, Instant),
        caller: &Caller,
    ) -> Result<Vec<(GroupId, Result<Prospect, Status>)>, Status> {
        loop {
            let asks = groups.in_turn(turn).map(|group| {
                self.probe(group);
                let within = if self.forwarder.peers.silent_for(group).is_some() {
                    SILENT_MAX
                } else {
                    self.forwarder.limit(OTHER_GROUP_MAX)
                };
                self.forwarder.prospect(group, Request::Claim(claim.clone()), caller, within)
            });
            let asked = Vec::from_iter(groups.in_turn(turn).zip(join_all(Vec::from_iter(asks)).await));
            let may_be_repeat =
                claim.session.is_some() && !asked.iter().any(|(_, own)| matches!(own, Ok(Prospect::Done)));
            let is_electing = |group: GroupId| {
                self.forwarder.peers.silent_for(group).is_some_and(|time| time < self.forwarder.limit(ELECTION_MAX))
            };
            match asked
                .iter()
                .find_map(|(group, own)| own.as_ref().err().filter(|_| may_be_repeat && is_electing(*group)))
            {
                None => return Ok(asked),
                Some(status) if Instant::now() >= end => return Err(status.clone()),
                Some(_) => sleep(SILENT_MAX).await,
            }
        }
    }

    /// Gives a silent group the usual time now and then, beside the claims: it may only be slow.
    fn probe(&self, group: GroupId) {
        if self.forwarder.peers.takes_probe(group, self.forwarder.limit(OTHER_GROUP_MAX)) {
            let forwarder = self.forwarder.clone();
            let inquiry = Inquiry::Parents(Vec::new());
            tokio::spawn(async move {
                forwarder.inquire::<Vec<()>>(group, None, &inquiry, forwarder.limit(OTHER_GROUP_MAX)).await
            });
        }
    }

    /// A group that has lost its leader, or has no room on its disks, has no jobs for now.
    async fn claim_now(&self, group: GroupId, claim: &ClaimRequest, caller: &Caller) -> Result<ClaimReply, Status> {
        match self.forwarder.send(group, Request::Claim(claim.clone()), caller).await {
            Ok(outcome) => Ok(ClaimRequest::reply(outcome).unwrap_or_default()),
            Err(status) if is_not_done(&status) || status.code() == tonic::Code::ResourceExhausted => {
                sleep(SILENT_MAX).await;
                Ok(ClaimReply::default())
            }
            Err(status) => Err(status),
        }
    }

    /// Returns the group when the claim would get a job there. Does not return otherwise.
    async fn wait_in(
        &self,
        group: GroupId,
        claim: &ClaimRequest,
        after_index: u64,
        end: Instant,
        caller: &Caller,
    ) -> GroupId {
        loop {
            let left = end.saturating_duration_since(Instant::now());
            let claim = Some(ClaimRequest { wait_ms: left.as_millis() as u64, ..claim.clone() });
            let request = wire::AwaitJobsRequest { claim, after_index };
            let available = match self.forwarder.router.group(group).ok().filter(|own| own.leads()) {
                Some(own) => own.until_claimable(request, caller).await.is_ok_and(|available| available),
                None => {
                    let reply =
                        self.forwarder.read(group, Some(caller), Method::AwaitJobs, &request, PAUSE, left).await;
                    // A leader of an older release cannot be asked, so the caller must try.
                    let is_older = matches!(reply, Err(ClientError::Refused { code: tonic::Code::Unimplemented, .. }));
                    if is_older {
                        sleep(SILENT_MAX).await;
                    }
                    is_older || reply.is_ok_and(|reply: wire::AwaitJobsReply| reply.available)
                }
            };
            if available {
                self.forwarder.peers.set_silent(group, false);
                return group;
            }
            sleep(PAUSE).await;
        }
    }

    /// Waits until a claim would get a job in any of its groups.
    pub(crate) async fn await_in_any(&self, claim: ClaimRequest, caller: &Caller) -> Result<bool, Status> {
        let end = Instant::now() + Duration::from_millis(claim.wait_ms).clamp(PAUSE, CLAIM_WAIT_MAX);
        crate::api::jobs::operations::prepare(self.forwarder.router.first(), claim.clone(), caller)?;
        let groups = GroupSet::of_queues(&claim.queues, self.forwarder.router.count());
        let mut waiting: FuturesUnordered<_> =
            groups.iter().map(|group| self.wait_in(group, &claim, 0, end, caller)).collect();
        Ok(timeout_at(end, waiting.next()).await.is_ok())
    }
}
