//! The reference model: a second, simple implementation of the rules. Jobs, keys and calls are plain lists without
//! indexes, counters or digests, and nothing is ever evicted from memory. All times are log times, so a clock jump
//! moves each deadline.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use raftdeck_types::LogTime;

use super::{limits_model::LimitsModel, options_model::Options, schedule_model::Planned, *};
use crate::{LeaseStatus, Name, job::backoff};

pub(crate) struct Model {
    pub(super) format: LogFormat,
    pub(super) bounds: Bounds,
    limits: SessionLimits,
    pub(super) now_ms: u64,
    index: u64,
    finished: u64,
    /// The log index of the last purge.
    deleted_at: u64,
    pub(crate) jobs: Vec<ModelJob>,
    keys: Vec<Key>,
    sessions: Vec<Session>,
    pub(crate) paused: Vec<Name>,
    /// Each job that a round-robin claim has taken, as the claim's rotation and the job's queue.
    served: Vec<(Rotation, Name)>,
    pub(crate) schedules: Vec<Planned>,
    pub(crate) options: Options,
    pub(crate) limits_set: LimitsModel,
    /// The last registration of each worker, whether it is quiet, and when it is forgotten.
    pub(super) workers: Vec<(Register, bool, u64)>,
    /// The name and the queue of each declared task.
    pub(super) tasks: std::collections::BTreeSet<(Name, Name)>,
}

/// Round-robin claims that agree in these fields continue where the last of them left off.
#[derive(Clone, PartialEq)]
struct Rotation {
    queues: BTreeSet<Name>,
    handlers: BTreeSet<Name>,
    labels: BTreeMap<Name, u32>,
}

struct Session {
    id: SessionId,
    active_ms: u64,
    forgotten: bool,
    /// All executed calls.
    calls: Vec<Call>,
}

struct Call {
    seq: u64,
    op: Op,
    index: u64,
    reply: Reply,
}

#[derive(Clone)]
pub(crate) struct ModelJob {
    pub(crate) id: JobId,
    pub(crate) new: NewJob,
    pub(crate) state: JobState,
    pub(crate) attempt: u32,
    lost_attempts: u32,
    pub(crate) run_at_ms: u64,
    pub(crate) lease: Option<RowLease>,
    pub(crate) cancel_requested: bool,
    pub(crate) finish_seq: Option<u64>,
    pub(crate) options: Vec<JobOption>,
    pub(crate) submit_index: u64,
    pub(super) submitted_at_ms: u64,
    pub(super) was_snoozed: bool,
    /// The job has completed although it was cancelled, and its dependents follow the cancellation.
    pub(super) has_outrun_cancel: bool,
    settled: Option<(LeaseToken, Ending, JobState)>,
}

#[derive(Clone)]
pub(crate) struct RowLease {
    pub(crate) worker: Name,
    pub(crate) token: LeaseToken,
    pub(crate) deadline_ms: u64,
    pub(crate) timeout_at_ms: Option<u64>,
}

#[derive(Clone)]
struct Key {
    key: String,
    request: (NewJob, Vec<JobOption>),
    answer: Submitted,
    at_ms: u64,
}

/// How a worker ended an attempt.
#[derive(Clone, PartialEq)]
enum Ending {
    Ack(Bytes),
    Fail(String, Option<u64>, bool),
}

impl ModelJob {
    pub(crate) fn due_ms(&self) -> Option<u64> {
        let waits = matches!(self.state, JobState::Scheduled | JobState::Retryable).then_some(self.run_at_ms);
        let runs = self.lease.as_ref().map(|lease| lease.deadline_ms.min(lease.timeout_at_ms.unwrap_or(u64::MAX)));
        [waits, runs, self.expires_ms()].into_iter().flatten().min().filter(|_| !self.state.is_final())
    }

    fn expires_ms(&self) -> Option<u64> {
        self.options.iter().find_map(|option| match option {
            JobOption::Expires { after_ms } => Some(self.submitted_at_ms + after_ms.0),
            _ => None,
        })
    }

    pub(crate) fn is_claimable(&self, queues: &[Name], handlers: &[Name], paused: &[Name]) -> bool {
        self.state == JobState::Available
            && !paused.contains(&self.new.queue)
            && handlers.contains(&self.new.handler)
            && (queues.is_empty() || queues.contains(&self.new.queue))
    }
}

