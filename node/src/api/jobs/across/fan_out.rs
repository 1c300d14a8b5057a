//! Serves the operations of a caller that names no group: this node sends them to their groups and merges the replies.
//!
//! The session of such a caller is open in every group under one id. Each group runs its part of a call once, so a call that is
//! sent again, to any node, completes what is missing. A group that was down when the session was opened says that it has expired,
//! and the caller opens another.

use std::time::Duration;

use futures_util::{StreamExt as _, future::BoxFuture, future::join_all, stream::FuturesUnordered};
use raftdeck_cross_group::{Cause, Host, OTHER_GROUP_MAX, PeerError, ask, claims};
use raftdeck_jobs::{Op, SessionId};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Prediction;
use raftdeck_shared::{
    client::{SESSION_HEADER, parts},
    groups::{GROUPS_HEADER, GroupSet, Scope},
    operations::OperationRequest as _,
    wire::{self, answer::Outcome, call::Request},
};
use raftdeck_state_machine::SessionOwner;
use raftdeck_types::ordered::Order as _;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::{
    forward::{Forwarder, LEADER_MAX},
    requests::{JoinSession, KeepEvent},
};
use crate::{
    access::Caller,
    api::{
        call::{
            Call,
            peer_error::{from_status, is_not_done, to_status},
        },
        jobs::stream,
    },
};

/// Time for each of the steps of an event, after which a group gets it later.
const EVENT_STEP_MAX: Duration = Duration::from_millis(600);

#[derive(Clone, Debug)]
pub(crate) struct FanOut {
    pub(crate) forwarder: Forwarder,
}

impl FanOut {
    /// Opens a session in all groups that answer.
    pub(crate) async fn open_shared_session(&self, caller: &Caller) -> Result<u64, Status> {
        let owner = caller.principal.user().map_or(SessionOwner::NONE, |user| SessionOwner::named(user));
        let session = SessionId::shared(owner, uuid::Uuid::new_v4().as_u64_pair().1);
        // Also in group 1: all nodes are its members, so it knows whether one runs an older release.
        let request = JoinSession(session);
        let joins = GroupId::all(self.forwarder.router.count())
            .map(|group| ask(&self.forwarder, group, Some(caller), &request, OTHER_GROUP_MAX));
        let joined = join_all(Vec::from_iter(joins)).await;
        if joined.iter().any(|joined| matches!(joined, Err(PeerError { cause: Cause::OlderPeer, .. }))) {
            return Err(self.forwarder.router.session_without_group());
        }
        if joined.iter().any(|joined| matches!(joined, Ok(false))) {
            return Err(Status::aborted("the id of the session is in use"));
        }
        joined
            .into_iter()
            .skip(1)
            .reduce(Result::or)
            .expect("a group has queues")
            .map(|_| session.0)
            .map_err(|error| without_count(to_status(error)))
    }

    /// Executes an operation in the groups that it concerns.
    pub(crate) fn execute<'a>(
        &'a self,
        mut request: Request,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Outcome, Status>> {
        Box::pin(async move {
            let session = *request.session();
            if session.is_some_and(|call| !SessionId(call.id).is_shared()) {
                return Err(self.forwarder.router.session_without_group());
            }
            let _quota = self.check(&mut request, caller)?;
            let turn = self.forwarder.router.turn(session);
            let scope = Scope::of(&request, self.forwarder.router.count());
            let only_group = match &scope {
                Ok(Scope::Any(groups)) => groups.in_turn(turn).next(),
                Ok(Scope::Each(groups) | Scope::Split(groups)) => groups.only(),
                Err(_) => None,
            };
            let outcome = match only_group {
                Some(group) => self.forwarder.send(group, request, caller).await,
                // This future is large. Without the box, every call would allocate and copy it.
                None => Box::pin(self.execute_in_several(scope, request, turn, caller)).await,
            };
            outcome.map_err(without_count)
        })
    }

    /// Refuses what is wrong with any part before a group has done its own, and confines a claim to the queues of its caller.
    fn check(&self, request: &mut Request, caller: &Caller) -> Result<Call, Status> {
        let (prepared, _) = stream::prepare(self.forwarder.router.first(), request.clone(), caller)?;
        if let (Request::Claim(asked), Op::Claim(confined)) = (request, prepared.proposal.op) {
            asked.queues = confined.queues.iter().map(ToString::to_string).collect();
        }
        Ok(prepared.call)
    }

    async fn execute_in_several(
        &self,
        scope: Result<Scope, String>,
        request: Request,
        turn: usize,
        caller: &Caller,
    ) -> Result<Outcome, Status> {
        let groups = scope.map(|(Scope::Any(groups) | Scope::Each(groups) | Scope::Split(groups))| groups);
        match (groups, request) {
            (Err(_), Request::SubmitBulk(bulk)) => self.submit_parts(bulk, turn, caller).await,
            (Err(why), _) => Err(Status::invalid_argument(why)),
            (Ok(groups), Request::Claim(claim)) => {
                claims::claim(&self.forwarder, caller, groups, claim, turn).await.map(Outcome::Claim).map_err(to_status)
            }
            (Ok(groups), request @ Request::Heartbeat(_)) => self.renew_in(groups, &request, caller).await,
            (Ok(groups), Request::Event(event)) => self.send_event_in(groups, event, caller).await,
            (Ok(groups), request @ Request::ChangeSchedule(_)) => {
                self.change_schedule_in(groups, request, caller).await
            }
            (Ok(groups), request) => self.send_to_each(groups, &request, caller).await,
        }
    }

