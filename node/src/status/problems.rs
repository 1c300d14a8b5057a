//! Samples this node once a second and applies the `raftdeck_diagnosis` rules to find problems. Connection failures are
//! detected in `transport` instead.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    sync::atomic::Ordering,
    time::{Duration, SystemTime},
};

use futures_util::future::join_all;
use raftdeck_diagnosis::{
    Kind,
    capacity::{Capacity, Forecast},
    clock_steps::ClockSteps,
    credentials::explain_missing_workers,
    node::{NodeSample, blame_failed_jobs},
    pauses::Pauses,
    queues::Scan,
    replica::{FollowerSample, ReplicaHistory, ReplicaSample},
    waiting::{Executors, Inspection},
};
use raftdeck_jobs::JobState;
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::{Index, NodeId, RoleKind};
use raftdeck_replica::{
    group::Replica,
    status::{add_statistics, awaited_voters, named_queues},
};
use raftdeck_shared::{
    cluster::{Address, BUILT_IN_HANDLERS},
    cluster_time,
    wire::shortfall::Reason,
    wire::{Downtime, Latency, LinkState, Problem, ProblemCause, QueueStatus},
};
use raftdeck_types::{LogTime, Millis, Uptime, WallTime, duration::millis};
use raftdeck_users::Users;
use tokio::{
    net::lookup_host,
    time::{Instant, timeout},
};

use super::{
    capacities::{self, DataDirectory},
    metrics::Source,
};
use crate::{
    api::StateDb,
    context::{GroupContext, NodeContext},
    handle::ReplicaState,
};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);
const LED_QUEUES_MAX: usize = 20;

/// Per-group state that carries over between rounds.
#[derive(Default)]
struct GroupMonitor {
    history: ReplicaHistory,
    scan: Scan,
    /// When this node last resumed after being paused.
    woke_at: Option<Instant>,
}

#[derive(Default)]
struct GroupReport {
    problems: Vec<Problem>,
    /// Problems with the group's data, as reported by the leader when that is another node.
    copied: Vec<Problem>,
    queues: Vec<QueueStatus>,
    capacities: Vec<Capacity>,
}

/// Runs the diagnosis loop until the node stops.
pub(crate) async fn watch(source: Source, state_dbs: Vec<StateDb>, data: PathBuf) {
    let context = &source.groups[0];
    let mut monitors: Vec<GroupMonitor> = source.groups.iter().map(|_| GroupMonitor::default()).collect();
    let mut directory = DataDirectory::new(data);
    let mut forecast = Forecast::default();
    let mut pauses = Pauses::default();
    let mut failed_bytes = 0;
    let uptime = || Uptime(millis(context.started.elapsed()));
    let mut clock_steps = ClockSteps::new(wall_ms(), uptime(), log_ahead_ms(&source).await);
    let crashes = restore(context).await;
    loop {
        for record in clock_steps.read(context.node.0, wall_ms(), uptime()) {
            context.journal.add(&record);
        }
        let files = directory.sizes().await.with_segments(state_dbs[0].store.segments.usage());
        let Some(sample) = node_sample(&source, files.set_aside_bytes, &crashes).await else { return };
        let is_expired = sample.certificate_left_ms == Some(Millis::ZERO);
        if context.links.has_expired_certificate.swap(is_expired, Ordering::Relaxed) != is_expired {
            join_all(context.handles.iter().map(|handle| handle.set_certificate_expired(context.node, is_expired)))
                .await;
        }
        let mut copied = Vec::new();
        let mut found = sample.problems();
        let mut table = vec![capacities::disk_capacity(files, sample.disk_space)];
        let mut queues = Vec::new();
        // Examine one group at a time, so that other work can run in between.
        for (group, slot) in source.groups.iter().zip(&mut monitors) {
            let mut monitor = std::mem::take(slot);
            let own = Arc::clone(group);
            let query = group.handle.query(move |replica, _| (monitor.examine(&own, replica), monitor));
            let Ok((report, monitor)) = query.await else { return };
            *slot = monitor;
            // A removed node's replicas are expected to be out of contact, so do not report that.
            if !sample.is_removed {
                found.extend(report.problems);
                copied.extend(report.copied);
            }
            queues.extend(report.queues);
            table.extend(report.capacities);
        }
        // If the process was paused, this round's samples are misleading. Discard them.
        if let Some(pause) = pauses.before_sample(cluster_time::unix_ms()) {
            context.problems.tracker().discount(pause.length_ms);
            for monitor in &mut monitors {
                monitor.woke_at = Some(cluster_time::now());
            }
            cluster_time::sleep(SAMPLE_INTERVAL).await;
            continue;
        }
        found.extend(forecast.problems(&table, uptime()));
        if let Some(problem) = found.iter_mut().find(|it| matches!(Kind::of(it), Kind::LowDisk | Kind::DiskFilling)) {
            failed_bytes = capacities::failed_bytes(&state_dbs).await.unwrap_or(failed_bytes);
            blame_failed_jobs(problem, failed_bytes, files.bytes, sample.disk_space);
        }
        *context.problems.capacities() = table;
        found.extend(context.book.members().iter().filter_map(|member| context.links.problem(NodeId(member.node))));
        found.retain(|problem| !is_expected(context, problem));
        found.extend(super::file_differences::problems(context, source.tls.as_deref()));
        add_refusals(&mut found, context.observer.counts.refusals.problems());
        add_access_problems(context, &mut found);
        for problem in found.iter_mut().filter(|problem| problem.node == 0) {
            problem.node = context.node.0;
        }
        for record in context.problems.update(found, copied, &context.book) {
            context.journal.add(&record);
        }
        context.problems.leaders().wants_workers =
            monitors.len() > 1 && monitors.iter().any(|monitor| monitor.scan.needs_other_groups());

        queues.sort_by_key(|queue| Reverse(queue.count(JobState::Available) + queue.count(JobState::Running)));
        queues.truncate(LED_QUEUES_MAX);
        *context.led_queues.lock().expect("no holder panics") = queues;
        cluster_time::sleep(SAMPLE_INTERVAL).await;
    }
}