impl Model {
    pub(crate) fn new(format: LogFormat, bounds: Bounds, limits: SessionLimits) -> Self {
        let (jobs, keys, sessions, paused, schedules) = (Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new());
        let options = Options::default();
        Self {
            format,
            bounds,
            limits,
            now_ms: 0,
            index: 0,
            finished: 0,
            deleted_at: 0,
            jobs,
            keys,
            sessions,
            paused,
            served: Vec::new(),
            schedules,
            options,
            limits_set: LimitsModel::default(),
            workers: Vec::new(),
            tasks: Default::default(),
        }
    }

    pub(crate) fn apply(&mut self, index: u64, command: &Command) -> Vec<Answer<Reply>> {
        if let Some(elapsed_ms) = command.elapsed_ms {
            self.skip_time(command.stamp_ms.0 - (self.now_ms + elapsed_ms.0));
        }
        self.now_ms = self.now_ms.max(command.stamp_ms.0);
        self.index = index;
        let mut replies = Vec::new();
        for call in &command.calls {
            replies.push(match call.session {
                None => Answer { index, reply: self.execute(index, &call.op) },
                Some(session) => self.call(index, session, &call.op),
            });
        }
        replies
    }

    /// Extends leases, timeouts, registrations, idempotency keys and sessions by the length of a clock jump.
    fn skip_time(&mut self, jump_ms: u64) {
        // The first timestamp of a log is no jump.
        if self.now_ms == 0 {
            return;
        }
        for lease in self.jobs.iter_mut().filter_map(|row| row.lease.as_mut()) {
            lease.deadline_ms += jump_ms;
            lease.timeout_at_ms = lease.timeout_at_ms.map(|at_ms| at_ms + jump_ms);
        }
        for (.., until_ms) in &mut self.workers {
            *until_ms += jump_ms;
        }
        for key in &mut self.keys {
            key.at_ms += jump_ms;
        }
        for session in &mut self.sessions {
            session.active_ms += jump_ms;
        }
    }

    pub(crate) fn is_new(&self, call: SessionCall) -> bool {
        let known = self.sessions.iter().find(|session| session.id == call.session && !session.forgotten);
        known.is_some_and(|session| session.calls.iter().all(|done| done.seq < call.seq))
    }

    fn call(&mut self, index: u64, SessionCall { session, seq }: SessionCall, op: &Op) -> Answer<Reply> {
        let refused = |refusal| Answer { index, reply: Reply::SessionRefused(refusal) };
        self.forget_sessions();
        let Some(place) = self.sessions.iter().position(|known| known.id == session && !known.forgotten) else {
            return refused(SessionRefusal::Expired { session });
        };
        let calls = &self.sessions[place].calls;
        let last = calls.iter().map(|done| done.seq).max().unwrap_or(0);
        if last > seq {
            return refused(SessionRefusal::Overtaken { session, seq, last });
        }
        let answer = match calls.iter().find(|done| done.seq == seq) {
            Some(done) if request(&done.op) != request(op) => return refused(SessionRefusal::Reused { session, seq }),
            Some(done) => {
                let (index, mut reply) = (done.index, done.reply.clone());
                if let Reply::Claimed(jobs) = &mut reply {
                    *jobs = std::mem::take(jobs).into_iter().filter_map(|job| self.renewed_claim(job)).collect();
                }
                Answer { index, reply }
            }
            None => {
                let reply = self.execute(index, op);
                let runs_again = matches!(
                    reply,
                    Reply::Submitted(Err(SubmitRefusal::QueueFull { .. }))
                        | Reply::Retried(Err(RetryRefusal::Outdated { .. }))
                );
                if reply != Reply::Claimed(vec![]) && !runs_again {
                    self.sessions[place].calls.push(Call { seq, op: op.clone(), index, reply: reply.clone() });
                }
                Answer { index, reply }
            }
        };
        self.sessions[place].active_ms = self.now_ms;
        self.forget_sessions();
        answer
    }

    /// Returns a claimed job as its worker would receive it now, if the lease is still valid.
    fn renewed_claim(&self, job: ClaimedJob) -> Option<ClaimedJob> {
        let row = self.jobs.iter().find(|row| row.id == job.id)?;
        let lease = row.lease.as_ref().filter(|lease| lease.token == job.token)?;
        let parents = self.options.parents_of(row, self.format);
        Some(ClaimedJob { deadline_ms: LogTime(lease.deadline_ms), steps: row.progress().steps, parents, ..job })
    }

