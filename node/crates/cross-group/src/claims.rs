//! Serves a claim that spans several groups. A long poll waits on all of them, but claims from only one at a time.
//!
//! We first ask each group for a *prediction*: what the claim would do there, without running it. A group is *silent*
//! if it did not answer our last request.

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{
    client::CLAIM_WAIT_MAX,
    groups::GroupSet,
    operations::OperationRequest as _,
    wire::{AwaitJobsRequest, ClaimReply, ClaimRequest, call::Request},
};

use crate::{Cause, Host, OTHER_GROUP_TIMEOUT, PeerError, call_leader, lookups::ReadParents, timeout};

/// The timeout for a silent group. It is short, so that a group that is down does not slow down claims in the others.
const SILENT_GROUP_TIMEOUT: Duration = Duration::from_millis(50);

/// How long a claim with a session waits for a group that has just stopped answering.
const ELECTION_WAIT_MAX: Duration = Duration::from_secs(2);

/// Delay before polling a group again after it returned no job or an error.
const POLL_DELAY: Duration = Duration::from_millis(200);

/// A validated claim in progress.
struct ActiveClaim<'a, H: Host> {
    host: &'a H,
    caller: &'a H::Caller,
    /// The claim with its wait time set to 0.
    claim: ClaimRequest,
    /// When the long poll ends.
    deadline: Duration,
}

