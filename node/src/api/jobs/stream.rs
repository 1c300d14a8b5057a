//! Multiplexes calls on a stream, so that many operations share one connection, queue and task.
//!
//! Each frame's calls are validated and handed to the replica as a batch, and the replies come back over one queue.
//! Most calls thus need no task, timer or channel of their own. Answers that are ready together are sent in one frame.
//!
//! Invariants:
//! - Unless the stream breaks, every call is answered exactly once: with its outcome, with "cancelled", or with
//!   "unknown" at its deadline.
//! - We stop reading frames while [`CALLS_MAX`] calls are pending.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{
    FutureExt as _, StreamExt as _,
    future::{AbortHandle, BoxFuture, abortable},
    stream::FuturesUnordered,
};
use prost::Message as _;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::{self, audited::outcome_of_jobs};
use raftdeck_shared::{
    calls::{CALLS_MAX, FRAME_ANSWERS_MAX, FRAMES_WAITING_MAX, failure},
    task,
    wire::{self, answer::Outcome, call},
};
use tokio::{
    sync::{mpsc, watch},
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{
    across::forward::Forwarder,
    group::Group,
    leader::Leader,
    operations::{self, Convert, Details, Prepared},
    payloads,
};
use crate::{
    access::{Caller, Wait},
    api::{
        call::{PendingWrite, refusal::unconfirmed},
        etcd,
    },
};

/// How often to check for calls that are past their deadline.
const DEADLINE_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Capacity of the outcome queue: enough for all pending calls, plus some that have already timed out.
const OUTCOMES_MAX: usize = 2 * CALLS_MAX;

/// A frame with more calls than this takes milliseconds to process.
const LARGE_FRAME_CALLS: usize = 256;

/// Size limit for a frame with several answers. Two maximum-size answers would exceed a client's message limit.
const FRAME_BYTES_MAX: usize = 1 << 20;

pub(crate) type Answers = ReceiverStream<Result<wire::AnswerFrame, Status>>;

/// A call that has been proposed but not answered yet.
struct Pending {
    leader: Arc<Leader>,
    details: Details,
    convert: Convert,
    deadline: Instant,
    write: PendingWrite,
}

/// A frame of calls from a client or from another node. Only nodes can name a call's original caller, or cancel calls.
pub(crate) trait Frame: Send + 'static {
    const IS_FORWARDED: bool;

    fn into_parts(self) -> wire::ForwardFrame;
}

impl Frame for wire::CallFrame {
    const IS_FORWARDED: bool = false;

    fn into_parts(self) -> wire::ForwardFrame {
        wire::ForwardFrame { calls: self.calls, refused: self.refused, ..Default::default() }
    }
}

impl Frame for wire::ForwardFrame {
    const IS_FORWARDED: bool = true;

    fn into_parts(self) -> wire::ForwardFrame {
        self
    }
}

/// Serves a stream until it ends. `named` is the group in its header. When `stop` becomes true, we send an empty frame,
/// which asks the client to close the stream.
pub(crate) fn serve<F: Frame>(
    forwarder: Forwarder,
    named: Option<GroupId>,
    caller: Caller,
    calls: Streaming<F>,
    stop: Option<watch::Receiver<bool>>,
) -> Answers {
    let (frames, answers) = mpsc::channel(FRAMES_WAITING_MAX);
    task::spawn(async move {
        let ask_to_end = async {
            if let Some(mut stop) = stop {
                let _ = stop.wait_for(|stop| *stop).await; // Fails if the node has stopped.
                let _ = frames.send(Ok(wire::AnswerFrame::default())).await; // Fails if the client has gone.
            }
            std::future::pending().await
        };
        let ended = tokio::select! {
            biased;
            status = caller.changed() => Err(status),
            ended = CallStream::new(forwarder, named, caller.clone(), F::IS_FORWARDED).run(calls, &frames) => ended,
            never = ask_to_end => never,
        };
        if let Err(status) = ended {
            let _ = frames.send(Err(status)).await; // Fails if the client has gone.
        }
    });
    ReceiverStream::new(answers)
}