    fn forget_sessions(&mut self) {
        let (now_ms, limits) = (self.now_ms, self.limits);
        for session in &mut self.sessions {
            session.forgotten |= session.active_ms + limits.ttl_ms.0 <= now_ms;
        }
        loop {
            let known = || self.sessions.iter().filter(|session| !session.forgotten);
            let last = known().filter_map(|session| session.calls.iter().max_by_key(|done| done.seq));
            let bytes: usize = last.map(|done| Jobs::keep_reply(&done.reply).unwrap().len()).sum();
            if known().count() <= limits.sessions_max && bytes <= limits.bytes_max {
                return;
            }
            let known = self.sessions.iter_mut().filter(|session| !session.forgotten);
            known.min_by_key(|session| (session.active_ms, session.id)).unwrap().forgotten = true;
        }
    }

    fn execute(&mut self, index: u64, op: &Op) -> Reply {
        let has_backlog = !self.options.signals.is_empty();
        let deliveries_max = if has_backlog { self.extra_moves() } else { self.bounds.tick_moves_max };
        let reply = self.run(index, op);
        if !matches!(op, Op::Tick | Op::OpenSession(_)) {
            self.deliver_signals(deliveries_max);
        }
        reply
    }

    /// Returns how much work that earlier operations have left behind an operation may do.
    pub(super) fn extra_moves(&self) -> u32 {
        if self.format.has(Feature::FairSteps) { EXTRA_MOVES_MAX } else { self.bounds.tick_moves_max }
    }

    fn run(&mut self, index: u64, op: &Op) -> Reply {
        match op {
            Op::Submit(Submit { jobs, .. }) => Reply::Submitted(self.submit(index, jobs)),
            Op::SetLimits(SetLimits { queue, limits }) => Reply::LimitsSet(self.set_limits(queue, *limits)),
            Op::SendEvent(SendEvent { event }) => Reply::EventSent { waiting: self.signal_event(event) },
            Op::Claim(claim) => Reply::Claimed(self.claim(index, claim)),
            Op::Heartbeat(Heartbeat { leases, lease_ms }) => {
                let renewed = leases.iter().map(|&lease| self.heartbeat(lease, lease_ms.0)).collect();
                if self.any_holder_is_quiet(leases) {
                    Reply::QuietHeartbeats(renewed)
                } else {
                    Reply::Heartbeats(renewed)
                }
            }
            Op::ChangeJob(ChangeJob { job, change }) => Reply::JobChanged(self.change_job(*job, *change)),
            Op::Report(report) => Reply::Reported(self.report(report)),
            Op::Register(register) => Reply::Worker(Ok(self.register(register))),
            Op::Deliver(_)
            | Op::DeliverResults(_)
            | Op::Delivered(_)
            | Op::JoinSession(_)
            | Op::Relay(_)
            | Op::Trim(_) => {
                unreachable!("the model has one group")
            }
            Op::Quiet(quiet) => Reply::Worker(self.quiet(quiet)),
            Op::Ack(Acks { acks }) => Reply::Acked(
                acks.iter().map(|ack| self.settle(ack.job, ack.token, Ending::Ack(ack.result.clone()))).collect(),
            ),
            Op::Fail(Failures { failures }) => Reply::Failed(
                failures
                    .iter()
                    .map(|failure| {
                        let report = Ending::Fail(
                            failure.error.clone(),
                            failure.retry_after_ms.map(u64::from),
                            failure.non_retryable,
                        );
                        self.settle(failure.job, failure.token, report)
                    })
                    .collect(),
            ),
            Op::Cancel(Cancel { job }) => Reply::Cancelled(self.cancel(*job)),
            Op::Tick => Reply::Ticked { moved: self.tick() },
            Op::OpenSession(_) => {
                let session = SessionId(index);
                let opened = Session { id: session, active_ms: self.now_ms, forgotten: false, calls: Vec::new() };
                self.sessions.push(opened);
                self.forget_sessions();
                Reply::SessionOpened { session }
            }
            Op::Retry(Retry { job, record: None, .. }) => Reply::Retried(self.retry(*job)),
            Op::PauseQueue(PauseQueue { queue, paused }) => Reply::QueuePaused(self.pause(queue, *paused)),
            Op::ForgetTask(forget) => Reply::TaskForgotten { changed: self.forget_task(forget) },
            Op::Release(Release { leases, delay_ms, misfit: _ }) => {
                Reply::Released(leases.iter().map(|&lease| self.release(lease, delay_ms.0)).collect())
            }
            Op::SetSchedule(request) => Reply::Scheduled(self.set_schedule(request)),
            Op::RunSchedule(request) => self.run_schedule(request),
            Op::ChangeSchedule(request) => Reply::Scheduled(self.change_schedule(request)),
            Op::Retry(Retry { record: Some(requeue), .. }) => Reply::Retried(self.requeue(requeue)),
            Op::Delete(_) | Op::SetShare(_) | Op::Free(_) | Op::BulkStep(_) => {
                unreachable!("not among the random operations")
            }
            // A purge deletes records in storage, and invalidates earlier reads.
            Op::Purge(Purge { older_than_ms, .. }) => {
                self.deleted_at = index;
                Reply::Purged { before_ms: LogTime(self.now_ms.saturating_sub(older_than_ms.0)) }
            }
        }
    }

