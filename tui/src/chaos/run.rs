//! Runs `chaos` as a series of rounds. Each round injects faults, heals them and restarts killed nodes. We check that:
//! - jobs (`load`, `audit`), schedules, keys and locks (`checks`) keep their guarantees;
//! - no node exits by itself;
//! - after each round, killed nodes come back and every group elects a leader in time;
//! - all groups are fully healthy after each operator action and at the end;
//! - at the end, all replicas of a group have the same state.
//!
//! With a broken minority there is only one round, which lasts until the last job has finished.
//!
//! Invariants:
//! - however the run ends, its faults are healed and killed nodes are restarted;
//! - disks and members change only in a throwaway cluster.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{FutureExt as _, StreamExt as _, future::LocalBoxFuture, stream::FuturesUnordered};
use raftdeck_admin::{
    command::{Command, Outcome},
    connect::{
        Target, one_node,
        poll::{self, PollResult},
    },
    failure::Failure,
    load::{Clients, Load, LoadEvent, Totals},
    out::Out,
    signals::Signals,
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::Client,
    groups::group_of_queue,
    ids::{GroupId, NodeId},
};
use raftdeck_text::{count, format_duration, ms, now_ms};
use serde::Serialize;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::{
    actions::{ChosenAction, Operator, STATUS_TIMEOUT, back_off, fetch_snapshot, wait_until_healthy},
    audit::{self, FinishTimes},
    checks::{Checked, Checks},
    minority::{self, Minority, MinorityFaults, Probes},
    plan::{self, Kind, PlannedFault, Round},
};

/// How often to poll the nodes for their leader. We poll less often if there are several groups.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Faults expire this long after their round, in case we fail to heal them.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) seed: u64,
    pub(super) length: Duration,
    /// Jobs per second.
    pub(super) rate: u32,
    /// A leader must be elected within this time after each round.
    pub(super) leader_within: Duration,
    /// The timeout for everything else that the cluster must do by itself.
    pub(super) recover_within: Duration,
    pub(super) is_throwaway: bool,
    pub(super) minority: Option<Minority>,
}

/// Everything that happened in a run, for the report. Times are relative to the start.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) cluster: String,
    /// All nodes that were ever in the cluster.
    pub(super) nodes: Vec<String>,
    pub(super) initial_node_count: usize,
    pub(super) groups: usize,
    pub(super) version: String,
    pub(super) started_at_ms: u64,
    pub(super) length: Duration,
    pub(super) faults: Vec<Fault>,
    pub(super) heals: Vec<Heal>,
    /// Leader changes, each with the new leader's name and term, or `None` if there was no leader.
    pub(super) leaders: Vec<(Duration, Option<(String, u64)>)>,
    pub(super) submits: Vec<Submit>,
    /// The times at which jobs finished.
    pub(super) ends: Vec<Duration>,
    /// Measured only with a broken minority.
    pub(super) longest_outage: Option<Duration>,
    pub(super) totals: Totals,
    pub(super) checked: Checked,
    pub(super) violations: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) command: String,
    pub(super) from: Duration,
    pub(super) to: Duration,
    /// The reason why the fault could not be injected, if it failed.
    pub(super) refused: Option<String>,
}

/// The end of a round.
#[derive(Debug)]
pub(super) struct Heal {
    pub(super) at: Duration,
    /// How long it took to elect a leader, or `None` if that timed out.
    pub(super) leader_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Submit {
    pub(super) at: Duration,
    /// The latency, or `None` if there was no reply.
    pub(super) took: Option<Duration>,
}

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    pub(super) passed: bool,
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) groups: usize,
    pub(super) seconds: u64,
    pub(super) faults: BTreeMap<&'static str, usize>,
    pub(super) jobs: Totals,
    pub(super) checked: Checked,
    /// The longest time from the end of a round to the election of a leader.
    pub(super) leader_after_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) longest_outage_ms: Option<u64>,
    pub(super) submit_p50_ms: f64,
    pub(super) submit_p99_ms: f64,
    pub(super) submit_max_ms: f64,
    pub(super) violations: Vec<String>,
}