/// Limits all streams together to one large frame per scheduler turn, so that a burst cannot starve other tasks.
async fn wait_for_turn(calls: usize) {
    static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    if calls > LARGE_FRAME_CALLS {
        let _turn = TURN.lock().await;
        tokio::task::yield_now().await;
    }
}

/// Returns how many of these answers fit in the next frame.
fn count_fitting(answers: &[wire::Answer]) -> usize {
    let mut bytes = 0;
    let fits = |answer: &&wire::Answer| {
        bytes += answer.encoded_len();
        bytes <= FRAME_BYTES_MAX
    };
    answers.iter().take(FRAME_ANSWERS_MAX).take_while(fits).count().max(1)
}

/// The server side of one stream.
struct CallStream {
    forwarder: Forwarder,
    named: Option<GroupId>,
    caller: Arc<Caller>,
    is_forwarded: bool,
    pending: BTreeMap<u64, Pending>,
    /// The sender and receiver of the queue that the replica answers on.
    replies: mpsc::Sender<(u64, group::Outcome)>,
    outcomes: mpsc::Receiver<(u64, group::Outcome)>,
    /// Calls that need their own future, because they read the state database or other groups, or can be cancelled.
    futures: FuturesUnordered<BoxFuture<'static, (u64, Result<Outcome, Status>)>>,
    /// Abort handles for the cancellable `futures`: forwarded reads, and forwarded claims that wait.
    cancellable: BTreeMap<u64, AbortHandle>,
    /// The claims that have asked to wait for a job.
    waits: BTreeMap<u64, Wait>,
    /// A claim was refused because there was no room for it to wait.
    refused_long_poll: bool,
    ready: Vec<wire::Answer>,
}

impl CallStream {
    fn new(forwarder: Forwarder, named: Option<GroupId>, caller: Caller, is_forwarded: bool) -> CallStream {
        let (replies, outcomes) = mpsc::channel(OUTCOMES_MAX);
        CallStream {
            forwarder,
            named,
            caller: Arc::new(caller),
            is_forwarded,
            pending: BTreeMap::new(),
            replies,
            outcomes,
            futures: FuturesUnordered::new(),
            cancellable: BTreeMap::new(),
            waits: BTreeMap::new(),
            refused_long_poll: false,
            ready: Vec::new(),
        }
    }

    fn pending_count(&self) -> usize {
        self.pending.len() + self.futures.len()
    }

    /// Reads frames and sends answers, until the client has closed its side and every call has been answered.
    async fn run(
        mut self,
        mut calls: Streaming<impl Frame>,
        frames: &mpsc::Sender<Result<wire::AnswerFrame, Status>>,
    ) -> Result<(), Status> {
        let mut deadlines = interval(DEADLINE_CHECK_INTERVAL);
        deadlines.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_open = true;
        while is_open || self.pending_count() > 0 || !self.ready.is_empty() {
            tokio::select! {
                biased;
                Some((number, outcome)) = self.outcomes.recv() => self.handle_outcome(number, outcome),
                Some((number, outcome)) = self.futures.next() => self.answer(number, outcome),
                frame = calls.message(), if is_open && self.pending_count() < CALLS_MAX => match frame? {
                    Some(frame) => {
                        let frame = frame.into_parts();
                        frame.cancelled.iter().filter_map(|number| self.cancellable.get(number)).for_each(AbortHandle::abort);
                        wait_for_turn(frame.calls.len()).await;
                        self.dispatch(frame)?;
                    }
                    None => is_open = false,
                },
                _ = deadlines.tick(), if !self.pending.is_empty() => self.answer_overdue(),
                // The connection broke. Stop now, so that waiting claims are not given jobs.
                () = frames.closed() => return Ok(()),
            }
            // Collect all other finished calls, so that their answers share frames.
            while let Ok((number, outcome)) = self.outcomes.try_recv() {
                self.handle_outcome(number, outcome);
            }
            while let Some(Some((number, outcome))) = self.futures.next().now_or_never() {
                self.answer(number, outcome);
            }
            while !self.ready.is_empty() {
                let rest = self.ready.split_off(count_fitting(&self.ready));
                let answers = std::mem::replace(&mut self.ready, rest);
                if frames.send(Ok(wire::AnswerFrame { answers })).await.is_err() {
                    return Ok(()); // The client has gone.
                }
            }
            // An open stream holds on to its connection's slot, so ask the client to close it.
            if std::mem::take(&mut self.refused_long_poll) && self.pending_count() == 0 {
                let _ = frames.send(Ok(wire::AnswerFrame::default())).await; // Fails if the client has gone.
            }
        }
        Ok(())
    }