    /// These operations change nothing when they are done again, so a caller whose session has expired in one group may repeat them.
    async fn send_to_each(&self, groups: GroupSet, request: &Request, caller: &Caller) -> Result<Outcome, Status> {
        let count = self.forwarder.router.count();
        let sends = groups.iter().map(|group| self.forwarder.send(group, parts::part(request, group, count), caller));
        let outcomes = Vec::from_iter(groups.iter().zip(join_all(Vec::from_iter(sends)).await));
        let mut errors = outcomes.iter().filter_map(|(_, outcome)| outcome.as_ref().err());
        if let Some(refusal) = errors.find(|status| status.metadata().contains_key(SESSION_HEADER)) {
            return Err(refusal.clone());
        }
        // A worker repeats its registration, and must not stop because one group is down.
        let is_down = |status: &Status| is_not_done(status) || is_unknown(status);
        let may_miss = matches!(request, Request::Register(_)) && outcomes.iter().any(|(_, outcome)| outcome.is_ok());
        let outcomes = outcomes.into_iter().filter(|(_, outcome)| !(may_miss && outcome.as_ref().is_err_and(is_down)));
        Ok(parts::sum(request, count, all_done(outcomes.collect(), false)?))
    }

    /// A worker must not give up the jobs of all groups because one is down. The leases of that one get no outcome.
    async fn renew_in(&self, groups: GroupSet, request: &Request, caller: &Caller) -> Result<Outcome, Status> {
        let count = self.forwarder.router.count();
        let parts = Vec::from_iter(groups.iter().map(|group| (group, parts::part(request, group, count))));
        let sends = parts.iter().map(|(group, part)| async {
            let sent =
                timeout(self.forwarder.limit(OTHER_GROUP_MAX), self.forwarder.send(*group, part.clone(), caller)).await;
            sent.unwrap_or_else(|_| Err(Status::unknown(format!("group {} does not answer", group.0))))
        });
        let outcomes = join_all(Vec::from_iter(sends)).await;
        let may_miss = outcomes.iter().any(Result::is_ok);
        let filled = parts.iter().zip(outcomes).map(|((_, part), outcome)| match (part, outcome) {
            (Request::Heartbeat(part), Err(status)) if may_miss && (is_not_done(&status) || is_unknown(&status)) => {
                let renewals = vec![wire::LeaseRenewal::default(); part.leases.len()];
                Ok(Outcome::Heartbeat(wire::HeartbeatLeasesReply { renewals, ..Default::default() }))
            }
            (_, outcome) => outcome,
        });
        Ok(parts::sum(request, count, filled.collect::<Result<_, _>>()?))
    }

    /// Only the group that has the schedule finds it. No other is waited for.
    async fn change_schedule_in(&self, groups: GroupSet, request: Request, caller: &Caller) -> Result<Outcome, Status> {
        let mut sends: FuturesUnordered<_> =
            groups.iter().map(|group| self.forwarder.send(group, request.clone(), caller)).collect();
        let mut errors = Vec::new();
        while let Some(outcome) = sends.next().await {
            match outcome {
                Ok(outcome) => return Ok(outcome),
                Err(status) => errors.push(status),
            }
        }
        let weight = |status: &Status| (is_unknown(status), status.code() != Code::NotFound, !is_not_done(status));
        Err(errors.into_iter().max_by_key(weight).expect("no scope is empty"))
    }

    /// A group that does not answer gets the event through the outbox of one that does.
    async fn send_event_in(
        &self,
        groups: GroupSet,
        event: wire::EventRequest,
        caller: &Caller,
    ) -> Result<Outcome, Status> {
        let request = &Request::Event(event.clone());
        let asks = groups
            .iter()
            .map(|group| self.forwarder.predict(group, caller, request, self.forwarder.limit(EVENT_STEP_MAX)));
        let predictions = Vec::from_iter(groups.iter().zip(join_all(Vec::from_iter(asks)).await));
        if let Some((group, _)) =
            predictions.iter().find(|(_, prediction)| matches!(prediction, Ok(Prediction::Refused)))
        {
            self.forwarder.send(*group, request.clone(), caller).await?;
        }
        let up: GroupSet =
            predictions.iter().filter(|(_, prediction)| prediction.is_ok()).map(|(group, _)| *group).collect();
        if up.iter().next().is_none() {
            return Err(predictions
                .into_iter()
                .find_map(|(_, prediction)| prediction.err())
                .map(to_status)
                .expect("no scope is empty"));
        }
        let sends = up.iter().map(|group| {
            timeout(self.forwarder.limit(EVENT_STEP_MAX), self.forwarder.send(group, request.clone(), caller))
        });
        let sent = up.iter().zip(join_all(Vec::from_iter(sends)).await);
        let (done, outcomes): (Vec<_>, Vec<_>) =
            sent.filter_map(|(group, sent)| Some((group, sent.ok()?.ok()?))).unzip();
        let missing = Vec::from_iter(groups.iter().filter(|group| !done.contains(group)).map(|group| group.0));
        let keeper =
            done.first().ok_or_else(|| Status::unknown("no group has confirmed the event; its outcome is unknown"))?;
        if !missing.is_empty() {
            let keep = KeepEvent { event: event.name.into(), groups: missing };
            let partly = |status: Status| {
                Status::unknown(format!("done in {}; {}", GroupSet::from_iter(done.clone()), status.message()))
            };
            ask(&self.forwarder, *keeper, None, &keep, LEADER_MAX).await.map_err(|error| partly(to_status(error)))?;
        }
        Ok(parts::sum(request, self.forwarder.router.count(), outcomes))
    }

