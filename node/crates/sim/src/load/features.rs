//! A client that exercises job options, queue limits, worker registration, users and schedules.
//!
//! The client has its own queue. Before each request, it checks the state of the target node with [`Features::check`],
//! and uses that state to choose the request. The other clients complete or fail the jobs that it claims.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroU64,
};

use raftdeck_jobs::{
    ChangeJob, ChangeSchedule, Claim, ClaimTerms, Condition, ForgetTask, Free, FreeCursor, Heartbeat, HistoryKind,
    IfExists, IfFailed, Job, JobChange, JobId, JobOption, JobState, Jobs, Lease, Name, NewJob, Op, QueueLimits, Quiet,
    Register, Release, Reply, ResourceKind, ScheduleChange, SendEvent, SetLimits, SetShare, Share, Submit, Task,
    Unique, Until,
};
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Applied, Machine, Ticket};
use raftdeck_state_machine::SessionOwner;
use raftdeck_types::{LogTime, Millis};
use rand::{RngExt as _, rngs::StdRng, seq::IteratorRandom as _};

use super::{LEASE_MS_MAX, operator::each_second};
use crate::{
    cluster::{Cluster, ask::UNDECLARED},
    violation::Violation,
};

/// The queue and the handler of this client's jobs.
const QUEUE: &str = "featured";
/// Some workers declare their task for this queue instead.
const OTHER_QUEUE: &str = "elsewhere";
const EVENT: &str = "go";
const LABEL: &str = "gpu";
const USERS: [&str; 2] = ["ann", "bob"];

/// The highest limit that this client sets on its queue's running jobs.
const RUNNING_MAX: u32 = 4;