    /// Pairs each call in a frame with its caller. Calls from refused callers are answered immediately.
    fn with_callers(
        &mut self,
        calls: Vec<wire::Call>,
        origins: &[wire::Origin],
    ) -> Result<Vec<(wire::Call, Arc<Caller>)>, Status> {
        if !self.is_forwarded {
            return Ok(calls.into_iter().map(|call| (call, Arc::clone(&self.caller))).collect());
        }
        if origins.len() != calls.len() {
            return Err(Status::invalid_argument(format!("{} calls with {} origins", calls.len(), origins.len())));
        }
        let mut paired = Vec::with_capacity(calls.len());
        let mut calls = calls.into_iter();
        // Consecutive calls usually have the same origin, so we identify the caller once for each such run.
        for same in origins.chunk_by(|one, other| one == other) {
            let caller = self.caller.on_behalf_of(&same[0], &self.forwarder.router.first().context.book).map(Arc::new);
            for call in calls.by_ref().take(same.len()) {
                match &caller {
                    Ok(caller) => paired.push((call, Arc::clone(caller))),
                    Err(status) => self.answer(call.number, Err(status.clone())),
                }
            }
        }
        Ok(paired)
    }

    /// Dispatches a frame's calls to their groups. `refused` has the answers for calls that could not be decoded.
    fn dispatch(&mut self, frame: wire::ForwardFrame) -> Result<(), Status> {
        let wire::ForwardFrame { calls, origins, refused, reads, cancelled: _ } = frame;
        if calls.len() > CALLS_MAX {
            let message = format!("{} calls in one frame, the limit is {CALLS_MAX}", calls.len());
            return Err(Status::invalid_argument(message));
        }
        let mut calls = self.with_callers(calls, &origins)?;
        let mut refused = refused.into_iter().map(|answer| (answer.number, answer)).collect::<BTreeMap<_, _>>();
        let mut reads = reads.into_iter().map(|read| (read.call, read)).collect::<BTreeMap<_, _>>();
        // Start the calls that need special handling, and find the group for each of the rest.
        calls.retain_mut(|(call, caller)| {
            if let Some(read) = reads.remove(&call.number) {
                self.begin_read(read);
                return false;
            }
            if let Some(answer) = refused.remove(&call.number) {
                self.ready.push(answer);
                return false;
            }
            if let Some(call::Request::Claim(claim)) = &mut call.request
                && claim.wait_ms > 0
            {
                self.waits.insert(call.number, caller.begin_wait(&mut claim.wait_ms));
            }
            if let Some(request) = self.take_for_fan_out(call) {
                let forwarder = self.forwarder.clone();
                let caller = Arc::clone(caller);
                let number = call.number;
                self.futures.push(Box::pin(async move { (number, forwarder.execute(request, &caller).await) }));
                return false;
            }
            let named = if call.group == 0 { self.named } else { Some(GroupId(call.group)) };
            let group = call
                .request
                .as_mut()
                .map_or(Ok(GroupId::FIRST), |request| self.forwarder.router.group_for(named, request));
            match group {
                Ok(group) => {
                    call.group = group.0;
                    true
                }
                Err(status) => {
                    self.answer(call.number, Err(status));
                    false
                }
            }
        });
        // Submit the remaining calls in one batch per group.
        while let Some(&(wire::Call { group, .. }, _)) = calls.first() {
            let others = calls.extract_if(.., |(call, _)| call.group != group).collect();
            let own = std::mem::replace(&mut calls, others);
            match self.forwarder.local_leader(GroupId(group)) {
                Ok(leader) => self.start_in_group(&Arc::new(leader), own),
                Err(status) => own.into_iter().for_each(|(call, _)| self.answer(call.number, Err(status.clone()))),
            }
        }
        Ok(())
    }

