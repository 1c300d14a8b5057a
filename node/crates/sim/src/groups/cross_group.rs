//! A workload for features that span groups: jobs that wait for parents in other groups, events for groups that were
//! down, and sessions shared by all groups.
//!
//! Parents are completed, cancelled, retried and deleted at random. A group notifies other groups through its outbox.
//! The leaders use the server's own `OutboxSender`, `Arrival` and `Lookup`, while outbox batches and their answers are
//! lost, delayed and duplicated.
//! A `group_index` is a position in the list of groups, so group 1 has index 0.
//!
//! # Invariants
//!
//! - A child is only released after its parent has finished, with an outcome that allows the child to run.
//! - A child gets the result of a completed parent, unless the parent was deleted before its result was read. It
//!   gets no result from a parent that it saw fail.
//! - Once the cluster has settled, no child waits for a finished parent, every event has reached the job waiting for
//!   it, all outboxes are empty, and no result is kept unless a job needs it.
//! - A call in a shared session always gets the same answer, regardless of what the leader read for each attempt.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::{
    ANY_HANDLER, Ack, Acks, Cancel, Claim, Condition, Expiry, HistoryKind, IfFailed, JobEvent, JobId, JobOption,
    JobState, Jobs, LockReading, Lookup, NewJob, Op, OutboxBatch, OutboxSender, Parent, Parents, Queues, Readings,
    Relay, Reply, Resume, Retry, RetryOutcome, SessionCall, SessionId, Submit, Trim,
};
use raftdeck_raft::{GroupId, Index, NodeId, Term};
use raftdeck_replica::group::{Applied, Event, Machine, Ticket};
use raftdeck_types::{LogTime, Millis, Uptime};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IteratorRandom as _};

use crate::{
    cluster::{Cluster, Control, event::ClusterEvent},
    load::result_of,
    violation::Violation,
};

/// Mixed into the seed to give this workload its own random numbers.
const SALT: u64 = 0x6163_726f_7373;

/// The queue for all jobs of this workload, and the handler of the parents. No other client claims these jobs.
const PARENT: &str = "parent";

/// The handler of the waiting jobs. No worker asks for it by name, so their history usually stays in memory.
const CHILD: &str = "child";

/// How long a sender waits for a delivery before it gives up.
const DELIVERY_MS: u64 = 1_500;

/// A leader: the position of its group, its node, and its term.
type Leader = (usize, NodeId, Term);

/// An outbox batch on its way to the group with the id `to`.
#[derive(Clone, Debug)]
struct Delivery {
    from: Leader,
    to: u64,
    batch: OutboxBatch,
}

/// Why a request was sent.
#[derive(Clone, Debug)]
enum Purpose {
    Parent,
    Child {
        parent: JobId,
        if_failed: IfFailed,
        call: Option<SessionCall>,
        /// Whether this submit is sent only once, and includes the parent's result.
        has_result: bool,
    },
    Waiter,
    Event(JobId),
    Retry(JobId),
    /// Any other request, such as a claim of parents or a new session.
    Other,
    /// The read with which the receiver of a batch confirms that it is the leader.
    Read(NodeId, Delivery),
    /// The operation that applies a received batch, and any watches from that batch that must be received again.
    Arrival(Delivery, Option<OutboxBatch>),
}

/// An action that is performed after a delay.
#[derive(Clone, Debug)]
enum DelayedAction {
    Request(usize, Box<Op>, Option<SessionCall>, Purpose),
    OutboxBatch(Delivery),
    GiveUp(Leader, u64),
}