    /// Submits a bulk with jobs of several groups. No group gets its part until all have said that they would take theirs.
    async fn submit_parts(
        &self,
        bulk: wire::SubmitBulkRequest,
        turn: usize,
        caller: &Caller,
    ) -> Result<Outcome, Status> {
        let group_of = |job| {
            Ok(GroupSet::of_new_job(job, self.forwarder.router.count())?
                .in_turn(turn)
                .next()
                .expect("a job has a group"))
        };
        let homes: Vec<GroupId> =
            bulk.jobs.iter().map(group_of).collect::<Result<_, String>>().map_err(Status::invalid_argument)?;
        let groups = GroupSet::from_iter(homes.iter().copied());
        let part = |group| {
            let jobs = bulk.jobs.iter().zip(&homes).filter(|(_, home)| **home == group).map(|(job, _)| job.clone());
            Request::SubmitBulk(wire::SubmitBulkRequest { jobs: jobs.collect(), session: bulk.session })
        };
        let asks = groups.iter().map(|group| async move {
            self.forwarder.predict(group, caller, &part(group), self.forwarder.limit(LEADER_MAX)).await
        });
        let predictions: Vec<Prediction> =
            join_all(Vec::from_iter(asks)).await.into_iter().collect::<Result<_, _>>().map_err(to_status)?;
        let is_begun = predictions.contains(&Prediction::Done);
        let mut outcomes = Vec::new();
        // The group that would refuse says why.
        for (group, _) in groups.iter().zip(predictions).filter(|(_, prediction)| *prediction == Prediction::Refused) {
            outcomes.push((group, self.forwarder.send(group, part(group), caller).await));
            if outcomes.iter().any(|(_, outcome)| outcome.is_err()) {
                return Err(all_done(outcomes, is_begun).expect_err("one has failed"));
            }
        }
        let rest: GroupSet = groups.iter().filter(|group| outcomes.iter().all(|(sent, _)| sent != group)).collect();
        let sends = rest.iter().map(|group| self.forwarder.send(group, part(group), caller));
        outcomes.extend(rest.iter().zip(join_all(Vec::from_iter(sends)).await));
        outcomes.order_by_key(|(group, _)| *group);
        let made = all_done(outcomes, is_begun)?
            .into_iter()
            .filter_map(wire::SubmitBulkRequest::reply)
            .flat_map(|reply| reply.jobs);
        let mut places = Vec::from_iter(0..homes.len());
        places.order_by_key(|place| homes[*place]);
        let mut jobs = Vec::from_iter(places.into_iter().zip(made));
        jobs.order_by_key(|(place, _)| *place);
        Ok(Outcome::SubmitBulk(wire::SubmitBulkReply { jobs: jobs.into_iter().map(|(_, job)| job).collect() }))
    }
}

/// Returns the replies of all groups. If one has failed while another may have done its part, the outcome is unknown.
fn all_done(outcomes: Vec<(GroupId, Result<Outcome, Status>)>, is_begun: bool) -> Result<Vec<Outcome>, Status> {
    let is_begun = is_begun || outcomes.iter().any(|(_, outcome)| outcome.is_ok());
    let errors = outcomes.iter().filter_map(|(group, outcome)| Some((group.0, outcome.as_ref().err()?)));
    match errors.max_by_key(|(_, status)| is_unknown(status)) {
        Some((group, status)) if is_begun => {
            Err(Status::unknown(format!("done in some groups only; in group {group}: {}", status.message())))
        }
        Some((_, status)) => Err(status.clone()),
        None => Ok(outcomes.into_iter().flat_map(|(_, outcome)| outcome).collect()),
    }
}

/// A client of release 0.2.0 takes the cluster for one group once it has a session. It must not learn otherwise halfway.
fn without_count(mut status: Status) -> Status {
    status.metadata_mut().remove(GROUPS_HEADER);
    status
}

fn is_unknown(status: &Status) -> bool {
    from_status(status.clone()).is_unknown()
}