/// Runs chaos against a cluster until the time is up or a signal arrives.
pub(super) async fn run(
    target: &Target,
    settings: &Settings,
    signals: &mut Signals,
    out: &Out,
) -> Result<Record, Failure> {
    let snapshot = if settings.is_throwaway {
        signals.or("chaos", wait_until_healthy(target, settings.recover_within)).await?
    } else {
        fetch_snapshot(target).await
    };
    let mut record = Record {
        cluster: snapshot.cluster_id().unwrap_or_default(),
        initial_node_count: snapshot.nodes.len(),
        groups: target.file.as_ref().map_or(snapshot.health.groups().len(), |file| file.groups.count),
        version: snapshot.statuses().next().map(|status| status.version.clone()).unwrap_or_default(),
        started_at_ms: now_ms(),
        ..Record::default()
    };
    let MinorityFaults { lasting, afterwards } = match &settings.minority {
        Some(minority) => minority.draw(settings.seed, &snapshot)?,
        None => MinorityFaults::default(),
    };
    let probes = Probes::default();
    let mut rounds = Rounds::new(target, &snapshot, settings, out)?;
    let start = rounds.start;
    let clients = rounds.clients.subscribe();
    let targets = rounds.targets.subscribe();
    let checks = Checks::new(clients.clone(), targets.clone());
    let mut jobs = Jobs {
        load: Load::with_children(clients.clone(), settings.rate, queues(record.groups)),
        clients: &clients,
        settings,
        start,
        started_at_ms: record.started_at_ms,
        submits: Vec::new(),
        ends: Vec::new(),
        finished: FinishTimes::new(),
        audits: FuturesUnordered::new(),
        audited: 0,
        out,
        violations_printed: 0,
        violations: Vec::new(),
    };
    let watching = watch_leader(&targets, start, &mut record.leaders);
    let working = async {
        let faults = async {
            let Some(minority) = &settings.minority else { return jobs.during(&checks, rounds.run()).await };
            // Broken minority: check that the majority keeps serving while the faults last.
            rounds.inject_lasting(&lasting).await?;
            let queues = queues(record.groups);
            let probe_for = |length| probes.run(target, record.groups, &queues, length, minority.max_outage);
            let serving = async {
                jobs.during(&checks, probe_for(settings.length)).await?;
                out.note("the minority stays broken until the last jobs have ended")?;
                jobs.drain().await;
                Ok::<_, Failure>(())
            };
            tokio::select! {
                done = serving => done?,
                why = minority::renew(target, &lasting) => rounds.record_violation(format!("cannot renew {}", why.message())),
            }
            // Heal the minority, and keep probing while it recovers.
            rounds.repair().await;
            rounds.await_leaders().await?;
            tokio::select! {
                // The probes only return on a violation.
                probed = probe_for(Duration::MAX) => return probed,
                back = wait_until_healthy(target, settings.recover_within) => if let Err(why) = back {
                    rounds.record_violation(format!("a broken node has not come back: {}", why.message()));
                    return Ok(());
                },
            }
            // Cut off healthy nodes, to show that the recovered ones can take their place in a quorum.
            rounds.inject_lasting(&afterwards).await?;
            probe_for(Duration::ZERO).await
        };
        let done = tokio::select! {
            done = faults => done,
            _ = signals.next() => Ok(()),
        };
        jobs.load.stop();
        signals.or("chaos", rounds.repair().map(Ok::<_, Failure>)).await?;
        done?;
        out.note("no more faults; waiting for the last jobs to end")?;
        let end = async {
            jobs.finish().await;
            if let Err(why) = checks.finish(settings.recover_within).await {
                rounds.violations.push(format!("schedules and keys cannot be read at the end: {}", why.message()));
            }
            rounds.check_nodes().await;
            Ok::<_, Failure>(())
        };
        signals.or("chaos", end).await
    };
    tokio::select! {
        done = working => done?,
        () = watching => {}
    }
    let checked = Checked { children: jobs.load.children, audited: jobs.audited, ..checks.checked.take() };
    let totals = jobs.load.totals;
    record.longest_outage = settings.minority.is_some().then(|| probes.longest_outage.get());
    let violations =
        [probes.violations.take(), jobs.load.violations, jobs.violations, checks.violations.take(), rounds.violations]
            .concat();
    let Rounds { nodes, faults, heals, .. } = rounds;
    let Jobs { submits, ends, .. } = jobs;
    Ok(Record { nodes, faults, heals, submits, ends, totals, checked, violations, length: start.elapsed(), ..record })
}

/// Returns one queue name for each group that holds jobs.
fn queues(groups: usize) -> Vec<String> {
    // Try many names and keep one per group. Later names overwrite earlier ones, so the lowest number wins.
    let names = (0..100 * groups).rev().map(|number| format!("chaos-{number}"));
    names.map(|name| (group_of_queue(&name, groups), name)).collect::<BTreeMap<_, _>>().into_values().collect()
}