/// Returns how far the time of the newest applied entry is ahead of this node's clock.
async fn log_ahead_ms(source: &Source) -> Millis {
    let times = join_all(source.groups.iter().map(|group| group.handle.query(|replica, _| replica.machine().now())));
    times.await.into_iter().flatten().max().map_or(Millis::ZERO, |log_ms| log_ms - cluster_time::unix_ms())
}

/// Returns whether a problem only says that a drained node is down. It was drained so that it can be stopped.
pub(super) fn is_expected(context: &NodeContext, problem: &Problem) -> bool {
    let kind = Kind::of(problem);
    let table = context.table.borrow();
    let is_drained = table.as_ref().is_some_and(|table| table.is_drained(NodeId(problem.node)));
    is_drained && (kind.is_connection_failure() || matches!(kind, Kind::Silent | Kind::FollowerBehind))
}

/// Restores the problems that were still open when the node last stopped, and returns its past crashes.
async fn restore(context: &NodeContext) -> Vec<Downtime> {
    let past = timeout(JOURNAL_TIMEOUT, context.journal.past_events()).await.unwrap_or_default();
    let mut tracker = context.problems.tracker();
    // Skip records from release 0.4.0, which have no severity. That release left resolved problems open.
    let changes = past.iter().filter_map(|record| record.problem.as_ref());
    for change in changes.filter(|change| change.problem.as_ref().is_some_and(|problem| problem.critical.is_some())) {
        tracker.restore(change, wall_ms());
        context.observer.counts.refusals.credentials().restore(change);
    }
    past.iter().filter_map(|record| record.downtime).filter(|downtime| downtime.crashed).collect()
}

/// Reports a problem if our host name resolves to loopback while other nodes are on other machines.
pub(crate) async fn check_loopback_name(context: Arc<NodeContext>, (name, bound): (Address, SocketAddr)) {
    let found = join_all(context.book.known().into_iter().map(|other| lookup_host(other.peer))).await;
    if found.into_iter().flatten().flatten().any(|address| !address.ip().is_loopback()) {
        let detail = format!("{} resolves to loopback on its own machine, so it listens on {bound} only", name.host());
        context.problems.add_permanent(Kind::Cause(ProblemCause::LoopbackName).problem(context.node.0, detail));
    }
}

/// Describes the nodes' built-in workers and their handlers, for explaining why a job is waiting.
pub(crate) fn executors(context: &NodeContext) -> Executors {
    let file = Arc::clone(&context.current_file.borrow());
    let timeouts_ms = file
        .handlers
        .iter()
        .filter_map(|(name, handler)| Some((name.clone(), Millis(handler.timeout_ms?))))
        .collect::<BTreeMap<_, _>>();
    if context.cluster.executor.concurrency == 0 {
        return Executors { timeouts_ms, ..Executors::default() };
    }
    let own = file.handlers.iter().filter(|(_, handler)| !handler.external).map(|(name, _)| name.clone());
    Executors {
        names: context.book.members().into_iter().map(|member| member.name).collect(),
        handlers: own.chain(BUILT_IN_HANDLERS.map(str::to_owned)).collect(),
        unavailable: context.unavailable_handlers.borrow().clone(),
        timeouts_ms,
    }
}