    fn change_job(&mut self, job: JobId, change: JobChange) -> Result<JobState, ChangeRefusal> {
        let now_ms = self.now_ms;
        let row = self.row(job).ok_or(ChangeRefusal::Unknown(job))?;
        match (change, row.state.as_str()) {
            (_, "completed" | "cancelled" | "discarded") => return Err(ChangeRefusal::Finished(job)),
            (JobChange::Suspend, "scheduled" | "available" | "retryable") => row.state = JobState::Suspended,
            (JobChange::Unsuspend, "suspended") if row.run_at_ms > now_ms => row.state = JobState::Scheduled,
            (JobChange::Unsuspend, "suspended") => (row.state, row.run_at_ms) = (JobState::Available, now_ms),
            (JobChange::Terminate, _) => {
                (row.state, row.lease, row.cancel_requested) = (JobState::Cancelled, None, false);
                self.release_period(job);
            }
            _ => return Err(ChangeRefusal::WrongState { job, change, state: row.state }),
        }
        Ok(self.state_changed(job))
    }

    pub(super) fn retry(&mut self, job: JobId) -> Result<RetryOutcome, RetryRefusal> {
        let (now_ms, forgotten) = (self.now_ms, self.forgotten(job));
        let reports_override = self.format.has(Feature::ParentResults);
        let requires_inputs = self.format.has(Feature::RequiredInputs);
        let Some(row) = self.row(job) else { return Err(RetryRefusal::UnknownJob { job }) };
        let mut awaited = row.options.iter().filter_map(JobOption::awaited_parent);
        if let Some(parent) = awaited.find(|parent| row.needs_result_of(*parent))
            && row.state == JobState::Blocked
            && requires_inputs
        {
            return Err(RetryRefusal::AwaitsResult { job, parent });
        }
        match row.state {
            JobState::Available => Ok(RetryOutcome::AlreadyAvailable),
            JobState::Running => Err(RetryRefusal::Running { job, token: row.lease.as_ref().unwrap().token }),
            JobState::Scheduled | JobState::Retryable | JobState::Blocked | JobState::Suspended => {
                let overrides = reports_override && row.state == JobState::Blocked;
                let was_held = matches!(row.state, JobState::Blocked | JobState::Suspended);
                row.run_at_ms = if was_held { now_ms } else { row.run_at_ms.min(now_ms) };
                row.state = JobState::Available;
                row.options.retain(|option| !option.is_condition());
                self.state_changed(job);
                Ok(if overrides { RetryOutcome::Overrode } else { RetryOutcome::Available })
            }
            state @ (JobState::Completed | JobState::Cancelled | JobState::Discarded) => {
                Err(RetryRefusal::Finished { job, state: Some(state).filter(|_| !forgotten) })
            }
        }
    }

    fn requeue(&mut self, Requeue { job: record, read }: &Requeue) -> Result<RetryOutcome, RetryRefusal> {
        let (now_ms, format, job) = (self.now_ms, self.format, record.id);
        let is_old = self.finished - read.finished > self.bounds.recent_max as u64 || self.deleted_at > read.index;
        let Some(row) = self.row(job).filter(|row| row.state.is_final()) else { return self.retry(job) };
        if is_old || row.finish_seq != record.end.finish_seq {
            return Err(RetryRefusal::Outdated { job });
        }
        if row.state == JobState::Completed {
            return Err(RetryRefusal::Finished { job, state: Some(row.state) });
        }
        (row.state, row.run_at_ms, row.finish_seq) = (JobState::Available, now_ms, None);
        if !format.has(Feature::FixedMaxAttempts) {
            row.new.max_attempts = row.new.max_attempts.max(row.attempt + 1);
        }
        row.options.retain(|option| !option.is_condition());
        row.options.retain(|option| !matches!(option, JobOption::Expires { .. } | JobOption::CancelledBy(_)));
        self.state_changed(job);
        Ok(RetryOutcome::Available)
    }