/// Records each change of the leader of group 1.
async fn watch_leader(
    targets: &watch::Receiver<Target>,
    start: Instant,
    leaders: &mut Vec<(Duration, Option<(String, u64)>)>,
) {
    loop {
        let target = targets.borrow().clone();
        let poll_start = Instant::now();
        let snapshot = fetch_snapshot(&target).await;
        let leader = snapshot.leader().map(|leader| (snapshot.name(leader.id()), leader.term));
        if leaders.last().is_none_or(|(_, last)| *last != leader) {
            leaders.push((start.elapsed(), leader));
        }
        back_off(poll_start).await;
        sleep(if snapshot.health.has_several_groups() { 4 * POLL_INTERVAL } else { POLL_INTERVAL }).await;
    }
}

/// Drives the job load, records its timings, and audits finished jobs.
struct Jobs<'a> {
    load: Load,
    clients: &'a Clients,
    settings: &'a Settings,
    start: Instant,
    started_at_ms: u64,
    submits: Vec<Submit>,
    ends: Vec<Duration>,
    /// The jobs for the next audit.
    finished: FinishTimes,
    audits: FuturesUnordered<LocalBoxFuture<'a, Vec<String>>>,
    audited: u64,
    out: &'a Out,
    violations_printed: usize,
    violations: Vec<String>,
}

impl Jobs<'_> {
    /// Runs all workloads until `work` completes.
    async fn during(
        &mut self,
        checks: &Checks,
        work: impl Future<Output = Result<(), Failure>>,
    ) -> Result<(), Failure> {
        let load = async { tokio::join!(checks.run(self.settings.length, self.settings.rate), self.follow(None)) };
        tokio::select! {
            done = work => done,
            _ = load => Ok(()),
        }
    }

    /// Stops submitting, and checks that the remaining jobs finish while the minority is still broken.
    async fn drain(&mut self) {
        self.load.stop();
        self.follow(Some(self.settings.recover_within)).await;
        if self.load.open() > 0 {
            let jobs = count(self.load.open(), "acknowledged job");
            self.violations.push(format!("{jobs} did not end while the minority was broken"));
        }
    }

    /// Processes load events until the load has stopped and all jobs have finished, or `time_limit` passes in silence.
    async fn follow(&mut self, time_limit: Option<Duration>) {
        loop {
            tokio::select! {
                event = timeout(time_limit.unwrap_or(Duration::MAX), self.load.next()) => match event {
                    Ok(Some(event)) => self.record_event(&event),
                    Ok(None) | Err(_) => return,
                },
                Some(found) = self.audits.next() => self.violations.extend(found),
            }
        }
    }

    fn record_event(&mut self, event: &LoadEvent) {
        match *event {
            LoadEvent::Acknowledged { id: _, after } => {
                self.submits.push(Submit { at: self.start.elapsed().saturating_sub(after), took: Some(after) });
            }
            LoadEvent::Unanswered => self.submits.push(Submit { at: self.start.elapsed(), took: None }),
            LoadEvent::Ended { id, finished_at_ms, .. } => {
                self.ends.push(Duration::from_millis(finished_at_ms.saturating_sub(self.started_at_ms)));
                if self.settings.is_throwaway {
                    self.finished.insert(id, finished_at_ms);
                }
            }
            LoadEvent::Gone { .. } | LoadEvent::Waited | LoadEvent::Violation(_) => {}
        }
        for what in &self.load.violations[self.violations_printed..] {
            let _ = self.out.note(&format!("{:>6}  {what}", format_elapsed(self.start.elapsed()))); // Also in the verdict.
        }
        self.violations_printed = self.load.violations.len();
        if self.finished.len() >= audit::JOBS_MAX {
            self.audit();
        }
    }

    fn audit(&mut self) {
        let finished = std::mem::take(&mut self.finished);
        self.audited += finished.len() as u64;
        self.audits.push(audit::run(self.clients, finished, self.settings.recover_within).boxed_local());
    }

    async fn finish(&mut self) {
        self.follow(Some(self.settings.recover_within)).await;
        self.load.give_up();
        self.audit();
        while let Some(found) = self.audits.next().await {
            self.violations.extend(found);
        }
    }
}