pub(super) struct CrossGroupWorkload {
    rng: StdRng,
    senders: BTreeMap<Leader, OutboxSender>,
    delayed: Vec<(u64, DelayedAction)>,
    pending: BTreeMap<(usize, Ticket), Purpose>,
    /// For each parent, the final states that any replica has shown for it. `None` means lost or deleted.
    parents: BTreeMap<JobId, Vec<Option<JobState>>>,
    /// The children that were blocked when we last looked, each with its parent.
    children: BTreeMap<JobId, (JobId, IfFailed)>,
    /// The children that were cancelled because of their parent, and that we may retry.
    cancelled: BTreeSet<JobId>,
    /// The children whose submit included the parent's result. They must get that result even if the parent is deleted.
    /// A retry reads the parent again, and removes the child from this set.
    submitted_with_result: BTreeSet<JobId>,
    /// The jobs whose event was acknowledged.
    waiters: BTreeSet<JobId>,
    /// The timestamp of each event, as recorded in its outbox.
    event_times_ms: BTreeMap<String, u64>,
    /// For each group, a cutoff time: jobs that finished before it may have been deleted.
    trimmed_ms: BTreeMap<usize, u64>,
    /// The log time at which each parent was submitted.
    submitted_ms: BTreeMap<JobId, u64>,
    sessions: BTreeMap<usize, SessionCall>,
    answers: BTreeMap<(SessionId, u64), Applied>,
    /// Situations that were reached since the last call of [`CrossGroupWorkload::step`].
    reached: Vec<&'static str>,
}

impl CrossGroupWorkload {
    pub(super) fn new(seed: u64) -> CrossGroupWorkload {
        CrossGroupWorkload {
            rng: StdRng::seed_from_u64(seed ^ SALT),
            senders: BTreeMap::new(),
            delayed: Vec::new(),
            pending: BTreeMap::new(),
            parents: BTreeMap::new(),
            children: BTreeMap::new(),
            cancelled: BTreeSet::new(),
            submitted_with_result: BTreeSet::new(),
            waiters: BTreeSet::new(),
            event_times_ms: BTreeMap::new(),
            trimmed_ms: BTreeMap::new(),
            submitted_ms: BTreeMap::new(),
            sessions: BTreeMap::new(),
            answers: BTreeMap::new(),
            reached: Vec::new(),
        }
    }

    /// With some probability, schedules a random client request.
    pub(super) fn send_random_request(&mut self, groups: &[Cluster]) {
        if groups.len() < 2 || !self.rng.random_bool(0.2) {
            return;
        }
        let group_index = self.rng.random_range(1..groups.len());
        let parent = self.parents.keys().rev().take(4).choose(&mut self.rng).copied();
        let parent_group = parent.map_or(group_index, group_index_of);
        let (group_index, op, purpose) = match (self.rng.random_range(0..20), parent) {
            (0..3, _) | (_, None) => (group_index, Op::Submit(Submit::of(vec![job(PARENT)])), Purpose::Parent),
            (3..10, Some(parent)) => return self.submit_child(groups, group_index, parent),
            (10..12, Some(job)) => (parent_group, Op::Cancel(Cancel { job }), Purpose::Other),
            (12..14, _) => {
                let (group_index, handler, max_jobs) =
                    if self.rng.random_bool(0.7) { (parent_group, PARENT, 1) } else { (group_index, ANY_HANDLER, 8) };
                let worker = PARENT.into();
                let queues = vec![PARENT.into()];
                let handlers = vec![handler.into()];
                (
                    group_index,
                    Op::Claim(Claim {
                        worker,
                        queues,
                        handlers,
                        max_jobs,
                        lease_ms: Millis(1_000),
                        round_robin: false,
                        terms: Default::default(),
                    }),
                    Purpose::Other,
                )
            }
            (14..16, Some(job)) => {
                let target = match self.cancelled.pop_last() {
                    Some(child) if self.rng.random_bool(0.5) => child,
                    _ => job,
                };
                return self.retry(groups, target);
            }
            (16..18, _) => {
                let event = JobOption::Event(format!("late-{}", self.rng.random::<u32>()).into());
                (group_index, Op::Submit(Submit::with_options(vec![(job(CHILD), vec![event])])), Purpose::Waiter)
            }
            (18, _) => (
                group_index,
                Op::JoinSession(SessionId::shared(SessionId(0).owner(), self.rng.random())),
                Purpose::Other,
            ),
            (_, _) => {
                let now_ms = leader(&groups[group_index]).map_or(0, |(_, machine)| machine.now().0);
                let before_ms = now_ms.saturating_sub(self.rng.random_range(0..3_000));
                self.record_trim(group_index, before_ms);
                let expiry =
                    Expiry { queues: Queues::AllBut(BTreeSet::new()), through_seq: 0, before_ms: LogTime(before_ms) };
                // Also test the older form of `Trim`, which stored logs contain.
                let trim = match before_ms % 3 {
                    0 => Trim::before(LogTime(before_ms)),
                    _ => Trim { before_ms: LogTime::ZERO, expiries: vec![expiry] },
                };
                (group_index, Op::Trim(trim), Purpose::Other)
            }
        };
        self.delay(groups, DelayedAction::Request(group_index, Box::new(op), None, purpose));
    }

