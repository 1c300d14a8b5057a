//! Serves operations for callers that do not name a group, by sending them to the right groups and merging the replies.
//!
//! A call's *part* for a group is the call narrowed to that group's jobs or queues. A *prediction* is a group's answer
//! to what a call would do, without running it.
//!
//! The caller has a session with the same ID in every group. Each group executes its part of a call only once, so
//! retrying the call on any node completes just the missing parts. A group that was down when the session was opened
//! reports it as expired, and the caller opens a new one.

use std::time::Duration;

use futures_util::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use raftdeck_jobs::SessionId;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{
    client::parts,
    groups::{GroupSet, Scope},
    operations::OperationRequest as _,
    wire::{self, answer::Outcome, call::Request},
};

use crate::{
    Cause, Host, LEADER_TIMEOUT, NotDone, OTHER_GROUP_TIMEOUT, PeerError, PeerFuture, Refusal, call_leader, claims,
    requests::{JoinSession, KeepEvent},
    timeout,
};

/// The timeout for each step of sending an event. A group that misses it gets the event later, through an outbox.
const EVENT_STEP_TIMEOUT: Duration = Duration::from_millis(600);

/// Opens a session in every group that holds queues and responds.
pub async fn open_session<H: Host>(host: &H, caller: &H::Caller, session: SessionId) -> Result<(), PeerError> {
    let request = JoinSession(session);
    let groups = GroupSet::all(host.group_count());
    let joins = groups.iter().map(|group| call_leader(host, group, Some(caller), &request, OTHER_GROUP_TIMEOUT));
    let joined = join_all(Vec::from_iter(joins)).await;
    if joined.iter().any(|joined| matches!(joined, Ok(false))) {
        return Err(PeerError::new(Cause::NotDone(NotDone::Superseded), "the id of the session is in use"));
    }
    // Succeed if any group has joined.
    joined.into_iter().reduce(Result::or).expect("a group has queues").map(drop)
}

/// Executes a validated operation in the groups that it affects. `turn` is a round-robin position that selects a
/// partition. It must be the same for every attempt of a session call. `filled` is the request with the options of its
/// tasks, which decide the groups. Each group gets the jobs as they were sent.
pub async fn execute<H: Host>(
    host: &H,
    caller: &H::Caller,
    request: Request,
    filled: &Request,
    turn: usize,
) -> Result<Outcome, PeerError> {
    let scope = Scope::of(filled, host.group_count());
    let only_group = match &scope {
        Ok(Scope::Any(groups)) => groups.in_turn(turn).next(),
        Ok(Scope::Each(groups) | Scope::Split(groups)) => groups.only(),
        Err(_) => None,
    };
    match only_group {
        Some(group) => host.send(group, caller, request).await,
        // Box this large future, or every call would have to allocate and copy it.
        None => Box::pin(FanOut { host, caller }.execute_in_several(scope, request, filled, turn)).await,
    }
}

struct FanOut<'a, H: Host> {
    host: &'a H,
    caller: &'a H::Caller,
}