/// Runs the rounds: injects and heals the faults, and performs the operator actions around them.
struct Rounds<'a> {
    operator: Operator,
    /// Publishes membership changes to the workloads, since another program may soon reuse a removed node's port.
    targets: watch::Sender<Target>,
    clients: watch::Sender<Arc<Client>>,
    settings: &'a Settings,
    /// All nodes that were ever in the cluster.
    nodes: Vec<String>,
    /// The nodes that we tried to kill and have not restarted yet.
    killed: BTreeSet<String>,
    /// Whether operator actions are allowed. They need a throwaway cluster, and stop after the first failure.
    may_act: bool,
    start: Instant,
    out: &'a Out,
    faults: Vec<Fault>,
    /// The index in `faults` of the first fault that is still active.
    first_active: usize,
    heals: Vec<Heal>,
    violations: Vec<String>,
}

impl<'a> Rounds<'a> {
    fn new(target: &Target, snapshot: &Snapshot, settings: &'a Settings, out: &'a Out) -> Result<Rounds<'a>, Failure> {
        Ok(Rounds {
            operator: Operator::new(target, snapshot, settings.recover_within),
            targets: watch::Sender::new(target.clone()),
            clients: watch::Sender::new(Arc::new(target.client()?)),
            settings,
            nodes: snapshot.nodes.iter().map(|row| row.name.clone()).collect(),
            killed: BTreeSet::new(),
            may_act: settings.is_throwaway,
            start: Instant::now(),
            out,
            faults: Vec::new(),
            first_active: 0,
            heals: Vec::new(),
            violations: Vec::new(),
        })
    }

    async fn run(&mut self) -> Result<(), Failure> {
        for number in 0.. {
            let Settings { seed, length, .. } = *self.settings;
            if self.start.elapsed() >= length {
                break;
            }
            let drawn = if self.may_act { plan::draw_action(seed, number) } else { None };
            let action = drawn.and_then(|action| self.operator.choose(action));
            let index = self.faults.len();
            if let Some(action) = &action {
                self.begin(action).await?;
            }
            let snapshot = fetch_snapshot(&self.operator.target).await;
            let leader = snapshot.selected_group().leader.map(|id| snapshot.name(id));
            let nodes: Vec<String> = snapshot.nodes.iter().map(|row| row.name.clone()).collect();
            let round = plan::draw(seed, number, &nodes, leader.as_deref(), self.operator.target.directory.is_some());
            self.inject(&round).await?;
            sleep(round.duration.min(length.saturating_sub(self.start.elapsed()))).await;
            self.repair().await;
            self.await_leaders().await?;
            if self.may_act
                && let Some(action) = action
            {
                let done = self.operator.finish(&action).await;
                self.faults[index].to = self.start.elapsed();
                self.finish_step(&action, done)?;
            }
            sleep(round.quiet_period).await;
        }
        Ok(())
    }

    async fn begin(&mut self, action: &ChosenAction) -> Result<(), Failure> {
        let from = self.start.elapsed();
        let command = action.describe();
        self.print(&command)?;
        self.faults.push(Fault { kind: action.kind(), command, from, to: from, refused: None });
        let done = self.operator.begin(action).await;
        self.finish_step(action, done)?;
        // Wait for the nodes to respond, since a node that has just started can't accept faults yet.
        self.start_nodes().await;
        Ok(())
    }

    /// Handles the result of one part of an action, and publishes any membership change that it made.
    fn finish_step(&mut self, action: &ChosenAction, done: Result<(), Failure>) -> Result<(), Failure> {
        let target = self.operator.target.clone();
        if target.members != self.targets.borrow().members {
            let new = target.members.iter().filter_map(|member| member.name.clone());
            self.nodes.extend(new.filter(|name| !self.nodes.contains(name)).collect::<Vec<_>>());
            self.clients.send_replace(Arc::new(target.client()?));
            self.targets.send_replace(target);
        }
        if let Err(why) = done {
            self.may_act = false;
            self.record_violation(format!("{}: {}", action.describe(), why.message()));
        }
        Ok(())
    }

    async fn inject(&mut self, round: &Round) -> Result<(), Failure> {
        for (kind, line) in round.faults.iter().flat_map(|f| f.commands.iter().map(|line| (f.kind, line))) {
            let from = self.start.elapsed();
            let mut command = Command::parse(line.split(' '))?;
            if command.duration().is_some() {
                command.set_duration(round.duration + EXPIRY_MARGIN);
            }
            // Record the kill up front, since it may take effect even if the command fails.
            self.killed.extend(line.strip_prefix("kill ").map(str::to_owned));
            let injected = command.run(&self.operator.target).await.and_then(Outcome::complete);
            let refused = injected.err().map(|failure| failure.message().to_owned());
            let why = refused.as_ref().map(|why| format!(": not injected, {why}")).unwrap_or_default();
            self.faults.push(Fault { kind, command: line.clone(), from, to: from, refused });
            self.print(&format!("{line}{why}"))?;
        }
        Ok(())
    }

    /// Injects long-lasting faults. Fails if any is refused, since the run would prove nothing without them.
    async fn inject_lasting(&mut self, faults: &[PlannedFault]) -> Result<(), Failure> {
        for PlannedFault { kind, commands } in faults {
            for line in commands {
                minority::inject(&self.operator.target, line).await?;
                let from = self.start.elapsed();
                self.faults.push(Fault { kind: *kind, command: line.clone(), from, to: from, refused: None });
                self.print(line)?;
            }
        }
        Ok(())
    }

    /// Heals the active faults and restarts killed nodes.
    async fn repair(&mut self) {
        if let Ok(heal) = Command::parse(["heal"]) {
            let _ = heal.run(&self.operator.target).await; // Fails if all nodes are down, leaving no faults.
        }
        self.start_nodes().await;
        let now = self.start.elapsed();
        self.faults[self.first_active..].iter_mut().for_each(|fault| fault.to = now);
        self.first_active = self.faults.len();
    }

    /// Starts any local nodes that aren't running, and waits until all nodes respond.
    async fn start_nodes(&mut self) {
        let _ = self.operator.reload(); // An interrupted action may have changed the cluster file.
        let Some(directory) = self.operator.target.directory.clone() else { return };
        let mut started = BTreeSet::new();
        let all_answer = poll::until(self.settings.recover_within, async || {
            let mut seen = PollResult::Done(());
            for node in &directory.file.nodes {
                let name = &node.name;
                let credentials = directory.credentials.clone().for_cluster(&directory.file.cluster_id);
                let status = one_node::status(&credentials, &node.api.to_string(), STATUS_TIMEOUT).await;
                if status.is_ok() {
                    continue;
                }
                seen = PollResult::NotYet(format!("{name} does not answer after its start"));
                if directory.process(node).is_none() {
                    if !self.killed.remove(name) {
                        self.record_violation(format!("{name} has ended by itself: {}", directory.last_error(node, 0)));
                    }
                    if !started.insert(name) {
                        return Err(format!("{name} does not start"));
                    }
                    directory.start_beside_others(node)?;
                }
            }
            Ok(seen)
        });
        if let Err(why) = all_answer.await {
            self.record_violation(why);
        }
    }

    /// Waits for every group to elect a leader. Time during which no majority responds doesn't count against
    /// `leader_within`, since nodes on an overloaded machine have no chance to hold an election.
    async fn await_leaders(&mut self) -> Result<(), Failure> {
        let healed = Instant::now();
        let at = self.start.elapsed();
        let Settings { leader_within, recover_within, .. } = *self.settings;
        let mut unanswered = Duration::ZERO;
        let mut leaders = BTreeMap::new();
        let leader = loop {
            let poll_start = Instant::now();
            let snapshot = fetch_snapshot(&self.operator.target).await;
            let health = &snapshot.health;
            let groups = health.groups();
            leaders
                .extend(groups.iter().filter_map(|group| Some((group.id, (snapshot.name(group.leader?), group.term)))));
            let leaderless = groups.iter().find(|group| !leaders.contains_key(&group.id));
            if leaderless.is_none()
                && let Some((name, term)) = leaders.get(&GroupId::FIRST)
            {
                break Ok(match leaders.len() {
                    1 => format!("{name} leads in term {term}"),
                    count => format!("all {count} groups have a leader"),
                });
            }
            sleep(LEADER_POLL_INTERVAL.max(poll_start.elapsed())).await;
            if 2 * snapshot.statuses().count() <= snapshot.nodes.len() {
                unanswered += poll_start.elapsed();
            }
            if unanswered >= recover_within {
                break Err(format!("most nodes did not answer for {}", format_duration(recover_within)));
            }
            if healed.elapsed().saturating_sub(unanswered) >= leader_within {
                let of_group = match leaderless {
                    Some(group) if groups.len() > 1 => format!(" of group {}", group.id.0),
                    _ => String::new(),
                };
                break Err(format!("no leader{of_group} within {}", format_duration(leader_within)));
            }
        };
        let after = healed.elapsed();
        self.heals.push(Heal { at, leader_after: leader.is_ok().then_some(after) });
        match leader {
            Ok(leader) => self.print(&format!("healed: {leader}, {} ms later", ms(after)))?,
            Err(why) => self.record_violation(format!("{why} after the faults had ended at {}", format_elapsed(at))),
        }
        Ok(())
    }

    /// Checks that all groups are fully healthy, and that their replicas have the same state.
    async fn check_nodes(&mut self) {
        if let Err(why) = self.operator.wait_until_healthy().await {
            self.record_violation(format!("at the end: {}", why.message()));
        }
        let groups = fetch_snapshot(&self.operator.target).await.health.groups().len();
        for group in GroupId::all(groups) {
            let snapshot =
                fetch_snapshot(&Target { group: (groups > 1).then_some(group), ..self.operator.target.clone() }).await;
            for peer in snapshot.statuses().flat_map(|status| &status.peers).filter(|peer| peer.differs_at > 0) {
                self.record_violation(format!(
                    "{} has another state than the leader of group {}",
                    snapshot.name(NodeId(peer.node)),
                    group.0
                ));
            }
        }
    }

    fn record_violation(&mut self, what: String) {
        let _ = self.print(&what); // A write error will resurface on the next line we print.
        self.violations.push(what);
    }

    fn print(&self, text: &str) -> Result<(), Failure> {
        self.out.note(&format!("{:>6}  {text}", format_elapsed(self.start.elapsed())))
    }
}