    /// If a call names no group, takes its request out so that we can fan it out to all the groups it affects.
    fn take_for_fan_out(&self, call: &mut wire::Call) -> Option<call::Request> {
        if self.named.is_some() || call.group != 0 {
            return None;
        }
        call.request.take_if(|request| !matches!(request, call::Request::Keys(_)))
    }

    /// Starts calls that all belong to one group. Simple calls are handed to the replica in a single batch.
    fn start_in_group(&mut self, leader: &Arc<Leader>, calls: Vec<(wire::Call, Arc<Caller>)>) {
        let now = Instant::now();
        let mut proposals = Vec::with_capacity(calls.len());
        for (wire::Call { number, request, .. }, caller) in calls {
            let is_limited = caller.principal.queues().is_some();
            let request = match request {
                Some(call::Request::Keys(request)) => {
                    self.begin_key_operation(Arc::clone(leader), number, request, caller);
                    continue;
                }
                request => request,
            };
            match self.prepare(&leader.group, number, request, &caller) {
                Err(status) => self.answer(number, Err(status)),
                // Cancelling drops this future, which tells the replica that the caller has gone.
                Ok((prepared, convert)) if self.is_forwarded && prepared.proposal.wait > Some(Duration::ZERO) => {
                    let outcome = execute(Arc::clone(leader), prepared, convert, Arc::clone(&caller));
                    self.begin_cancellable(number, async move { caller.while_unchanged(outcome).await }.boxed());
                }
                // The leader must read something before proposing, so the call needs its own future.
                Ok((prepared, convert))
                    if leader.needs_lookup(&prepared.proposal.op) || (is_limited && names_jobs(&prepared)) =>
                {
                    let outcome = execute(Arc::clone(leader), prepared, convert, caller);
                    self.futures.push(Box::pin(async move { (number, outcome.await) }));
                }
                Ok((Prepared { details, proposal, write }, convert)) => {
                    let leader = Arc::clone(leader);
                    let deadline = now + write.timeout;
                    self.pending.insert(number, Pending { leader, details, convert, deadline, write });
                    proposals.push((number, proposal));
                }
            }
        }
        let numbers: Vec<u64> = proposals.iter().map(|(number, _)| *number).collect();
        if let Err(error) = leader.group.handle().request_all(proposals, &self.replies) {
            for number in numbers {
                self.pending.remove(&number);
                self.answer(number, Err(leader.group.status(&error)));
            }
        }
    }

    /// Starts a read forwarded by another node.
    fn begin_read(&mut self, read: wire::ForwardRequest) {
        let number = read.call;
        let forwarder = self.forwarder.clone();
        let node = Caller::clone(&self.caller);
        let outcome = async move {
            let reply = forwarder.serve_forwarded(read, node).await?.into();
            Ok(Outcome::Keys(wire::KeysReply { reply, applied: 0 }))
        };
        self.begin_cancellable(number, outcome.boxed());
    }

    fn begin_cancellable(&mut self, number: u64, outcome: BoxFuture<'static, Result<Outcome, Status>>) {
        let (outcome, cancel) = abortable(outcome);
        self.cancellable.insert(number, cancel);
        let cancelled = |_| Err(Status::cancelled("the caller has gone"));
        self.futures.push(Box::pin(async move { (number, outcome.await.unwrap_or_else(cancelled)) }));
    }