impl<H: Host> FanOut<'_, H> {
    fn send(&self, group: GroupId, request: Request) -> impl PeerFuture<Outcome> {
        self.host.send(group, self.caller, request)
    }

    async fn execute_in_several(
        &self,
        scope: Result<Scope, String>,
        request: Request,
        filled: &Request,
        turn: usize,
    ) -> Result<Outcome, PeerError> {
        let groups = scope.map(|(Scope::Any(groups) | Scope::Each(groups) | Scope::Split(groups))| groups);
        match (groups, request) {
            (Err(_), Request::SubmitBulk(bulk)) if let Request::SubmitBulk(filled) = filled => {
                self.submit_parts(bulk, &filled.jobs, turn).await
            }
            (Err(why), _) => Err(PeerError::invalid(why)),
            (Ok(groups), Request::Claim(claim)) => {
                claims::claim(self.host, self.caller, groups, claim, turn).await.map(Outcome::Claim)
            }
            (Ok(groups), request @ Request::Heartbeat(_)) => self.renew_in(groups, &request).await,
            (Ok(groups), Request::Event(event)) => self.send_event_in(groups, event).await,
            (Ok(groups), request @ Request::ChangeSchedule(_)) => self.change_schedule_in(groups, request).await,
            (Ok(groups), request) => self.send_to_each(groups, &request).await,
        }
    }

    /// Sends each group its part. These operations are idempotent, so a caller can repeat one if its session has
    /// expired in some group.
    async fn send_to_each(&self, groups: GroupSet, request: &Request) -> Result<Outcome, PeerError> {
        let count = self.host.group_count();
        let sends = groups.iter().map(|group| self.send(group, parts::part(request, group, count)));
        let outcomes = Vec::from_iter(groups.iter().zip(join_all(Vec::from_iter(sends)).await));
        let mut errors = outcomes.iter().filter_map(|(_, outcome)| outcome.as_ref().err());
        if let Some(refusal) = errors.find(|error| error.cause == Cause::Refused(Refusal::Session)) {
            return Err(refusal.clone());
        }
        // Workers re-register periodically, and must not stop just because one group is down.
        let is_down = |error: &PeerError| error.is_not_done() || error.is_unknown();
        let tolerates_down_groups =
            matches!(request, Request::Register(_)) && outcomes.iter().any(|(_, outcome)| outcome.is_ok());
        let outcomes = outcomes
            .into_iter()
            .filter(|(_, outcome)| !(tolerates_down_groups && outcome.as_ref().is_err_and(is_down)));
        Ok(parts::sum(request, count, replies_or_error(outcomes.collect(), false)?))
    }

    /// Renews leases in each group. Leases in a group that is down get an empty outcome instead of failing the call, so
    /// that the worker keeps its other jobs.
    async fn renew_in(&self, groups: GroupSet, request: &Request) -> Result<Outcome, PeerError> {
        let count = self.host.group_count();
        let parts = Vec::from_iter(groups.iter().map(|group| (group, parts::part(request, group, count))));
        let sends = parts.iter().map(|(group, part)| async {
            let sent = timeout(self.host, self.host.scaled(OTHER_GROUP_TIMEOUT), self.send(*group, part.clone())).await;
            sent.unwrap_or_else(|| Err(PeerError::unknown(format!("group {} does not answer", group.0))))
        });
        let outcomes = join_all(Vec::from_iter(sends)).await;
        let tolerates_down_groups = outcomes.iter().any(Result::is_ok);
        let filled = parts.iter().zip(outcomes).map(|((_, part), outcome)| match (part, outcome) {
            (Request::Heartbeat(part), Err(error))
                if tolerates_down_groups && (error.is_not_done() || error.is_unknown()) =>
            {
                let renewals = vec![wire::LeaseRenewal::default(); part.leases.len()];
                Ok(Outcome::Heartbeat(wire::HeartbeatLeasesReply { renewals, ..Default::default() }))
            }
            (_, outcome) => outcome,
        });
        Ok(parts::sum(request, count, filled.collect::<Result<_, _>>()?))
    }

    /// Sends a schedule change to all groups. Only one can have the schedule, so we return on the first success.
    async fn change_schedule_in(&self, groups: GroupSet, request: Request) -> Result<Outcome, PeerError> {
        let mut sends: FuturesUnordered<_> = groups.iter().map(|group| self.send(group, request.clone())).collect();
        let mut errors = Vec::new();
        while let Some(outcome) = sends.next().await {
            match outcome {
                Ok(outcome) => return Ok(outcome),
                Err(error) => errors.push(error),
            }
        }
        // All groups failed, so report the most telling error. An unknown outcome ranks first, since the change may
        // have happened. "Not found" ranks last, since all groups but one are expected to say that.
        let rank = |error: &PeerError| {
            (error.is_unknown(), error.cause != Cause::Refused(Refusal::NotFound), !error.is_not_done())
        };
        Err(errors.into_iter().max_by_key(rank).expect("no scope is empty"))
    }

    /// Sends an event to all groups. A group that does not answer gets it later, through the outbox of one that did.
    async fn send_event_in(&self, groups: GroupSet, event: wire::EventRequest) -> Result<Outcome, PeerError> {
        // Check with every group first. If one would refuse the event, send it there to get the error.
        let request = &Request::Event(event.clone());
        let requests = groups
            .iter()
            .map(|group| self.host.predict(group, self.caller, request, self.host.scaled(EVENT_STEP_TIMEOUT)));
        let predictions = Vec::from_iter(groups.iter().zip(join_all(Vec::from_iter(requests)).await));
        if let Some((group, _)) =
            predictions.iter().find(|(_, prediction)| matches!(prediction, Ok(Prediction::Refused)))
        {
            self.send(*group, request.clone()).await?;
        }
        let up: GroupSet =
            predictions.iter().filter(|(_, prediction)| prediction.is_ok()).map(|(group, _)| *group).collect();
        if up.iter().next().is_none() {
            return Err(predictions
                .into_iter()
                .find_map(|(_, prediction)| prediction.err())
                .expect("no scope is empty"));
        }
        // Send the event to the groups that are up, then have one of them keep it for the rest.
        let sends = up
            .iter()
            .map(|group| timeout(self.host, self.host.scaled(EVENT_STEP_TIMEOUT), self.send(group, request.clone())));
        let sent = up.iter().zip(join_all(Vec::from_iter(sends)).await);
        let (done, outcomes): (Vec<_>, Vec<_>) = sent.filter_map(|(group, sent)| Some((group, sent?.ok()?))).unzip();
        let missing = Vec::from_iter(groups.iter().filter(|group| !done.contains(group)).map(|group| group.0));
        let outbox_group = done
            .first()
            .ok_or_else(|| PeerError::unknown("no group has confirmed the event; its outcome is unknown"))?;
        if !missing.is_empty() {
            let keep = KeepEvent { event: event.name.into(), groups: missing };
            let partial_failure = |error: PeerError| {
                PeerError::unknown(format!("done in {}; {}", GroupSet::from_iter(done.clone()), error.message))
            };
            call_leader(self.host, *outbox_group, None, &keep, LEADER_TIMEOUT).await.map_err(partial_failure)?;
        }
        Ok(parts::sum(request, self.host.group_count(), outcomes))
    }

    /// Submits a batch whose jobs belong to several groups. No group gets its part until all have agreed to theirs.
    async fn submit_parts(
        &self,
        bulk: wire::SubmitBulkRequest,
        filled: &[wire::NewJob],
        turn: usize,
    ) -> Result<Outcome, PeerError> {
        let group_of = |job| {
            Ok(GroupSet::of_new_job(job, self.host.group_count())?.in_turn(turn).next().expect("a job has a group"))
        };
        // Work out which group each job goes to.
        let job_groups: Vec<GroupId> =
            filled.iter().map(group_of).collect::<Result<_, String>>().map_err(PeerError::invalid)?;
        let groups = GroupSet::from_iter(job_groups.iter().copied());
        let part = |group| {
            let jobs = bulk
                .jobs
                .iter()
                .zip(&job_groups)
                .filter(|(_, job_group)| **job_group == group)
                .map(|(job, _)| job.clone());
            Request::SubmitBulk(wire::SubmitBulkRequest { jobs: jobs.collect(), session: bulk.session })
        };
        let requests = groups.iter().map(|group| async move {
            self.host.predict(group, self.caller, &part(group), self.host.scaled(LEADER_TIMEOUT)).await
        });
        let predictions: Vec<Prediction> =
            join_all(Vec::from_iter(requests)).await.into_iter().collect::<Result<_, _>>()?;
        // A group that has already run its part tells us that an earlier attempt got that far.
        let is_partly_done = predictions.contains(&Prediction::Done);
        let mut outcomes = Vec::new();
        // If a group would refuse its part, send that part first to get the actual error.
        for (group, _) in groups.iter().zip(predictions).filter(|(_, prediction)| *prediction == Prediction::Refused) {
            outcomes.push((group, self.send(group, part(group)).await));
            if outcomes.iter().any(|(_, outcome)| outcome.is_err()) {
                return Err(replies_or_error(outcomes, is_partly_done).expect_err("one has failed"));
            }
        }
        let rest: GroupSet = groups.iter().filter(|group| outcomes.iter().all(|(sent, _)| sent != group)).collect();
        let sends = rest.iter().map(|group| self.send(group, part(group)));
        outcomes.extend(rest.iter().zip(join_all(Vec::from_iter(sends)).await));
        outcomes.sort_by_key(|(group, _)| *group);
        let submitted = replies_or_error(outcomes, is_partly_done)?
            .into_iter()
            .filter_map(wire::SubmitBulkRequest::reply)
            .flat_map(|reply| reply.jobs);
        // The replies are ordered by group. Restore the order of the request.
        let mut positions = Vec::from_iter(0..job_groups.len());
        positions.sort_by_key(|place| job_groups[*place]);
        let mut jobs = Vec::from_iter(positions.into_iter().zip(submitted));
        jobs.sort_by_key(|(place, _)| *place);
        Ok(Outcome::SubmitBulk(wire::SubmitBulkReply { jobs: jobs.into_iter().map(|(_, job)| job).collect() }))
    }
}

/// Returns all groups' replies, or an error. If one group failed and another succeeded, the outcome is unknown.
/// `is_partly_done` says that some group already succeeded in an earlier attempt.
fn replies_or_error(
    outcomes: Vec<(GroupId, Result<Outcome, PeerError>)>,
    is_partly_done: bool,
) -> Result<Vec<Outcome>, PeerError> {
    let is_partly_done = is_partly_done || outcomes.iter().any(|(_, outcome)| outcome.is_ok());
    let errors = outcomes.iter().filter_map(|(group, outcome)| Some((group.0, outcome.as_ref().err()?)));
    match errors.max_by_key(|(_, error)| error.is_unknown()) {
        Some((group, error)) if is_partly_done => {
            Err(PeerError::unknown(format!("done in some groups only; in group {group}: {}", error.message)))
        }
        Some((_, error)) => Err(error.clone()),
        None => Ok(outcomes.into_iter().flat_map(|(_, outcome)| outcome).collect()),
    }
}