/// Formats a time since the start, like `1:05`.
pub(super) fn format_elapsed(time: Duration) -> String {
    format!("{}:{:02}", time.as_secs() / 60, time.as_secs() % 60)
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults = self.faults.values().sum();
        let Totals { submitted, completed, discarded, unanswered, lost, wrong } = self.jobs;
        let result = if self.passed { "passed" } else { "FAILED" };
        writeln!(
            f,
            "{result}: {} in {} s; a leader within {} ms after each",
            count(faults, "fault"),
            self.seconds,
            self.leader_after_ms
        )?;
        writeln!(
            f,
            "jobs: {submitted} acknowledged, {completed} completed, {discarded} discarded (meant to fail), {lost} lost, \
             {wrong} ended in another way, {unanswered} submits without an answer"
        )?;
        writeln!(f, "also checked: {}", self.checked)?;
        if let Some(outage_ms) = self.longest_outage_ms {
            writeln!(f, "longest outage of a group with the minority broken: {outage_ms} ms")?;
        }
        let p50 = self.submit_p50_ms;
        let p99 = self.submit_p99_ms;
        let max = self.submit_max_ms;
        write!(f, "latency of a submit: median {p50} ms, 99 % within {p99} ms, slowest {max} ms")
    }
}

impl Record {
    /// Returns the start, end and leader of each period. The leader is `None` for periods without one.
    pub(super) fn leaderships(&self) -> impl Iterator<Item = (Duration, Duration, Option<&(String, u64)>)> {
        let ends = self.leaders.iter().skip(1).map(|(from, _)| *from).chain([self.length]);
        self.leaders.iter().zip(ends).map(|((from, leader), to)| (*from, to, leader.as_ref()))
    }