    /// Records that a group may have deleted the jobs that finished before `before_ms`.
    fn record_trim(&mut self, group_index: usize, before_ms: u64) {
        self.trimmed_ms.entry(group_index).and_modify(|known| *known = before_ms.max(*known)).or_insert(before_ms);
    }

    /// Submits a job that waits for `parent` to the group at `group_index`.
    fn submit_child(&mut self, groups: &[Cluster], group_index: usize, parent: JobId) {
        let if_failed = [IfFailed::Cancel, IfFailed::Run, IfFailed::Only][self.rng.random_range(0..3)];
        let mut options = vec![JobOption::After { job: parent, if_failed }];
        let index = leader(&groups[group_index]).map_or(0, |(_, machine)| machine.applied());
        let lock = self.rng.random_bool(0.2).then(|| LockReading { oldest: self.rng.random_range(1..4), index });
        options.extend(lock.map(|lock| JobOption::Fence { lock: PARENT.into(), token: lock.oldest }));
        let submit = Submit::with_options(vec![(job(CHILD), options)]);
        let call = self.sessions.get_mut(&group_index).map(|call| {
            call.seq += 1;
            *call
        });
        // Make two attempts: one that has read the parent, and one for which the parent's group did not answer. Without
        // a session, only one of them is sent.
        let read = read_parent(groups, parent);
        let mut attempts = vec![Parents::from_iter(&read), Parents::default()];
        if call.is_none() {
            attempts.remove(self.rng.random_range(0..2));
        }
        // A leader never proposes without having read a parent that is in its own group.
        attempts.retain(|parents| group_index_of(parent) != group_index || !parents.states.is_empty());
        for parents in attempts {
            let has_result = call.is_none() && !parents.results.is_empty();
            let op =
                Op::Submit(Submit { read: Some(Readings { parents, lock, ..Readings::default() }), ..submit.clone() });
            self.delay(
                groups,
                DelayedAction::Request(
                    group_index,
                    Box::new(op),
                    call,
                    Purpose::Child { parent, if_failed, call, has_result },
                ),
            );
        }
    }

    /// Schedules a retry of a job. Like a real leader, first reads the job and the current state of its parents.
    fn retry(&mut self, groups: &[Cluster], job: JobId) {
        let group = &groups[group_index_of(job)];
        let lookup = leader(group).and_then(|(node, machine)| {
            complete_lookup(group, node, machine.service().jobs.look_up(job, machine.applied()))
        });
        let op = match lookup.map(|lookup| lookup.retry_unless_blocked()) {
            Some(Retry { record: Some(requeue), .. }) => {
                let parents =
                    Vec::from_iter(requeue.job.options.parents().filter_map(|parent| read_parent(groups, parent)));
                Op::Retry(Retry {
                    resume: Some(Resume { parents: Parents::from_iter(&parents), force: false }),
                    ..requeue.into()
                })
            }
            Some(retry) if self.parents.contains_key(&job) => Op::Retry(retry),
            _ => return,
        };
        self.delay(groups, DelayedAction::Request(group_index_of(job), Box::new(op), None, Purpose::Retry(job)));
    }

    /// Schedules an action after a random delay, which is usually short but sometimes up to two seconds.
    fn delay(&mut self, groups: &[Cluster], delayed: DelayedAction) {
        let max_ms = if self.rng.random_bool(0.1) { 2_000 } else { 60 };
        self.delayed.push((now_ms(groups) + self.rng.random_range(0..max_ms), delayed));
    }