/// Collects the node-wide measurements for the diagnosis. Returns `None` if the node is stopping.
async fn node_sample(source: &Source, set_aside_bytes: u64, crashes: &[Downtime]) -> Option<NodeSample> {
    let context = &source.groups[0];
    let clock_ahead_ms = context.handle.query(|replica, _| replica.clock_off_by_ms()).await.ok()?;
    let median_ms = |latency: Option<Latency>| Millis(latency.map_or(0, |latency| latency.p50_us / 1000));
    // Do not count the deliberate delay of slow motion. A commit may wait for one round trip and then take another.
    let intended_ms = Millis(4 * context.cluster.timing.message_delay_ms);
    let unintended_ms = |latency| median_ms(latency) - intended_ms;
    let round_trip = |peer: u64| Some((peer, unintended_ms(Some(context.links.recent_round_trips(NodeId(peer))?))));
    let validity = source.tls.as_ref().map(|tls| tls.expires().duration_since(SystemTime::now()).unwrap_or_default());
    Some(NodeSample {
        node: context.node.0,
        now: wall_ms(),
        crashes: crashes.to_vec(),
        disk_space: context.free_space.last_measurement(),
        median_fsync_ms: median_ms(context.latencies.fsync.statistics()),
        pending_fsync_ms: context.latencies.fsync.in_flight().map_or(Millis::ZERO, Millis::from),
        median_commit_ms: unintended_ms(context.latencies.commit.statistics()),
        median_round_trips_ms: context.book.known().iter().filter_map(|peer| round_trip(peer.node)).collect(),
        election_timeout_ms: Millis(context.cluster.timing.election_min_ms),
        clock_ahead_ms,
        backup_age_ms: context.last_backup.at_ms().map(|at_ms| wall_ms() - at_ms),
        monitored_ms: context.problems.first_scrape.get().map_or(Millis::ZERO, |first| Millis::from(first.elapsed())),
        certificate_left_ms: validity.map(Millis::from),
        set_aside_bytes,
        reload_error: context.reloader.error(),
        unavailable_handlers: context.unavailable_handlers.borrow().clone(),
        is_removed: *context.is_removed.borrow(),
        predates_recovery: source
            .groups
            .iter()
            .any(|group| group.handle.replica_state().borrow().condition.predates_recovery()),
        has_faults: !context.faults.active().is_empty(),
    })
}

impl GroupMonitor {
    /// Finds one group's problems. Only the leader scans the jobs. Other replicas copy the leader's findings.
    fn examine(&mut self, context: &GroupContext, replica: &Replica) -> GroupReport {
        let leads = replica.raft().role() == RoleKind::Leader;
        if !leads && !has_replica(context) {
            return GroupReport::default();
        }
        let has_groups = context.handles.len() > 1;
        let mut problems = self.history.problems(&replica_sample(context, replica, self.woke_at));
        let mut queues = Vec::new();
        let known = context.problems.tracker().of_group(context.group.0);
        let from_leader = context.problems.leaders().problems.remove(&context.group);
        let mut copied = Vec::new();
        // A new leader's jobs are only up to date once it has applied an entry from its own term.
        let raft = replica.raft();
        if leads
            && raft.has_recent_contact()
            && raft.log().term_at(Index(replica.machine().applied())) == Some(raft.term())
        {
            let jobs = &replica.machine().service().jobs;
            let elsewhere = &context.problems.workers_outside(context.group);
            // Skip the scan while the cluster is on hold, since jobs are supposed to wait then.
            if !replica.machine().service().placement.is_held() {
                problems.extend(self.scan.step(
                    Inspection { jobs, executors: &executors(context), elsewhere, now: cluster_time::unix_ms() },
                    &known,
                ));
            }
            if has_groups {
                let mut busiest = context.busiest.lock().expect("no holder panics");
                queues = named_queues(jobs, busiest.refresh(jobs).iter().take(LED_QUEUES_MAX));
                add_statistics(&mut queues, replica, cluster_time::unix_ms());
            }
        } else {
            self.scan = Scan::default();
            copied = from_leader.unwrap_or(known);
        }
        if cluster_time::is_controlled() {
            // The rules use cluster time, but a problem's start time is reported in wall-clock time.
            for problem in problems.iter_mut().filter(|problem| problem.since_ms > 0) {
                let age_ms = cluster_time::unix_ms() - LogTime(problem.since_ms);
                problem.since_ms = (wall_ms() - age_ms).0;
            }
        }
        if has_groups {
            problems.iter_mut().for_each(|problem| problem.group = context.group.0);
        }
        let capacities = if leads { capacities::group_capacities(context, replica) } else { Vec::new() };
        GroupReport { problems, copied, queues, capacities }
    }
}