/// The highest share (a user's quota of live jobs) that this client sets. Only the first user submits jobs, and only
/// once it has a share.
const SHARE_MAX: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Features {
    pending: BTreeMap<Ticket, (Op, Option<&'static str>)>,
    /// The numbers of the current worker and the current schedule.
    worker: u32,
    schedule: u32,
    /// The workers that were told to be quiet (to take no more jobs), each with the index of that entry. They stay
    /// quiet for good.
    quiet: BTreeMap<Name, u64>,
    /// The entry of each worker's last registration.
    registered: BTreeMap<Name, u64>,
    /// The index of the entry that paused the current schedule.
    paused: Option<u64>,
    /// The index of the last entry that sent the event.
    event_index: u64,
    /// The parent of each job that has one.
    parents: BTreeMap<JobId, JobId>,
}

impl Features {
    /// Returns a fresh client, whose worker and schedule names have not been used before.
    pub(super) fn successor(&self) -> Features {
        Features { worker: self.worker + 2, schedule: self.schedule + 1, ..Features::default() }
    }

    /// Checks a node's state, and sends it a random request.
    pub(super) fn send_random_request(
        &mut self,
        cluster: &mut Cluster,
        node: NodeId,
        rng: &mut StdRng,
    ) -> Result<Option<(Ticket, Op)>, Violation> {
        let Some(machine) = cluster.replica(node).map(|replica| replica.machine()) else { return Ok(None) };
        self.check(machine)
            .map_err(|(invariant, job)| Violation::Feature { invariant, evidence: format!("job {job} on {node}") })?;
        let (op, user) = self.draw(&machine.service().jobs, rng);
        let ticket = match user {
            Some(user) => cluster.request_as(node, user, op.clone())?,
            None => cluster.request(node, op.clone())?,
        };
        self.pending.insert(ticket, (op.clone(), user));
        Ok(Some((ticket, op)))
    }

    /// Chooses a random operation, and the user who sends it, if any.
    fn draw(&mut self, jobs: &Jobs, rng: &mut StdRng) -> (Op, Option<&'static str>) {
        let worker = Name::from(format!("w{}", self.worker));
        let own_jobs = || jobs.live().filter(|job| job.queue == QUEUE);
        let first_user_leases = own_jobs().filter_map(|job| {
            let lease = job.lease.as_ref().filter(|lease| lease.worker.starts_with(USERS[0]))?;
            Some(Lease { job: job.id, token: lease.token })
        });
        let round_robin = rng.random_bool(0.5);
        let terms = ClaimTerms { as_declared: true, reports_timeouts: rng.random_bool(0.5) };
        let claim = |worker| {
            let queues = vec![QUEUE.into()];
            let handlers = vec![QUEUE.into()];
            Op::Claim(Claim { worker, queues, handlers, max_jobs: 3, lease_ms: Millis(1_500), round_robin, terms })
        };
        let is_limited = jobs.queue_limits(QUEUE) != QueueLimits::default();
        // The first operation always sets the queue's limit, which `check` relies on.
        let op = match (if is_limited { rng.random_range(0..28) } else { 0 }, own_jobs().choose(rng)) {
            (0, _) => {
                let limits = QueueLimits { running: Some(rng.random_range(2..=RUNNING_MAX)), ..QueueLimits::default() };
                Op::SetLimits(SetLimits { queue: QUEUE.into(), limits })
            }
            (1..3, Some(job)) => {
                let usual = if job.state == JobState::Suspended { JobChange::Unsuspend } else { JobChange::Suspend };
                Op::ChangeJob(ChangeJob {
                    job: job.id,
                    change: if rng.random_bool(0.3) { JobChange::Terminate } else { usual },
                })
            }
            (1..9, parent) => Op::Submit(submit(parent.as_deref(), rng)),
            // Sometimes claim as the previous worker, which may be quiet by now.
            (9..12, _) => claim(format!("w{}", self.worker.saturating_sub(rng.random_range(0..2))).into()),
            (12, _) => return (claim(worker), Some(USERS[0])),
            (13, _) => {
                let heartbeat =
                    Heartbeat { leases: first_user_leases.take(1).collect(), lease_ms: Millis(LEASE_MS_MAX) };
                return (Op::Heartbeat(heartbeat), USERS.into_iter().choose(rng));
            }
            (14, _) => return (Op::OPEN_SESSION, USERS.into_iter().choose(rng)),
            (15, _) => Op::SendEvent(SendEvent { event: EVENT.into() }),
            (16..18, _) if jobs.workers().any(|(name, ..)| name == worker) => {
                self.worker += 1;
                Op::Quiet(Quiet { worker, quiet: true })
            }
            (16..18, _) => {
                let handlers = vec![format!("{UNDECLARED}-known").into(), QUEUE.into()];
                let queue = if self.worker % 4 == 3 { OTHER_QUEUE } else { QUEUE };
                let tasks = vec![Task { handler: QUEUE.into(), queue: queue.into(), ..Task::default() }];
                let labels = [(LABEL.into(), 1)].into();
                Op::Register(Register { worker, handlers, labels, stopping: false, tasks })
            }
            (18, _) => {
                let handler =
                    format!("{UNDECLARED}-{}", if rng.random_bool(0.5) { "known" } else { "mistyped" }).into();
                Op::Submit(Submit::of(vec![NewJob { handler, queue: UNDECLARED.into(), ..NewJob::default() }]))
            }
            (22..25, parent) if jobs.share(USERS[0]).jobs.is_some() => {
                return (Op::Submit(submit(parent.as_deref(), rng)), Some(USERS[0]));
            }
            (25, _) if rng.random_bool(0.7) => {
                let from =
                    if rng.random_bool(0.2) { FreeCursor::default() } else { FreeCursor::JobsBefore(JobId(u64::MAX)) };
                Op::Free(Free { user: USERS[0].into(), terminates_jobs: true, from })
            }
            (22..26, _) => {
                let share = Share { memory_bytes: None, jobs: Some(rng.random_range(1..=SHARE_MAX)) };
                Op::SetShare(SetShare { user: USERS[0].into(), share })
            }
            (26, _) => Op::ForgetTask(ForgetTask { handler: QUEUE.into(), queue: OTHER_QUEUE.into() }),
            (27, _) => {
                let leases = first_user_leases.take(1).collect();
                let release = Release { leases, delay_ms: Millis(1_000), misfit: Some("unknown argument".into()) };
                return (Op::Release(release), Some(USERS[0]));
            }
            _ => self.draw_for_schedule(jobs, rng),
        };
        (op, None)
    }

    fn schedule_name(&self) -> Name {
        format!("s{}", self.schedule).into()
    }

    /// Chooses the next schedule operation. Each schedule is created, paused, and changed once more before we move on.
    fn draw_for_schedule(&mut self, jobs: &Jobs, rng: &mut StdRng) -> Op {
        let name = self.schedule_name();
        let change = match jobs.schedule(&name) {
            None => {
                let mut set = each_second(&name);
                set.schedule.extras.every_s = NonZeroU64::new(rng.random_range(0..2));
                return set.into();
            }
            Some((_, state)) if state.paused.is_none() || rng.random_bool(0.5) => {
                ScheduleChange::Pause { note: String::new() }
            }
            Some(_) => {
                self.schedule += 1;
                self.paused = None;
                let from_ms = jobs.schedule_history(&name).last().map_or(0, |(time_ms, _)| time_ms.0);
                match rng.random_range(0..3) {
                    0 => ScheduleChange::Resume,
                    1 => ScheduleChange::Remove,
                    _ => ScheduleChange::Backfill { from_ms: LogTime(from_ms), until_ms: LogTime(from_ms + 3_000) },
                }
            }
        };
        Op::ChangeSchedule(ChangeSchedule { name, change })
    }

    pub(super) fn handle_answer(&mut self, ticket: Ticket, applied: &Applied) -> Result<(), Violation> {
        let Some((op, user)) = self.pending.remove(&ticket) else { return Ok(()) };
        let broken =
            |invariant| Err(Violation::Feature { invariant, evidence: format!("{op} by {user:?} got {applied:?}") });
        match (&op, &applied.reply) {
            (Op::Quiet(quiet), Reply::Worker(Ok(true))) => _ = self.quiet.insert(quiet.worker.clone(), applied.index.0),
            (Op::Register(register), Reply::Worker(Ok(_))) => {
                self.registered.insert(register.worker.clone(), applied.index.0);
            }
            (Op::Release(_), Reply::Released(settled))
                if settled.iter().flatten().any(|job| job.state == JobState::Discarded) =>
            {
                return broken("a job whose arguments do not fit waits for another worker");
            }
            (Op::SendEvent(_), Reply::EventSent { .. }) => self.event_index = self.event_index.max(applied.index.0),
            (Op::ChangeSchedule(change), Reply::Scheduled(Ok(_))) if change.name == self.schedule_name() => {
                self.paused.get_or_insert(applied.index.0);
            }
            (Op::Submit(submit), Reply::Submitted(Ok(submitted))) => {
                if let [JobOption::After { job, .. }] = submit.jobs[0].1[..] {
                    self.parents.insert(submitted[0].id, job);
                }
            }
            (Op::ChangeJob(ChangeJob { change: JobChange::Terminate, .. }), Reply::JobChanged(Ok(state)))
                if !state.is_final() =>
            {
                return broken("a job that is terminated has finished");
            }
            (Op::Heartbeat(_), Reply::Heartbeats(renewed))
                if user == Some(USERS[1]) && renewed.iter().any(Result::is_ok) =>
            {
                return broken("a lease serves only its user");
            }
            (_, Reply::SessionOpened { session }) if Some(session.owner()) != user.map(SessionOwner::named) => {
                return broken("a session belongs to the user that opened it");
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns the entry by which a worker had declared its task for this queue, if that still holds.
    fn declared_at(&self, jobs: &Jobs, worker: &str, queue: &str) -> Option<u64> {
        let is_declared = jobs.queue_of_task(worker, QUEUE).is_some_and(|declared| declared == queue);
        // A registration that is still on its way may be the one that has declared the task.
        let is_pending = self.pending.values().any(|(op, _)| matches!(op, Op::Register(new) if new.worker == worker));
        if is_declared && !is_pending { self.registered.get(worker).copied() } else { None }
    }

    /// Checks the invariants. On failure, returns the broken invariant and the job that shows it.
    fn check(&self, machine: &Machine) -> Result<(), (&'static str, JobId)> {
        let jobs = &machine.service().jobs;
        let schedule = self.schedule_name();
        let mut running = 0;
        let mut keys = BTreeSet::new();
        let mut labelled = BTreeSet::new();
        let mut unique = BTreeSet::new();
        let live = Vec::from_iter(jobs.live());
        check_share(jobs, &live)?;
        for job in &live {
            let invariant = |invariant, holds: bool| if holds { Ok(()) } else { Err((invariant, job.id)) };
            let last = |what| job.history.iter().rfind(|event| event.what == what).map(|event| event.index);
            // A retry by the operator overrides whatever the job was waiting for.
            let is_retried = last(HistoryKind::Retried).is_some() || job.history_dropped > 0;
            let is_suspension = |what| matches!(what, HistoryKind::Suspended | HistoryKind::Snoozed);
            // Look for a claim directly after a suspension or snooze. The numbers reveal gaps where history was
            // dropped.
            let mut pairs = job.numbered_events().zip(job.numbered_events().skip(1));
            let is_claimed_while_suspended = pairs.any(|((number, event), (next_number, next))| {
                next_number == number + 1 && is_suspension(event.what) && next.what == HistoryKind::Claimed
            });
            invariant("a suspended or snoozed job is not claimed", !is_claimed_while_suspended)?;
            let is_late = job.handler == schedule && self.paused.is_some_and(|index| job.submit_index > index);
            invariant("a paused schedule submits nothing", !is_late)?;
            invariant("a job has a known handler", job.queue != UNDECLARED || jobs.has_handler(&job.handler))?;
            if job.queue != QUEUE {
                continue;
            }
            let was_event_sent = job.submit_index < self.event_index && self.event_index <= machine.applied();
            let awaits_event = job.conditions().any(|condition| matches!(condition, Condition::Event(_)));
            invariant("an event reaches the jobs that wait for it", !(was_event_sent && awaits_event))?;
            let parent = self.parents.get(&job.id).and_then(|parent| jobs.job(*parent));
            let was_never_retried = |parent: &Job| {
                parent.history_dropped == 0 && parent.history.iter().all(|event| event.what != HistoryKind::Retried)
            };
            let must_wait = parent.is_some_and(|parent| !parent.state.is_final() && was_never_retried(&parent));
            invariant("a job waits for its parent", !must_wait || is_retried || job.state == JobState::Blocked)?;
            for option in job.options.iter() {
                match (option, &job.lease) {
                    (JobOption::Unique(Unique { key, .. }), _) if !is_retried => {
                        invariant("one job has a unique key", unique.insert(key))?;
                    }
                    (JobOption::Key(key), Some(_)) => invariant("one job of a key runs at a time", keys.insert(key))?,
                    (JobOption::Needs(_), Some(lease)) => {
                        invariant(
                            "a label limits its jobs",
                            !lease.worker.contains('/') && labelled.insert(&lease.worker),
                        )?;
                    }
                    _ => {}
                }
            }
            if let Some(lease) = &job.lease {
                running += 1;
                invariant("a queue runs no more jobs than its limit", running <= RUNNING_MAX)?;
                // Once a worker's registration expires, it is no longer quiet and can claim jobs again.
                let is_known = jobs.workers().any(|(name, ..)| name == lease.worker);
                // Tokens grow with the log index, so a higher token means that the job was claimed after the worker
                // became quiet.
                let is_quiet =
                    is_known && self.quiet.get(&lease.worker).is_some_and(|index| lease.token > jobs.token_at(*index));
                invariant("a quiet worker gets no job", !is_quiet)?;
                let declared_at = self.declared_at(jobs, &lease.worker, OTHER_QUEUE);
                let is_of_other_queue = declared_at.is_some_and(|index| lease.token > jobs.token_at(index));
                invariant("a worker takes a task only from the queue that it declares", !is_of_other_queue)?;
            }
        }
        Ok(())
    }
}

/// Checks that the first user's usage matches their live jobs, and stays within their share.
fn check_share(jobs: &Jobs, live: &[std::sync::Arc<Job>]) -> Result<(), (&'static str, JobId)> {
    let own_jobs = Vec::from_iter(live.iter().filter(|job| job.options.owner().is_some_and(|owner| owner == USERS[0])));
    let newest = own_jobs.last().map_or(JobId(0), |job| job.id);
    if jobs.usage(USERS[0]).of(ResourceKind::Jobs).count != own_jobs.len() as u64 {
        return Err(("a user is charged for exactly its live jobs", newest));
    }
    // Retries can exceed the share, because only the leader checks them and it ignores those in flight.
    let was_never_retried =
        |job: &Job| job.history_dropped == 0 && job.history.iter().all(|event| event.what != HistoryKind::Retried);
    if own_jobs.iter().filter(|job| was_never_retried(job)).count() as u64 > SHARE_MAX {
        return Err(("a user submits no more jobs than its share", newest));
    }
    Ok(())
}

/// Builds a submit of one or two jobs with the same random option.
fn submit(parent: Option<&Job>, rng: &mut StdRng) -> Submit {
    let key = Name::from(format!("k{}", rng.random_range(0..3)));
    let option = match (rng.random_range(0..7), parent) {
        (0, Some(parent)) => JobOption::After { job: parent.id, if_failed: IfFailed::Cancel },
        (1, _) => JobOption::Unique(Unique { key, until: Until::Finished, if_exists: IfExists::Return }),
        (2, _) => JobOption::Event(EVENT.into()),
        (3, _) => JobOption::Needs(LABEL.into()),
        (4, _) => JobOption::Batch(key),
        (5, _) => JobOption::Expires { after_ms: Millis(2_000) },
        _ => JobOption::Key(key),
    };
    let job = NewJob { queue: QUEUE.into(), handler: QUEUE.into(), ..NewJob::default() };
    Submit::with_options(vec![(job, vec![option]); rng.random_range(1..3)])
}