    fn pause(&mut self, queue: &Name, paused: bool) -> Result<PauseOutcome, PauseRefusal> {
        let was_paused = self.paused.contains(queue);
        if paused && !was_paused && self.paused.len() == self.bounds.paused_max {
            return Err(PauseRefusal::TooMany { limit: self.paused.len() as u64 });
        }
        self.paused.retain(|other| other != queue);
        self.paused.extend(paused.then(|| queue.clone()));
        Ok(PauseOutcome { changed: was_paused != paused })
    }

    fn submit(&mut self, index: u64, jobs: &[(NewJob, Vec<JobOption>)]) -> Result<Vec<Submitted>, SubmitRefusal> {
        let (now_ms, ttl_ms) = (self.now_ms, self.bounds.key_ttl_ms);
        self.keys.retain(|key| key.at_ms + ttl_ms.0 > now_ms);
        // A refused bulk changes nothing.
        self.options.known_jobs = self.jobs.len();
        let before = (self.jobs.clone(), self.keys.clone(), self.options.clone(), self.finished);
        let submitted: Result<_, _> = jobs.iter().map(|request| self.submit_one(index, request)).collect();
        if submitted.is_err() {
            (self.jobs, self.keys, self.options, self.finished) = before;
        }
        submitted
    }

    fn submit_one(&mut self, index: u64, request: &(NewJob, Vec<JobOption>)) -> Result<Submitted, SubmitRefusal> {
        let (new, options) = request;
        let known = self.keys.iter().find(|known| Some(&known.key) == new.idempotency_key.as_ref());
        if let Some(known) = known {
            return match known.request == *request {
                true => Ok(Submitted { duplicate: true, ..known.answer }),
                false => Err(SubmitRefusal::KeyConflict { key: known.key.clone(), job: known.answer.id }),
            };
        }
        if !options.is_empty() {
            self.drop_ended_periods(self.extra_moves());
        }
        let answer = match self.join_other(index, new, options)? {
            Some(other) => other,
            None => {
                let options = self.open_options(&new.queue, options)?;
                self.check_waiting_limit(&new.queue)?;
                let (id, state) = self.add(new, options);
                let state = self.meet_finished_parent(id).unwrap_or(state);
                let answer = Submitted { id, state, index, duplicate: false };
                self.keep_unique(new, &request.1, answer);
                let options = self.row(id).expect("it was added").options.clone();
                for option in options.iter().filter(|_| !state.is_final()) {
                    if let JobOption::AfterBatch { batch, .. } = option {
                        self.signal_batch(&new.queue, batch);
                    }
                }
                answer
            }
        };
        if let Some(key) = new.idempotency_key.clone() {
            self.keys.push(Key { key, request: request.clone(), answer, at_ms: self.now_ms });
        }
        Ok(answer)
    }

    pub(super) fn add(&mut self, new: &NewJob, mut options: Vec<JobOption>) -> (JobId, JobState) {
        let run_at_ms = new.run_at_ms.unwrap_or(LogTime::ZERO).max(LogTime(self.now_ms)) + new.delay_ms;
        let state = if run_at_ms <= LogTime(self.now_ms) { JobState::Available } else { JobState::Scheduled };
        let state = if options.contains(&JobOption::Suspended) { JobState::Suspended } else { state };
        options.retain(|option| *option != JobOption::Suspended);
        let waits = options.iter().any(JobOption::is_condition);
        let state = if waits { JobState::Blocked } else { state };
        let id = JobId(self.jobs.len() as u64 + 1);
        self.choose_runs(id, &new.queue, &mut options);
        self.jobs.push(ModelJob {
            id,
            new: new.clone(),
            state,
            attempt: 0,
            lost_attempts: 0,
            run_at_ms: run_at_ms.0,
            lease: None,
            cancel_requested: false,
            finish_seq: None,
            options,
            submit_index: self.index,
            submitted_at_ms: self.now_ms,
            was_snoozed: false,
            has_outrun_cancel: false,
            settled: None,
        });
        (id, self.state_changed(id))
    }

