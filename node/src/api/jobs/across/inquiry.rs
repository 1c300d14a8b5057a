//! What a node asks the leader of another group, and how that one answers. Each inquiry may be repeated.

use std::time::Duration;

use prost::Message as _;
use raftdeck_access::audit::{Note, Outcome};
use raftdeck_host::clock::wall_ms;
use raftdeck_jobs::{
    BulkStep, JobId, Name, Op, Parcel, Relay, Reply, Selection, SessionCall, SessionId, Trim, limits::SESSION_TTL_MS,
};
use raftdeck_machine::{At, decode, encode};
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Machine;
use raftdeck_shared::wire::{self, call, forward_request::Method};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::{Instant, timeout};
use tonic::Status;

use super::{
    dependencies, depths,
    forward::{self, Forwarder, is_not_done, not_done, unanswered},
    outbox, trim,
};
use crate::{
    access::Caller,
    api::jobs::{
        bulk::steps::{self, Select},
        leader::Leader,
        stream,
    },
};

/// The prospect of a larger call gets its own RPC, so that it does not delay the calls on a stream.
const SMALL_CALL_BYTES: usize = 64 << 10;

/// New inquiries are added at the end: the place of one is its number between nodes.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Inquiry {
    /// Answered with their `Parents`.
    Parents(Vec<JobId>),
    /// The oldest holder of a lock, if the token holds it.
    Lock {
        lock: Name,
        token: i64,
    },
    /// Whether the group has a schedule of this name.
    Schedule(Name),
    /// A job with what it waits for.
    Tree {
        job: JobId,
        depth: u32,
    },
    /// The jobs that wait for a job of another group.
    Children(JobId),
    /// The [`Prospect`] of an encoded `wire::Call`.
    Prospect(Vec<u8>),
    /// The finished jobs that the group keeps.
    Kept {
        surplus: u64,
    },
    Trim(Trim),
    /// Answered with false if another session has the id.
    JoinSession(SessionId),
    KeepEvent {
        event: Name,
        groups: Vec<u64>,
    },
    Receive(Parcel),
    /// Adds the start or the end of a bulk action to the audit log.
    Audit(Note, Outcome),
    /// This and the next three are the steps of a bulk action.
    BulkStart,
    Select(Select),
    BulkStep(BulkStep),
    RetrySelected {
        selection: Selection,
        force: bool,
    },
    Depths(raftdeck_http::WantedQueues),
}

/// What would become of a call in a group. A call for several groups goes to them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Prospect {
    /// Its session has run it there.
    Done,
    Refused,
    Ready,
    /// It is a claim, and would get no job.
    Idle,
}

impl Forwarder {
    /// Asks the leader of a group. A failure counts as "not done".
    pub(crate) async fn inquire<T: DeserializeOwned>(
        &self,
        group: GroupId,
        caller: Option<&Caller>,
        inquiry: &Inquiry,
        within: Duration,
    ) -> Result<T, Status> {
        // Every claim over several groups asks each for its prospect. Other inquiries are rare, and may have large answers.
        let is_small = matches!(inquiry, Inquiry::Prospect(call) if call.len() <= SMALL_CALL_BYTES);
        let inquiry = encode(inquiry, 64);
        let leader = self.leader_here(group)?;
        let started = Instant::now();
        let mut answer = None;
        if leader.group.leads() {
            let here = timeout(within, leader.answer_inquiry(&inquiry, caller.unwrap_or(&Caller::nobody()))).await;
            answer = here.ok().filter(|answer| !answer.as_ref().is_err_and(is_not_done));
        }
        let left = within.saturating_sub(started.elapsed());
        let answer: Result<Vec<u8>, Status> = match answer {
            Some(answer) => answer,
            None if is_small => {
                self.read(group, caller, Method::Inquiry, &inquiry, left, Duration::ZERO).await.map_err(not_done)
            }
            None => {
                let client = self.client_of(group, caller, false);
                Box::pin(client.forward(Method::Inquiry, &inquiry, left, Duration::ZERO)).await.map_err(not_done)
            }
        };
        self.peers.set_silent(group, answer.as_ref().is_err_and(is_not_done));
        let answer = answer.map_err(|status| match is_not_done(&status) {
            true => unanswered(group, &status),
            false => status,
        });
        decode(&answer?).map_err(|error| Status::internal(error.to_string()))
    }

    pub(super) async fn prospect(
        &self,
        group: GroupId,
        request: call::Request,
        caller: &Caller,
        within: Duration,
    ) -> Result<Prospect, Status> {
        let call = wire::Call { number: 0, group: group.0, request: Some(request) };
        self.inquire(group, Some(caller), &Inquiry::Prospect(call.encode_to_vec()), within).await
    }
}