/// Claims jobs from the first of `groups` that has any. `turn` is a round-robin position that selects the group to try
/// first.
pub async fn claim<H: Host>(
    host: &H,
    caller: &H::Caller,
    groups: GroupSet,
    claim: ClaimRequest,
    turn: usize,
) -> Result<ClaimReply, PeerError> {
    let claiming = ActiveClaim::new(host, caller, claim);
    // Ask every group what the claim would get, and go on with the groups that answer.
    let mut predictions = Vec::new();
    let mut failure = None;
    for (group, prediction) in claiming.predictions(groups, turn).await? {
        match prediction {
            Ok(prediction) => predictions.push((group, prediction)),
            Err(error) if error.is_refused() => return Err(error),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    // The result if we get no job: an empty reply, or an error if no group answered.
    let mut result_without_jobs = match failure {
        Some(error) if predictions.is_empty() => Err(error),
        _ => Ok(ClaimReply::default()),
    };
    // Claim from the groups that have something for us.
    predictions.retain(|(_, prediction)| *prediction != Prediction::Idle);
    predictions.sort_by_key(|(_, prediction)| *prediction);
    for (group, prediction) in predictions {
        // This is a retry, and this group already ran it. Return the same jobs, and claim nothing else.
        if prediction == Prediction::Done {
            return claiming.claim_in(group).await;
        }
        let reply = claiming.claim_now(group).await?;
        if !reply.jobs.is_empty() {
            return Ok(reply);
        }
    }
    // No group had a job. Wait on all of them, and claim from whichever gets one first.
    let mut waiting: FuturesUnordered<_> = groups.in_turn(turn).map(|group| claiming.wait_in(group, 0)).collect();
    while !claiming.time_left().is_zero()
        && let Some(Some(group)) = timeout(host, claiming.time_left(), waiting.next()).await
    {
        let group = group?;
        let reply = claiming.claim_now(group).await?;
        if !reply.jobs.is_empty() {
            return Ok(reply);
        }
        waiting.push(claiming.wait_in(group, reply.index));
        result_without_jobs = Ok(ClaimReply::default());
    }
    result_without_jobs
}

/// Waits until a claim would get a job in any of its groups. Returns false if its wait time runs out.
pub async fn await_in_any<H: Host>(host: &H, caller: &H::Caller, claim: ClaimRequest) -> Result<bool, PeerError> {
    let groups = GroupSet::of_queues(&claim.queues, host.group_count());
    let wait_ms = claim.wait_ms.max(POLL_DELAY.as_millis() as u64);
    let claiming = ActiveClaim::new(host, caller, ClaimRequest { wait_ms, ..claim });
    let mut waiting: FuturesUnordered<_> = groups.iter().map(|group| claiming.wait_in(group, 0)).collect();
    Ok(timeout(host, claiming.time_left(), waiting.next()).await.flatten().transpose()?.is_some())
}

impl<'a, H: Host> ActiveClaim<'a, H> {
    fn new(host: &'a H, caller: &'a H::Caller, claim: ClaimRequest) -> Self {
        let deadline = host.now() + Duration::from_millis(claim.wait_ms).min(CLAIM_WAIT_MAX);
        ActiveClaim { host, caller, claim: ClaimRequest { wait_ms: 0, ..claim }, deadline }
    }

    fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.host.now())
    }

    /// Asks every group what the claim would get. A retried claim must go back to the group where it leased jobs, so
    /// with a session we wait for any group that may just be electing a leader.
    async fn predictions(
        &self,
        groups: GroupSet,
        turn: usize,
    ) -> Result<Vec<(GroupId, Result<Prediction, PeerError>)>, PeerError> {
        let host = self.host;
        let call = &Request::Claim(self.claim.clone());
        let predict = |group| async move {
            self.probe(group);
            let is_silent = host.volatile_state().silent_since(group).is_some();
            let time_limit = if is_silent { SILENT_GROUP_TIMEOUT } else { host.scaled(OTHER_GROUP_TIMEOUT) };
            (group, host.predict(group, self.caller, call, time_limit).await)
        };
        let is_electing = |group| {
            host.volatile_state()
                .silent_since(group)
                .is_some_and(|since| host.now() < since + host.scaled(ELECTION_WAIT_MAX))
        };
        loop {
            let answers = join_all(Vec::from_iter(groups.in_turn(turn).map(predict))).await;
            // We need not wait if the claim has no session, or if we have found the group that already ran it.
            if self.claim.session.is_none() || answers.iter().any(|(_, own)| matches!(own, Ok(Prediction::Done))) {
                return Ok(answers);
            }
            match answers.iter().find(|(group, own)| own.is_err() && is_electing(*group)) {
                None => return Ok(answers),
                Some((_, Err(error))) if self.time_left().is_zero() => return Err(error.clone()),
                Some(_) => host.sleep(SILENT_GROUP_TIMEOUT).await,
            }
        }
    }

    /// Occasionally probes a silent group in the background with the normal timeout, in case it is merely slow.
    fn probe(&self, group: GroupId) {
        if self.host.volatile_state().start_probe_if_due(group, self.host.scaled(OTHER_GROUP_TIMEOUT), self.host.now())
        {
            let host = self.host.clone();
            // Any read will do, and every release supports this one.
            self.host.spawn(async move {
                drop(call_leader(&host, group, None, &ReadParents(Vec::new()), OTHER_GROUP_TIMEOUT).await);
            });
        }
    }

    async fn claim_in(&self, group: GroupId) -> Result<ClaimReply, PeerError> {
        let outcome = self.host.send(group, self.caller, Request::Claim(self.claim.clone())).await?;
        Ok(ClaimRequest::reply(outcome).unwrap_or_default())
    }

    /// Claims from one group without waiting. A group with no leader or no disk space is treated as having no jobs.
    async fn claim_now(&self, group: GroupId) -> Result<ClaimReply, PeerError> {
        match self.claim_in(group).await {
            Err(PeerError { cause: Cause::NotDone(_) | Cause::LimitReached, .. }) => {
                self.host.sleep(SILENT_GROUP_TIMEOUT).await;
                Ok(ClaimReply::default())
            }
            reply => reply,
        }
    }

    /// Waits until the claim would get a job in `group`, then returns the group. Only fails if the caller is refused.
    async fn wait_in(&self, group: GroupId, after_index: u64) -> Result<GroupId, PeerError> {
        loop {
            let claim = Some(ClaimRequest { wait_ms: self.time_left().as_millis() as u64, ..self.claim.clone() });
            match self.host.await_jobs(group, self.caller, AwaitJobsRequest { claim, after_index }).await {
                Ok(true) => break,
                Err(error) if error.is_refused() => return Err(error),
                Ok(false) | Err(_) => self.host.sleep(POLL_DELAY).await,
            }
        }
        self.host.volatile_state().set_silent(group, false, self.host.now());
        Ok(group)
    }
}