    /// Returns the claim's rotation, if its queues take turns.
    fn rotation(&self, claim: &Claim) -> Option<Rotation> {
        let worker = self.workers.iter().find(|(known, ..)| known.worker == claim.worker);
        claim.round_robin.then(|| Rotation {
            queues: claim.queues.iter().cloned().collect(),
            handlers: claim.handlers.iter().cloned().collect(),
            labels: worker.map(|(known, ..)| known.labels.clone()).unwrap_or_default(),
        })
    }

    fn next_to_claim(&self, claim: &Claim) -> Option<&ModelJob> {
        let Claim { worker, queues, handlers, .. } = claim;
        let fits = |row: &&ModelJob| {
            row.is_claimable(queues, handlers, &self.paused)
                && self.may_start(row)
                && self.can_run(worker, row)
                && self.is_of_declared_queue(claim, row)
        };
        let fitting: Vec<&ModelJob> = self.jobs.iter().filter(fits).collect();
        let first_of_queue = |of: &&ModelJob| {
            let queue = fitting.iter().copied().filter(|row| row.new.queue == of.new.queue);
            queue.min_by_key(|row| (row.new.priority, row.turn(), row.run_at_ms, row.id))
        };
        let firsts = fitting.iter().filter_map(first_of_queue);
        let Some(rotation) = self.rotation(claim) else {
            return firsts.min_by_key(|row| (row.new.priority, row.run_at_ms, row.id));
        };
        // The queues go in name order, and those up to the one that was served last go behind the others.
        let last = self.served.iter().rfind(|(known, _)| *known == rotation);
        let has_had_its_turn = |queue: &Name| last.is_some_and(|(_, last)| queue <= last);
        firsts.min_by_key(|row| (has_had_its_turn(&row.new.queue), row.new.queue.clone()))
    }

    fn claim(&mut self, index: u64, claim: &Claim) -> Vec<ClaimedJob> {
        let Claim { worker, max_jobs, lease_ms, .. } = claim;
        let rotation = self.rotation(claim);
        let (mut claimed, mut bytes) = (Vec::new(), 0);
        let mut discarded = 0;
        while claimed.len() < *max_jobs as usize && discarded < self.extra_moves() {
            let Some(next) = self.next_to_claim(claim).map(|row| row.id) else { break };
            let row = self.jobs.iter_mut().find(|row| row.id == next).expect("found above");
            if row.expires_ms().is_some_and(|at_ms| at_ms <= self.now_ms) {
                row.state = JobState::Discarded;
                self.state_changed(next);
                break;
            }
            let parents = self.options.parents_of(row, self.format);
            let lacks_result = parents.iter().any(|parent| parent.is_result_missing && !parent.is_optional);
            if lacks_result && self.format.has(Feature::RequiredInputs) {
                row.state = JobState::Discarded;
                self.state_changed(next);
                discarded += 1;
                continue;
            }
            bytes += row.new.payload.len() + row.progress().step_bytes();
            bytes += parents.iter().flat_map(|parent| &parent.result).map(Bytes::len).sum::<usize>();
            if !claimed.is_empty() && bytes > self.bounds.claim_bytes_max {
                break;
            }
            row.options.retain(|option| !matches!(option, JobOption::Expires { .. }));
            row.state = JobState::Running;
            row.attempt += 1;
            let (token, deadline_ms) = (LeaseToken(index), self.now_ms + lease_ms.0);
            let enforced_ms = if claim.terms.reports_timeouts { None } else { row.new.timeout_ms };
            let timeout_at_ms = enforced_ms.map(|timeout_ms| self.now_ms + timeout_ms.0);
            row.lease = Some(RowLease { worker: worker.clone(), token, deadline_ms, timeout_at_ms });
            claimed.push(ClaimedJob {
                absent: None,
                id: row.id,
                token,
                attempt: row.attempt,
                lost_attempts: row.lost_attempts,
                max_attempts: row.new.max_attempts,
                deadline_ms: LogTime(deadline_ms),
                timeout_ms: row.new.timeout_ms,
                queue: row.new.queue.clone(),
                handler: row.new.handler.clone(),
                payload: row.new.payload.clone(),
                steps: row.progress().steps,
                needs: crate::JobOptions::new(row.options.clone()).needs().cloned().collect(),
                backoff_ms: backoff::delay_ms(row.new.backoff, row.id, row.attempt),
                scheduled: row.scheduled(),
                parents,
            });
            if let Some(rotation) = &rotation {
                self.served.push((rotation.clone(), row.new.queue.clone()));
            }
            self.count_start(next);
            self.state_changed(next);
        }
        claimed
    }