    /// Starts a key-value operation forwarded by another node.
    fn begin_key_operation(
        &mut self,
        leader: Arc<Leader>,
        number: u64,
        request: wire::KeysRequest,
        caller: Arc<Caller>,
    ) {
        let is_allowed = caller.check("/raftdeck.v1.Jobs/Keys");
        self.futures.push(Box::pin(async move {
            let outcome = async {
                is_allowed?;
                etcd::serve_forwarded(
                    &leader.group.context,
                    &caller,
                    &request,
                    leader.group.session(request.session, None)?,
                )
                .await
            };
            (number, outcome.await)
        }));
    }

    fn prepare(
        &self,
        group: &Group,
        number: u64,
        request: Option<call::Request>,
        caller: &Caller,
    ) -> Result<(Prepared, Convert), Status> {
        let request = request.ok_or_else(|| Status::invalid_argument("the call has no request"))?;
        if self.pending.contains_key(&number) {
            return Err(Status::invalid_argument(format!("call {number} is already pending")));
        }
        operations::prepare_call(group, request, caller)
    }

    /// Answers a call with the replica's outcome, unless it has already timed out.
    fn handle_outcome(&mut self, number: u64, outcome: group::Outcome) {
        let Some(Pending { leader, details, convert, write, .. }) = self.pending.remove(&number) else {
            return;
        };
        let outcome = outcome.map_err(|refused| leader.group.status(&refused.into()));
        let mut applied = match write.end(&leader.group.context, outcome, outcome_of_jobs) {
            Ok(applied) => applied,
            Err(status) => return self.answer(number, Err(status)),
        };
        // Answer right away, unless the reply needs a job's state or payloads from the state database.
        if operations::missing_state(&mut applied.reply).is_none()
            && payloads::jobs_to_load(&mut applied.reply).is_none()
        {
            return self.answer(number, convert(details, applied));
        }
        self.futures.push(Box::pin(async move {
            let applied = leader.complete(&details, applied).await;
            (number, applied.and_then(|applied| convert(details, applied)))
        }));
    }

    /// Queues the answer to a call, and releases its waiting slot if it has one.
    fn answer(&mut self, number: u64, outcome: Result<Outcome, Status>) {
        self.cancellable.remove(&number);
        let outcome = match (self.waits.remove(&number), outcome) {
            (Some(wait), Ok(outcome)) => wait.end_with(outcome).inspect_err(|_| self.refused_long_poll = true),
            (_, outcome) => outcome,
        };
        let outcome = outcome.unwrap_or_else(|status| Outcome::Failure(failure(&status)));
        self.ready.push(wire::Answer { number, outcome: Some(outcome) });
    }

    /// Answers the calls whose deadline has passed.
    fn answer_overdue(&mut self) {
        let now = Instant::now();
        let late: Vec<_> = self.pending.extract_if(.., |_, pending| pending.deadline <= now).collect();
        for (number, pending) in late {
            let outcome = Err(unconfirmed(pending.write.timeout));
            let outcome = pending.write.end(&pending.leader.group.context, outcome, outcome_of_jobs);
            self.answer(number, outcome.and_then(|applied| (pending.convert)(pending.details, applied)));
        }
    }
}

/// Returns whether we have to look up a request's jobs to know which queues it uses.
fn names_jobs(prepared: &Prepared) -> bool {
    prepared.details.job.is_some() || matches!(prepared.proposal.op, raftdeck_jobs::Op::Delete(_))
}

async fn execute(
    leader: Arc<Leader>,
    prepared: Prepared,
    convert: Convert,
    caller: Arc<Caller>,
) -> Result<Outcome, Status> {
    convert(prepared.details.clone(), leader.execute(prepared, &caller).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_large_answers_do_not_share_a_frame() {
        let answer = |bytes| {
            let failure = wire::CallFailure { message: "x".repeat(bytes), ..Default::default() };
            wire::Answer { number: 1, outcome: Some(Outcome::Failure(failure)) }
        };
        assert_eq!(count_fitting(&[4 << 20, 4 << 20].map(answer)), 1);
        assert_eq!(count_fitting(&[1, 1, 4 << 20].map(answer)), 2);
        assert_eq!(count_fitting(&[1; 1_000].map(answer)), FRAME_ANSWERS_MAX);
    }
}