    pub(super) fn verdict(&self, seed: u64) -> Verdict {
        let mut faults: BTreeMap<&'static str, usize> = BTreeMap::new();
        for fault in self.faults.iter().filter(|fault| fault.refused.is_none()) {
            *faults.entry(fault.kind.name()).or_default() += 1;
        }
        let mut latencies: Vec<Duration> = self.submits.iter().filter_map(|submit| submit.took).collect();
        latencies.sort_unstable();
        let at = |percent: usize| {
            let latency = latencies.get(latencies.len().saturating_sub(1) * percent / 100);
            // Convert to milliseconds, rounded to one decimal place.
            latency.map_or(0.0, |latency| (latency.as_secs_f64() * 10_000.0).round() / 10.0)
        };
        Verdict {
            passed: self.violations.is_empty(),
            seed,
            nodes: self.initial_node_count,
            groups: self.groups,
            seconds: self.length.as_secs(),
            faults,
            jobs: self.totals,
            checked: self.checked,
            leader_after_ms: self.heals.iter().filter_map(|heal| heal.leader_after).max().map_or(0, ms),
            longest_outage_ms: self.longest_outage.map(ms),
            submit_p50_ms: at(50),
            submit_p99_ms: at(99),
            submit_max_ms: at(100),
            violations: self.violations.clone(),
        }
    }
}