    fn heartbeat(&mut self, lease: Lease, lease_ms: u64) -> Result<Renewed, LeaseRefusal> {
        let now_ms = self.now_ms;
        if let Some(row) = self.row(lease.job)
            && let Some(live) = row.lease.as_mut().filter(|live| live.token == lease.token)
        {
            live.deadline_ms = now_ms + lease_ms;
            return Ok(Renewed { deadline_ms: LogTime(live.deadline_ms), cancel_requested: row.cancel_requested });
        }
        Err(self.refusal(lease.job, lease.token))
    }

    fn release(&mut self, Lease { job, token }: Lease, delay_ms: u64) -> Result<Settled, LeaseRefusal> {
        let now_ms = self.now_ms;
        if let Some(row) = self.row(job).filter(|row| row.lease.as_ref().is_some_and(|live| live.token == token)) {
            row.lease = None;
            row.was_snoozed |= delay_ms > 0;
            if std::mem::take(&mut row.cancel_requested) {
                row.state = JobState::Cancelled;
            } else if delay_ms > 0 {
                (row.state, row.attempt, row.run_at_ms) = (JobState::Scheduled, row.attempt - 1, now_ms + delay_ms);
            } else {
                (row.state, row.attempt) = (JobState::Available, row.attempt - 1);
            }
            return Ok(Settled { state: self.state_changed(job), repeated: false });
        }
        Err(self.refusal(job, token))
    }

    fn settle(&mut self, job: JobId, token: LeaseToken, report: Ending) -> Result<Settled, LeaseRefusal> {
        let (forgotten, format) = (self.forgotten(job), self.format);
        let Some(row) = self.row(job) else { return Err(LeaseRefusal::UnknownJob { job }) };
        if row.lease.as_ref().is_some_and(|live| live.token == token) {
            let state = match &report {
                Ending::Ack(result) => {
                    row.state = JobState::Completed;
                    row.lease = None;
                    row.has_outrun_cancel = row.cancel_requested && format.has(Feature::CancelsReachDependents);
                    row.cancel_requested = false;
                    if !row.has_outrun_cancel {
                        self.keep_result(job, result);
                    }
                    self.state_changed(job)
                }
                Ending::Fail(_, retry_after_ms, non_retryable) => {
                    self.row(job).unwrap().lost_attempts = 0;
                    self.end_attempt(job, *retry_after_ms, *non_retryable)
                }
            };
            self.row(job).expect("found above").settled = Some((token, report, state));
            return Ok(Settled { state, repeated: false });
        }
        if let Some((_, first, state)) = row.settled.as_ref().filter(|settled| settled.0 == token && !forgotten) {
            if *first == report {
                return Ok(Settled { state: *state, repeated: true });
            }
            return Err(LeaseRefusal::StaleLease { job, token, status: LeaseStatus::SettledOtherwise(*state) });
        }
        Err(self.refusal(job, token))
    }

    pub(super) fn cancel(&mut self, job: JobId) -> Result<CancelOutcome, CancelRefusal> {
        let forgotten = self.forgotten(job);
        let Some(row) = self.row(job) else { return Err(CancelRefusal::UnknownJob { job }) };
        if row.state.is_final() {
            return Ok(CancelOutcome::AlreadyFinished { state: Some(row.state).filter(|_| !forgotten) });
        }
        if row.state == JobState::Running {
            row.cancel_requested = true;
            self.release_period(job);
            return Ok(CancelOutcome::Requested);
        }
        row.state = JobState::Cancelled;
        self.release_period(job);
        self.state_changed(job);
        Ok(CancelOutcome::Cancelled)
    }

    fn tick(&mut self) -> u32 {
        let is_fair = self.format.has(Feature::FairSteps);
        let moves_max = self.bounds.tick_moves_max;
        // With fair steps, each kind of change has its own budget. Otherwise all kinds share one.
        let budget = |moved: u32| if is_fair { moves_max } else { moves_max - moved };
        if is_fair {
            self.drop_ended_periods(moves_max);
        }
        self.workers.retain(|(.., until_ms)| *until_ms > self.now_ms);
        let mut moved = self.move_due_jobs();
        for _ in 0..budget(moved) {
            if self.fire_due() {
                moved += 1;
            }
        }
        moved += self.deliver_signals(budget(moved));
        for _ in 0..budget(moved) {
            if self.expire_starts() {
                moved += 1;
            }
        }
        moved
    }