impl Leader {
    /// Boxed, because an answer may need further inquiries.
    pub(super) fn answer_inquiry<'a>(
        &'a self,
        inquiry: &'a [u8],
        caller: &'a Caller,
    ) -> futures_util::future::BoxFuture<'a, Result<Vec<u8>, Status>> {
        Box::pin(async move {
            let inquiry = decode(inquiry).map_err(|error| Status::invalid_argument(error.to_string()))?;
            self.group.must_lead()?;
            let principal = caller.principal.clone();
            Ok(match inquiry {
                Inquiry::Parents(ids) => {
                    crate::api::call::until_readable(&self.group.context, 0).await?;
                    encode(&self.parents(&ids).await?, 64)
                }
                Inquiry::Lock { lock, token } => {
                    self.read_confirmed(move |machine| machine.service().keys.oldest_holder(&lock, token)).await?
                }
                Inquiry::Schedule(name) => encode(&self.use_of_name(name).await?, 8),
                Inquiry::Tree { job, depth } => {
                    self.read_confirmed(move |machine| {
                        dependencies::tree(&machine.service().jobs, &principal, job, depth)
                    })
                    .await?
                }
                Inquiry::Children(parent) => {
                    self.read_confirmed(move |machine| {
                        dependencies::shown(machine.service().jobs.children(parent), &principal)
                    })
                    .await?
                }
                Inquiry::Depths(wanted) => {
                    self.read_confirmed(move |machine| depths::of_group(&machine.service().jobs, &wanted, &principal))
                        .await?
                }
                Inquiry::Prospect(call) => encode(&self.own_prospect(forward::decode(&call[..])?, caller).await?, 8),
                // The leader of group 1 may count for the cluster. It neither counts nor trims a group that reports no jobs.
                Inquiry::Kept { .. } if !trim::counts_for_cluster(&self.group) => {
                    encode(&raftdeck_jobs::Kept::default(), 64)
                }
                Inquiry::Kept { surplus } => {
                    let rules = self.group.context.config.borrow().retention();
                    let kept = self
                        .group
                        .read_state_db(move |conn, store| store.with_retention(rules.clone()).kept(conn, surplus));
                    encode(&kept.await?, 64)
                }
                Inquiry::Trim(trim) => encode(&self.group.propose_own(Op::Trim(trim)).await.map(drop)?, 8),
                Inquiry::JoinSession(session) => {
                    let reply = self
                        .group
                        .propose_own(Op::JoinSession(SessionId::shared(session.owner(), session.0)))
                        .await?
                        .reply;
                    encode(&matches!(reply, Reply::SessionOpened { .. }), 8)
                }
                Inquiry::KeepEvent { event, groups } => {
                    encode(&self.group.propose_own(Op::Relay(Relay::Keep { event, groups })).await.map(drop)?, 8)
                }
                Inquiry::Receive(parcel) => encode(&outbox::receive(&self.forwarder.router, parcel).await?, 8),
                Inquiry::Audit(note, outcome) => {
                    encode(&crate::api::call::audit::append(&self.group.context, note, outcome).await?, 8)
                }
                Inquiry::BulkStart => encode(&steps::start(&self.group).await?, 32),
                Inquiry::Select(select) => encode(&steps::select(&self.group, select, caller).await?, 64),
                Inquiry::BulkStep(step) => encode(&steps::change(&self.group, step).await?, 16),
                Inquiry::RetrySelected { selection, force } => {
                    encode(&steps::retry(self, &selection, force).await?, 64)
                }
            })
        })
    }

    async fn read_confirmed<T: Serialize + Send + 'static>(
        &self,
        read: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<Vec<u8>, Status> {
        crate::api::call::until_readable(&self.group.context, 0).await?;
        Ok(encode(&self.group.read_machine(read).await?, 64))
    }

    async fn own_prospect(&self, call: wire::Call, caller: &Caller) -> Result<Prospect, Status> {
        let request = call.request.ok_or_else(|| Status::invalid_argument("the call has no request"))?;
        let proposal = stream::prepare(&self.group, request, caller)?.0.proposal;
        crate::api::call::until_readable(&self.group.context, 0).await?;
        let checked = match &proposal.op {
            Op::SubmitWith(submit) if submit.needs_check() => Some(self.check(submit).await?),
            _ => None,
        };
        let (parents, has_lock) =
            checked.map(|checked| (checked.parents.states, checked.lock.is_some())).unwrap_or_default();
        let guard = self.group.context.config.borrow().guard();
        self.group
            .read_machine(move |machine| {
                let state = machine.service();
                let at = At { index: machine.applied(), now_ms: machine.now_ms() };
                let is_known = |handler: &str| guard.declares(handler) || state.jobs.has_handler(handler);
                let is_session = |is: fn(&Machine, SessionCall) -> bool| proposal.session.map(|call| is(machine, call));
                let idle_ms = proposal.session.and_then(|call| machine.idle_ms(call.session));
                match &proposal.op {
                    _ if is_session(Machine::has_run) == Some(true) => Prospect::Done,
                    _ if is_session(Machine::is_new_call) == Some(false) => Prospect::Refused,
                    Op::Claim(claim) if !state.jobs.claimable(claim) => Prospect::Idle,
                    Op::Claim(_) => Prospect::Ready,
                    // A session ends only with the next entry, and an idle group writes none.
                    _ if idle_ms
                        .is_some_and(|idle_ms| idle_ms + wall_ms().saturating_sub(at.now_ms) >= SESSION_TTL_MS) =>
                    {
                        Prospect::Refused
                    }
                    op if !op.required_handlers().all(is_known) => Prospect::Refused,
                    op if proposal.user.as_ref().is_some_and(|user| state.jobs.refusal_for(user, op).is_some()) => {
                        Prospect::Refused
                    }
                    op if state.jobs.would_refuse(op, &parents, at) => Prospect::Refused,
                    op if !has_lock && state.fenced(op, at).is_some() => Prospect::Refused,
                    _ => Prospect::Ready,
                }
            })
            .await
    }
}