/// Adds problems with clients' tokens and certificates, except for disabled users.
fn add_access_problems(context: &GroupContext, found: &mut Vec<Problem>) {
    let users = context.handle.users();
    let mut credentials = context.observer.counts.refusals.credentials();
    credentials.forget_disabled_users(|name| users.is_disabled(name));
    explain_missing_workers(found, |name| {
        let revoked = || credentials.is_revoked(name).then_some("has a revoked token");
        users.is_disabled(name).then_some("is disabled").or_else(revoked)
    });
    found.extend(credentials.problems(&locked_out(&users), wall_ms()));
    let tokens = BTreeSet::from_iter(users.iter().flat_map(|(_, user)| &user.tokens).map(|token| token.hash));
    context.observer.counts.refusals.token_uses().retain(|hash, _| tokens.contains(hash));
}

/// Returns the names whose certificates have all expired and that have no valid token either.
fn locked_out(users: &Users) -> BTreeSet<String> {
    let now = wall_ms();
    let expired =
        users.certificates().unexpired(WallTime::ZERO).filter(|(_, certificate)| certificate.expires_ms <= now);
    let mut names = expired.map(|(name, _)| name.to_string()).collect::<BTreeSet<_>>();
    for (name, _) in users.certificates().unexpired(now) {
        names.remove(name.as_str());
    }
    names.retain(|name| users.get(name).is_none_or(|user| user.tokens.iter().all(|token| token.expires_ms <= now)));
    names
}

/// Returns whether this node should have a replica of the group. Without a placement table, every node has one.
pub(crate) fn has_replica(context: &GroupContext) -> bool {
    let table = context.table.borrow();
    let row = table.as_ref().and_then(|table| table.groups().get(&context.group));
    row.is_none_or(|row| row.replicas.contains(&context.node))
}

/// Adds the problems of refused requests, except for users whose share already has a warning with its figures.
fn add_refusals(found: &mut Vec<Problem>, refusals: Vec<Problem>) {
    for refusal in refusals {
        let is_same = |known: &Problem| known.user == refusal.user && Kind::of(known) == Kind::of(&refusal);
        if refusal.user.is_empty() || !found.iter().any(is_same) {
            found.push(refusal);
        }
    }
}

/// Collects a replica's measurements for the diagnosis. A leader adds those of its followers.
fn replica_sample(context: &GroupContext, replica: &Replica, woke_at: Option<Instant>) -> ReplicaSample {
    let raft = replica.raft();
    let ReplicaState { health, transferred_term, .. } = *context.handle.replica_state().borrow();
    let connected =
        raft.membership().members().into_iter().filter(|peer| context.links.state(*peer) != LinkState::Down);
    let mut sample = ReplicaSample {
        node: context.node.0,
        now: cluster_time::unix_ms(),
        term: raft.term().0,
        is_transferred: transferred_term == raft.term().0,
        commit: raft.commit().0,
        is_out_of_touch: !raft.has_recent_contact() && raft.membership().contains(context.node),
        condition: replica.condition(),
        corrupt_records: health.corrupt_records,
        jobs_deleted_early: health.jobs_deleted_early,
        oversized_snapshot_bytes: health.oversized_snapshot_bytes,
        connection_failures: connected.map(|peer| context.links.failures(peer)).sum(),
        ..ReplicaSample::default()
    };
    if raft.role() != RoleKind::Leader {
        return sample;
    }
    let awake = woke_at.map_or(Duration::MAX, |at| cluster_time::now() - at);
    for (node, view) in raft.followers() {
        // Followers do not talk to each other, so a new leader can only measure silence since its election.
        let last_message = context.links.since_last_contact(node);
        let raft_silence =
            view.last_contact_ticks_ago.map(|ticks| Duration::from_millis(ticks * context.cluster.timing.tick_ms));
        // The Raft core forgets its last contacts after a pause. Fall back to the link's, but exclude the pause itself,
        // when no message could arrive.
        let silence = raft_silence.unwrap_or(last_message.unwrap_or_default().min(awake));
        sample.followers.push(FollowerSample {
            node: node.0,
            matched: view.matched.0,
            silent_ms: Millis::from(silence),
            is_loading_snapshot: view.snapshot_offset.is_some() && health.stuck_follower != Some(node),
            needs_snapshot: view.needs_snapshot,
            differs_at: replica.differing().get(&node).map(|index| index.0),
        });
    }
    sample.commit_stalled_ms = replica.progress().commit_stalled_ms();
    sample.voters = raft.membership().voters.iter().map(|node| node.0).collect();
    let short = replica.shortfalls().filter(|(node, _)| raft.membership().voters.contains(node));
    let awaited = awaited_voters(raft).map(|node| (node, Reason::Data));
    sample.missing_voters = short.chain(awaited).map(|(node, reason)| (node.0, reason)).collect();
    let memory = replica.memory_use();
    sample.refuses_for_memory_of = memory.reaches_percent(100).then_some(memory.node.0);
    sample.full_store = replica.machine().service().keys.full(context.effective_file().keys.store_bytes());
    sample.is_held = replica.machine().service().placement.is_held();
    sample.refuses_for_disk_of = replica.lacks_disk_space().map(|node| node.0);
    sample
}