    fn move_due_jobs(&mut self) -> u32 {
        let mut moved = 0;
        let mut round = VecDeque::new();
        while moved < self.bounds.tick_moves_max {
            if round.is_empty() {
                round = self.next_round();
            }
            let Some(job) = round.pop_front() else { break };
            self.come_due(job);
            moved += 1;
        }
        moved
    }

    /// Returns the due jobs that move next. With fair steps, these are one running job, and then one waiting job of each
    /// queue. Otherwise it is the one job that is longest overdue.
    fn next_round(&self) -> VecDeque<JobId> {
        let is_due = |row: &&ModelJob| row.due_ms().is_some_and(|due_ms| due_ms <= self.now_ms);
        let mut due: Vec<&ModelJob> = self.jobs.iter().filter(is_due).collect();
        due.sort_by_key(|row| (row.due_ms(), row.id));
        if !self.format.has(Feature::FairSteps) {
            return due.iter().take(1).map(|row| row.id).collect();
        }
        let (running, waiting): (Vec<&ModelJob>, _) = due.into_iter().partition(|row| row.state == JobState::Running);
        let mut round: VecDeque<JobId> = running.iter().take(1).map(|row| row.id).collect();
        for (place, row) in waiting.iter().enumerate() {
            if waiting[..place].iter().all(|earlier| earlier.new.queue != row.new.queue) {
                round.push_back(row.id);
            }
        }
        round
    }

    fn come_due(&mut self, job: JobId) {
        let now_ms = self.now_ms;
        let row = self.row(job).expect("it is due");
        if let Some(lease) = &row.lease {
            let is_lost = lease.timeout_at_ms.is_none_or(|at_ms| at_ms > lease.deadline_ms);
            row.lost_attempts = if is_lost { row.lost_attempts + 1 } else { 0 };
            self.end_attempt(job, None, false);
        } else {
            let has_expired = row.expires_ms().is_some_and(|at_ms| at_ms <= now_ms);
            row.state = if has_expired { JobState::Discarded } else { JobState::Available };
            self.state_changed(job);
        }
    }

    fn end_attempt(&mut self, job: JobId, retry_after_ms: Option<u64>, non_retryable: bool) -> JobState {
        let now_ms = self.now_ms;
        let row = self.row(job).expect("running");
        row.lease = None;
        if row.cancel_requested {
            row.cancel_requested = false;
            row.state = JobState::Cancelled;
        } else if non_retryable || row.attempt >= row.new.max_attempts {
            row.state = JobState::Discarded;
        } else {
            row.state = JobState::Retryable;
            let backoff_ms = backoff::delay_ms(row.new.backoff, row.id, row.attempt);
            row.run_at_ms = now_ms + retry_after_ms.unwrap_or(backoff_ms.0);
        }
        self.state_changed(job)
    }

    /// Applies the consequences of a job's new state, and returns that state.
    pub(super) fn state_changed(&mut self, job: JobId) -> JobState {
        self.update_turn(job);
        self.drop_unused_results();
        let next = self.finished + 1;
        let row = self.row(job).expect("changed just now");
        let state = row.state;
        if state.is_final() {
            row.finish_seq = Some(next);
            self.finished = next;
            self.job_finished(job);
        }
        state
    }

    pub(super) fn refusal(&mut self, job: JobId, token: LeaseToken) -> LeaseRefusal {
        let forgotten = self.forgotten(job);
        let Some(row) = self.row(job) else { return LeaseRefusal::UnknownJob { job } };
        let status = match &row.lease {
            Some(live) => LeaseStatus::Leased(live.token),
            None if forgotten => LeaseStatus::FinishedLongAgo,
            None => LeaseStatus::NotLeased(row.state),
        };
        LeaseRefusal::StaleLease { job, token, status }
    }

    pub(super) fn forgotten(&self, job: JobId) -> bool {
        let (finished, recent_max) = (self.finished, self.bounds.recent_max as u64);
        let row = self.jobs.iter().find(|row| row.id == job);
        row.and_then(|row| row.finish_seq).is_some_and(|seq| seq + recent_max <= finished)
    }

    pub(super) fn row(&mut self, job: JobId) -> Option<&mut ModelJob> {
        self.jobs.iter_mut().find(|row| row.id == job)
    }
}

/// Returns the operation as the client requested it.
fn request(op: &Op) -> Op {
    match op {
        Op::Retry(retry) => Op::Retry(Retry::of(retry.job)),
        Op::Claim(claim) => Op::Claim(Claim { round_robin: false, ..claim.clone() }),
        _ => op.clone(),
    }
}