    /// Checks the invariants, and sends the outbox batches and requests that are due. Returns the situations reached.
    pub(super) fn step(&mut self, groups: &mut [Cluster]) -> Result<Vec<&'static str>, Violation> {
        self.record_parent_outcomes(groups);
        self.check_children(groups)?;
        self.send_batches(groups);
        let now_ms = now_ms(groups);
        for (_, delayed) in Vec::from_iter(self.delayed.extract_if(.., |(due_ms, _)| *due_ms <= now_ms)) {
            match delayed {
                DelayedAction::Request(group_index, op, call, purpose) => {
                    let Some(node) = groups[group_index].leaders().into_iter().choose(&mut self.rng) else { continue };
                    self.pending.insert((group_index, groups[group_index].call(node, *op, call)?), purpose);
                }
                DelayedAction::OutboxBatch(delivery) => {
                    let group_index = GroupId(delivery.to).position();
                    let Some(node) = groups[group_index].leaders().into_iter().choose(&mut self.rng) else { continue };
                    self.pending.insert(
                        (group_index, groups[group_index].control(node, Control::Read)?),
                        Purpose::Read(node, delivery),
                    );
                }
                DelayedAction::GiveUp(from, to) => {
                    self.senders.get_mut(&from).into_iter().for_each(|sender| sender.ended(to));
                }
            }
        }
        Ok(std::mem::take(&mut self.reached))
    }

    /// Takes the batches that are due from each leader's outbox, and schedules their delivery.
    fn send_batches(&mut self, groups: &mut [Cluster]) {
        let mut senders = BTreeMap::new();
        let count = groups.len() as u64;
        for group_index in 1..groups.len() {
            for node in groups[group_index].leaders() {
                let Some(replica) = groups[group_index].replica(node) else { continue };
                let from = (group_index, node, replica.raft().term());
                let mut sender = self.senders.remove(&from).unwrap_or_default();
                for (to, departure) in sender.take(&replica.machine().service().jobs, count, Uptime(now_ms(groups))) {
                    self.delayed.push((now_ms(groups) + DELIVERY_MS, DelayedAction::GiveUp(from, to)));
                    let results = groups[group_index].read_results(node, departure.absent_results().collect());
                    if !results.is_empty() {
                        self.reached.push("result-sent-from-disk");
                    }
                    let Some(batch) = departure.into_batch(&results) else { continue };
                    assert_eq!(batch.to(count), Some(to), "a receiver would refuse {batch:?}");
                    if let OutboxBatch::Events(events) = &batch {
                        self.event_times_ms.extend(events.iter().map(|late| (late.event.to_string(), late.at_ms.0)));
                    }
                    // Usually deliver the batch once, but sometimes lose or duplicate it.
                    for _ in 0..[0, 1, 1, 1, 1, 1, 1, 2][self.rng.random_range(0..8)] {
                        self.delay(groups, DelayedAction::OutboxBatch(Delivery { from, to, batch: batch.clone() }));
                    }
                }
                senders.insert(from, sender);
            }
        }
        self.senders = senders;
    }

    /// Handles an event from the group at position `group_index`.
    pub(super) fn handle_event(
        &mut self,
        groups: &[Cluster],
        group_index: usize,
        event: &ClusterEvent,
    ) -> Result<(), Violation> {
        if let ClusterEvent::Observed(_, Event::Applied { what, .. }) = event {
            match what {
                // The operator in the group's own workload can purge parents too.
                JobEvent::Purged { jobs } if jobs.state.is_none_or(|state| state == JobState::Completed) => {
                    self.record_trim(group_index, jobs.before_ms.0);
                }
                JobEvent::Retried { job } => _ = self.submitted_with_result.remove(job),
                _ => {}
            }
        }
        let (ClusterEvent::Answered(ticket, _) | ClusterEvent::ControlAnswered(ticket, _)) = event else {
            return Ok(());
        };
        match (self.pending.remove(&(group_index, *ticket)), event) {
            (Some(Purpose::Read(node, delivery)), ClusterEvent::ControlAnswered(_, Some(Ok(_)))) => {
                self.receive(groups, node, delivery.batch.clone(), delivery);
            }
            (Some(purpose), ClusterEvent::Answered(_, Some(Ok(applied)))) => {
                return self.handle_answer(groups, group_index, purpose, applied);
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles a batch on the receiving leader: looks up the jobs that it refers to, and proposes the resulting
    /// operation.
    fn receive(&mut self, groups: &[Cluster], node: NodeId, batch: OutboxBatch, delivery: Delivery) {
        let group_index = GroupId(delivery.to).position();
        let Some(machine) = groups[group_index].replica(node).map(|replica| replica.machine()) else { return };
        let mut arrival = machine.service().jobs.arrival(batch, machine.applied());
        let lookups =
            arrival.lookups.drain(..).map(|lookup| complete_lookup(&groups[group_index], node, lookup)).collect();
        let Some(lookups) = lookups else { return };
        arrival.lookups = lookups;
        match arrival.op() {
            (Some(op), again) => {
                self.delay(
                    groups,
                    DelayedAction::Request(group_index, Box::new(op), None, Purpose::Arrival(delivery, again)),
                );
            }
            (None, _) => self.confirm(groups, delivery),
        }
    }

    /// Confirms a delivery to its sender. The receipt that the sender must commit is sometimes lost.
    fn confirm(&mut self, groups: &[Cluster], Delivery { from, to, batch }: Delivery) {
        self.reached.push(if matches!(batch, OutboxBatch::Reminders(_)) {
            "reminder-delivered"
        } else {
            "parcel-delivered"
        });
        if let Some(receipt) = batch.receipt()
            && self.rng.random_bool(0.9)
        {
            self.delay(groups, DelayedAction::Request(from.0, Box::new(receipt), None, Purpose::Other));
        }
        self.delayed.retain(
            |(_, delayed)| !matches!(delayed, DelayedAction::GiveUp(own, receiver) if (*own, *receiver) == (from, to)),
        );
        self.delayed.push((now_ms(groups) + 150, DelayedAction::GiveUp(from, to)));
    }

    /// Handles the answer to a request: checks it, and schedules any follow-up request.
    fn handle_answer(
        &mut self,
        groups: &[Cluster],
        group_index: usize,
        purpose: Purpose,
        applied: &Applied,
    ) -> Result<(), Violation> {
        // A call in a session must always get the same answer, unless a restore or recovery has lost the first one.
        if let Purpose::Child { call: Some(call), .. } = purpose
            && matches!(&applied.reply, Reply::Submitted(_) if !applied.reply.is_outdated())
            && let Some(first) = self.answers.insert((call.session, call.seq), applied.clone())
            && first != *applied
            && !may_have_lost_data(groups)
        {
            let what = format!("call {} of session {}", call.seq, call.session);
            return Err(Violation::TwoAnswers { what, one: first.index, other: applied.index });
        }
        match (purpose, &applied.reply) {
            (Purpose::Parent, Reply::Submitted(Ok(submitted))) => {
                self.parents.entry(submitted[0].id).or_default();
                let parent = job_states(&groups[group_index]).find_map(|jobs| jobs.job(submitted[0].id));
                self.submitted_ms.extend(parent.map(|parent| (parent.id, parent.submitted_at_ms.0)));
            }
            (Purpose::Child { parent, if_failed, has_result, .. }, Reply::Submitted(Ok(submitted))) => {
                if has_result {
                    self.submitted_with_result.insert(submitted[0].id);
                }
                self.children.insert(submitted[0].id, (parent, if_failed));
            }
            (Purpose::Waiter, Reply::Submitted(Ok(submitted))) => {
                let sender_group = (1..groups.len()).filter(|other| *other != group_index).choose(&mut self.rng);
                let waiter =
                    leader(&groups[group_index]).and_then(|(_, machine)| machine.service().jobs.job(submitted[0].id));
                if let (Some(sender_group), Some(Condition::Event(event))) =
                    (sender_group, waiter.and_then(|job| job.conditions().next()))
                {
                    let keep = Op::Relay(Relay::Keep { event, groups: vec![group_index as u64 + 1] });
                    self.delay(
                        groups,
                        DelayedAction::Request(sender_group, Box::new(keep), None, Purpose::Event(submitted[0].id)),
                    );
                }
            }
            (Purpose::Event(waiter), _) => _ = self.waiters.insert(waiter),
            (Purpose::Retry(job), reply) if reply.is_outdated() => {
                self.reached.push("retry-read-again");
                self.retry(groups, job);
            }
            (Purpose::Retry(_), Reply::Retried(Ok(RetryOutcome::Blocked))) => self.reached.push("retried-child-waits"),
            (Purpose::Arrival(delivery, None), _) => self.confirm(groups, delivery),
            (Purpose::Arrival(delivery, Some(again)), _) => {
                if let Some((node, _)) =
                    leader(&groups[group_index]).filter(|(_, machine)| machine.applied() >= applied.index.0)
                {
                    self.receive(groups, node, again, delivery);
                }
            }
            (_, Reply::SessionOpened { session }) => {
                self.sessions.insert(group_index, SessionCall { session: *session, seq: 0 });
            }
            (_, Reply::Claimed(jobs)) if !jobs.is_empty() => {
                for (child, parent) in jobs.iter().flat_map(|job| job.parents.iter().map(|parent| (job.id, parent))) {
                    // If the parent was deleted before it was read, the child gets no result, and at most its state.
                    let submitted_ms = self.submitted_ms.get(&parent.id).copied().unwrap_or(0);
                    let may_be_deleted = !self.submitted_with_result.contains(&child)
                        && self.trimmed_ms.get(&group_index_of(parent.id)).is_some_and(|ms| submitted_ms <= *ms);
                    let may_lack =
                        parent.result.is_none() && (parent.state != Some(JobState::Completed) || may_be_deleted);
                    let has_failed = parent.state.is_some_and(|state| state != JobState::Completed);
                    let expected = (!has_failed).then(|| result_of(parent.id));
                    if !may_lack && parent.result != expected && !may_have_lost_data(groups) {
                        return Err(Violation::WrongResult { child, parent: parent.id });
                    }
                    if parent.result.is_some() {
                        self.reached.push("result-of-parent");
                    }
                }
                let acks = jobs.iter().map(|job| Ack::new(job.id, job.token, result_of(job.id))).collect();
                self.delay(
                    groups,
                    DelayedAction::Request(group_index, Box::new(Op::Ack(Acks { acks })), None, Purpose::Other),
                );
            }
            _ => {}
        }
        Ok(())
    }

    /// Records how parents have finished. If a parent is no longer in memory, uses what the state machine remembers of
    /// it.
    fn record_parent_outcomes(&mut self, groups: &[Cluster]) {
        // After a restore or recovery, a group continues from an older state, so a completed job can finish
        // differently.
        let went_back = may_have_lost_data(groups);
        let may_change = |outcomes: &[Option<JobState>]| went_back || !outcomes.contains(&Some(JobState::Completed));
        for (id, outcomes) in self.parents.iter_mut().filter(|(_, outcomes)| may_change(outcomes)) {
            for jobs in job_states(&groups[group_index_of(*id)]) {
                let history = jobs.job(*id).into_iter().flat_map(|job| job.history.clone()).filter_map(|event| {
                    match event.what {
                        HistoryKind::Completed => Some(Some(JobState::Completed)),
                        HistoryKind::Cancelled | HistoryKind::CancelRequested => Some(Some(JobState::Cancelled)),
                        HistoryKind::Discarded => Some(Some(JobState::Discarded)),
                        _ => None,
                    }
                });
                let remembered = match jobs.job(*id) {
                    Some(_) => None,
                    None => Some(jobs.look_up(*id, 0)),
                };
                let remembered = remembered.into_iter().flat_map(|lookup| [lookup.parent(), lookup.awaited_parent()]);
                let remembered = remembered.filter_map(|parent| match parent {
                    Parent::Finished(state) => Some(Some(state)),
                    Parent::Deleted => Some(None),
                    Parent::Live | Parent::Unknown => None,
                });
                for outcome in history.chain(remembered) {
                    if !outcomes.contains(&outcome) {
                        outcomes.push(outcome);
                    }
                }
            }
        }
    }

    /// Checks that each child that is no longer blocked was allowed to run by its parent's outcome.
    fn check_children(&mut self, groups: &[Cluster]) -> Result<(), Violation> {
        for (id, (parent, if_failed)) in self.children.clone() {
            let mut replicas = job_states(&groups[group_index_of(id)]).filter_map(|jobs| jobs.job(id));
            let Some(child) = replicas.find(|job| job.handler == CHILD && job.state != JobState::Blocked) else {
                continue;
            };
            self.children.remove(&id);
            if child.cancelled_by().is_some() {
                self.cancelled.insert(id);
            }
            // Only check children that the parent released, not those that an operator retried or cancelled.
            let is_released = child.history.len() == 1
                || child.numbered_events().any(|(number, event)| number == 1 && event.what == HistoryKind::Unblocked);
            // `Run` allows any outcome. `Cancel` needs the parent to complete, and `Only` needs it to finish in some
            // other way.
            let allows = |outcome: &Option<JobState>| {
                if_failed == IfFailed::Run
                    || outcome
                        .is_some_and(|outcome| (outcome == JobState::Completed) == (if_failed == IfFailed::Cancel))
            };
            if is_released && !self.parents[&parent].iter().any(allows) {
                return Err(Violation::RanEarly {
                    child: id,
                    parent,
                    index: Index(child.history.last().map_or(0, |event| event.index)),
                });
            }
            if is_released && group_index_of(id) != group_index_of(parent) {
                self.reached.push("child-released-across-groups");
            }
        }
        Ok(())
    }

    /// Checks that no work is outstanding after the faults have ended. Otherwise returns the group and the reason.
    pub(super) fn check_settled(&self, groups: &[Cluster]) -> Result<(), (GroupId, String)> {
        let jobs_of = |group: usize| leader(&groups[group]).map(|(_, machine)| &machine.service().jobs);
        let may_be_lost = may_have_lost_data(groups);
        for (id, jobs) in
            (1..groups.len()).filter_map(|group_index| Some((groups[group_index].group(), jobs_of(group_index)?)))
        {
            if !jobs.is_outbox_empty() {
                return Err((id, "the outbox is not empty".into()));
            }
            if let Some(parent) = jobs
                .kept_results()
                .find(|parent| jobs.live().all(|job| job.options.parents().all(|own| own != *parent)))
            {
                return Err((id, format!("the result of job {parent} is kept for no job")));
            }
            for child in jobs.live().filter(|job| job.handler == CHILD && job.state == JobState::Blocked) {
                let is_overdue = |condition: &Condition| match condition {
                    Condition::Finished(parent) => jobs_of(group_index_of(*parent))
                        .and_then(|jobs| jobs.job(*parent))
                        .is_none_or(|job| job.state.is_final()),
                    // If log time was wrong, the event may appear to predate the job, which then does not get it.
                    Condition::Event(event) => {
                        let is_later = self
                            .event_times_ms
                            .get(event.as_str())
                            .is_none_or(|at_ms| *at_ms >= child.submitted_at_ms.0);
                        self.waiters.contains(&child.id) && is_later && !may_be_lost
                    }
                    Condition::Batch(_) => false,
                };
                if let Some(condition) = child.conditions().find(is_overdue) {
                    return Err((id, format!("job {} still waits for {condition}", child.id)));
                }
            }
        }
        Ok(())
    }
}

fn job(handler: &str) -> NewJob {
    NewJob { queue: PARENT.into(), handler: handler.into(), ..NewJob::default() }
}

/// Returns the position of a job's group.
fn group_index_of(job: JobId) -> usize {
    GroupId(job.group()).position()
}

fn now_ms(groups: &[Cluster]) -> u64 {
    groups[0].now_us() / 1000
}

fn leader(group: &Cluster) -> Option<(NodeId, &Machine)> {
    group.leader().and_then(|node| Some((node, group.replica(node)?.machine())))
}

/// Returns the job state of each replica that is up.
fn job_states(group: &Cluster) -> impl Iterator<Item = &Jobs> {
    group.ids().into_iter().filter_map(|node| Some(&group.replica(node)?.machine().service().jobs))
}

/// Completes a lookup from a node's state database. Returns `None` if the node cannot read its disk.
fn complete_lookup(group: &Cluster, node: NodeId, mut lookup: Lookup) -> Option<Lookup> {
    group.read_state(node, |conn, store| store.complete(conn, &mut lookup))?.ok().map(|()| lookup)
}

/// Whether any group was restored or recovered, and may therefore have lost acknowledged data.
fn may_have_lost_data(groups: &[Cluster]) -> bool {
    groups.iter().any(|group| group.base().0 > 0)
}

/// Reads a parent from its group's leader. Returns `None` if that is not possible right now.
fn read_parent(groups: &[Cluster], parent: JobId) -> Option<Lookup> {
    let from = &groups[group_index_of(parent)];
    let (node, machine) = leader(from)?;
    let read = complete_lookup(from, node, machine.service().jobs.look_up_parent(parent, machine.applied()));
    // Ignore a leader that does not know the parent yet. On a real server, its read barrier would not have passed.
    read.filter(|lookup| lookup.parent() != Parent::Unknown)
}
