//! A run of `chaos`, which is a series of rounds: some faults, then none, and killed nodes start again. What is checked:
//! - every acknowledged job ends once, and as it was meant to;
//! - after each round, killed nodes come back, and a leader is elected within a stated time;
//! - at the end, all nodes have the same state.
//!
//! Law: however the run ends, its faults are healed and killed nodes are started.

use std::{
    collections::BTreeMap,
    fmt,
    sync::Arc,
    time::{Duration, Instant},
};

use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::{
    super::Out,
    plan::{self, Kind, Round},
};
use crate::{
    cluster::{
        Target, View,
        wait::{self, Seen},
    },
    commands::{Cluster, Command},
    failure::Failure,
    load::{Load, News, SETTLE_WITHIN, Totals},
    signals::Signals,
    text::{count, format_duration, ms, now_ms},
};

/// How often the nodes are asked for their leader.
const LOOK_EACH: Duration = Duration::from_millis(250);

/// The same while a leader is awaited.
const LEADER_LOOK_EACH: Duration = Duration::from_millis(20);

/// Faults end by themselves this long after their round, if this program cannot heal them.
const SPARE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) seed: u64,
    pub(super) length: Duration,
    /// Jobs per second.
    pub(super) rate: u32,
    /// After each round, a leader is elected within this time.
    pub(super) leader_within: Duration,
}

/// What happened, for the report. Times are since the start.
#[derive(Debug, Default)]
pub(super) struct Record {
    pub(super) cluster: String,
    pub(super) nodes: Vec<String>,
    pub(super) version: String,
    pub(super) started_at_ms: u64,
    pub(super) length: Duration,
    pub(super) faults: Vec<Fault>,
    pub(super) heals: Vec<Heal>,
    /// Changes of the leader: its name and its term, or none.
    pub(super) leaders: Vec<(Duration, Option<(String, u64)>)>,
    pub(super) submits: Vec<Submit>,
    /// When jobs have ended.
    pub(super) ends: Vec<Duration>,
    pub(super) totals: Totals,
    pub(super) violations: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Fault {
    pub(super) kind: Kind,
    pub(super) command: String,
    pub(super) from: Duration,
    pub(super) to: Duration,
    /// Why it was not injected.
    pub(super) refused: Option<String>,
}

/// The end of a round.
#[derive(Debug)]
pub(super) struct Heal {
    pub(super) at: Duration,
    /// None: no leader was elected in time.
    pub(super) leader_after: Option<Duration>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Submit {
    pub(super) at: Duration,
    /// None: no answer.
    pub(super) took: Option<Duration>,
}

#[derive(Debug, Serialize)]
pub(super) struct Verdict {
    pub(super) passed: bool,
    pub(super) seed: u64,
    pub(super) nodes: usize,
    pub(super) seconds: u64,
    pub(super) faults: BTreeMap<&'static str, usize>,
    pub(super) jobs: Totals,
    /// The longest time from the end of a round to the election of a leader.
    pub(super) leader_after_ms: u64,
    pub(super) submit_p50_ms: f64,
    pub(super) submit_p99_ms: f64,
    pub(super) submit_max_ms: f64,
    pub(super) violations: Vec<String>,
}

/// Runs on a cluster until the time is over, or a signal arrives.
pub(super) async fn run(
    target: &Target,
    settings: &Settings,
    signals: &mut Signals,
    out: Out,
) -> Result<Record, Failure> {
    let cluster = Cluster::gather(target).await?;
    cluster.nodes.iter().try_for_each(|node| node.check_faults())?;
    let view = View::gather(target).await;
    let mut record = Record {
        cluster: view.cluster_id().unwrap_or_default(),
        nodes: cluster.nodes.iter().map(|node| node.name.clone()).collect(),
        version: view.statuses().next().map(|status| status.version.clone()).unwrap_or_default(),
        started_at_ms: now_ms(),
        ..Record::default()
    };
    let start = Instant::now();
    let mut load = Load::start(Arc::new(target.client()?), settings.rate);
    let (faults, heals, violations) = {
        let Record { nodes, started_at_ms, leaders, submits, ends, .. } = &mut record;
        let mut jobs = Jobs { start, started_at_ms: *started_at_ms, submits, ends };
        let mut rounds = Rounds::new(target, settings, nodes, start, out);
        let mut watching = std::pin::pin!(watch_leader(target, start, leaders));
        tokio::select! {
            done = rounds.run(signals) => done?,
            () = jobs.follow(&mut load) => {}
            () = &mut watching => {}
        }
        load.stop();
        out.note("no more faults; waiting for the last jobs to end")?;
        tokio::select! {
            () = jobs.follow(&mut load) => {}
            () = &mut watching => {}
            why = signals.next() => return Err(format!("chaos: {why}").into()),
        }
        (rounds.faults, rounds.heals, rounds.violations)
    };
    load.give_up();
    (record.faults, record.heals, record.violations) = (faults, heals, violations);
    record.totals = load.totals;
    record.violations.append(&mut load.violations);
    record.violations.extend(check_nodes(target).await);
    record.length = start.elapsed();
    Ok(record)
}

/// Records each change of leader.
async fn watch_leader(target: &Target, start: Instant, leaders: &mut Vec<(Duration, Option<(String, u64)>)>) {
    let mut looks = interval(LOOK_EACH);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let view = View::gather(target).await;
        let leader = view.leader().map(|leader| (view.name_of(leader.node), leader.term));
        if leaders.last().is_none_or(|(_, last)| *last != leader) {
            leaders.push((start.elapsed(), leader));
        }
    }
}

/// Notes the times of the load.
struct Jobs<'a> {
    start: Instant,
    started_at_ms: u64,
    submits: &'a mut Vec<Submit>,
    ends: &'a mut Vec<Duration>,
}

impl Jobs<'_> {
    /// Runs until no more jobs are submitted, and all have ended or do not end any more.
    async fn follow(&mut self, load: &mut Load) {
        while let Ok(Some(news)) = timeout(SETTLE_WITHIN, load.next()).await {
            match news {
                News::Acknowledged { id: _, after } => {
                    self.submits.push(Submit { at: self.start.elapsed().saturating_sub(after), took: Some(after) });
                }
                News::Unanswered => self.submits.push(Submit { at: self.start.elapsed(), took: None }),
                News::Ended { finished_at_ms, .. } => {
                    self.ends.push(Duration::from_millis(finished_at_ms.saturating_sub(self.started_at_ms)));
                }
                News::Gone { .. } => {}
            }
        }
    }
}

/// All nodes answer, and have the same state.
async fn check_nodes(target: &Target) -> Vec<String> {
    let all = wait::until(SETTLE_WITHIN, async || -> Result<_, String> {
        let view = View::gather(target).await;
        let is_complete = view.rows.iter().all(|row| row.status.is_some());
        Ok(if is_complete { Seen::Done(view) } else { Seen::NotYet(String::new()) })
    });
    let view = match all.await {
        Ok(view) => view,
        Err(_) => View::gather(target).await,
    };
    let silent = view.rows.iter().filter(|row| row.status.is_none());
    let silent = silent.map(|row| format!("{} does not answer at the end", row.name()));
    let peers = view.statuses().flat_map(|status| &status.peers).filter(|peer| peer.differs_at > 0);
    let differ = peers.map(|peer| format!("{} has another state than its leader", view.name_of(peer.node)));
    silent.chain(differ).collect()
}

struct Rounds<'a> {
    target: &'a Target,
    settings: &'a Settings,
    nodes: &'a [String],
    start: Instant,
    out: Out,
    faults: Vec<Fault>,
    heals: Vec<Heal>,
    violations: Vec<String>,
}

impl<'a> Rounds<'a> {
    fn new(target: &'a Target, settings: &'a Settings, nodes: &'a [String], start: Instant, out: Out) -> Rounds<'a> {
        Rounds { target, settings, nodes, start, out, faults: Vec::new(), heals: Vec::new(), violations: Vec::new() }
    }

    async fn run(&mut self, signals: &mut Signals) -> Result<(), Failure> {
        let mut first = 0;
        let done = self.all(signals, &mut first).await;
        if done.is_err() {
            self.repair(first).await;
        }
        done
    }

    /// `first` is the first fault of the round that is under way.
    async fn all(&mut self, signals: &mut Signals, first: &mut usize) -> Result<(), Failure> {
        for number in 0.. {
            let left = self.settings.length.saturating_sub(self.start.elapsed());
            if left.is_zero() {
                break;
            }
            let view = View::gather(self.target).await;
            let leader = view.leader_id().map(|id| view.name_of(id));
            let can_restart = self.target.folder.is_some();
            let round = plan::draw(self.settings.seed, number, self.nodes, leader.as_deref(), can_restart);
            *first = self.faults.len();
            self.inject(&round).await?;
            let mut is_interrupted = pause(round.lasts.min(left), signals).await;
            self.repair(*first).await;
            self.await_leader().await?;
            is_interrupted = is_interrupted || pause(round.calm, signals).await;
            if is_interrupted {
                break;
            }
        }
        Ok(())
    }

    async fn inject(&mut self, round: &Round) -> Result<(), Failure> {
        for (kind, line) in round.faults.iter().flat_map(|f| f.commands.iter().map(|line| (f.kind, line))) {
            let from = self.start.elapsed();
            let mut command = Command::parse(line.split(' '))?;
            if command.duration().is_some() {
                command.set_duration(round.lasts + SPARE);
            }
            let refused = command.run(self.target).await.err().map(|failure| failure.message().to_owned());
            let why = refused.as_ref().map(|why| format!(": not injected, {why}")).unwrap_or_default();
            self.faults.push(Fault { kind, command: line.clone(), from, to: from, refused });
            self.say(&format!("{line}{why}"))?;
        }
        Ok(())
    }

    /// Ends the faults from `first` on, and starts killed nodes.
    async fn repair(&mut self, first: usize) {
        // Fails if every node is down: then none has a fault.
        let _ = self.command("heal").await;
        for fault in first..self.faults.len() {
            let Fault { command, refused, .. } = &self.faults[fault];
            if let Some(node) = command.strip_prefix("kill ").filter(|_| refused.is_none()) {
                let restart = format!("restart {node}");
                if let Err(failure) = self.command(&restart).await {
                    self.violations.push(format!("{restart}: {}", failure.message()));
                }
            }
        }
        let to = self.start.elapsed();
        self.faults[first..].iter_mut().for_each(|fault| fault.to = to);
    }

    async fn command(&self, line: &str) -> Result<(), Failure> {
        Command::parse(line.split(' '))?.run(self.target).await.map(drop)
    }

    /// Nodes that do not answer have no time to elect a leader, as on an overloaded machine: that time does not count.
    async fn await_leader(&mut self) -> Result<(), Failure> {
        let (healed, at) = (Instant::now(), self.start.elapsed());
        let mut unanswered = Duration::ZERO;
        let leader = loop {
            let asked = Instant::now();
            let view = View::gather(self.target).await;
            if let Some(leader) = view.leader() {
                break Ok(format!("{} leads in term {}", view.name_of(leader.node), leader.term));
            }
            sleep(LEADER_LOOK_EACH).await;
            if 2 * view.statuses().count() <= view.rows.len() {
                unanswered += asked.elapsed();
            }
            let within = self.settings.leader_within;
            if unanswered >= SETTLE_WITHIN {
                break Err(format!("most nodes did not answer for {}", format_duration(SETTLE_WITHIN)));
            }
            if healed.elapsed().saturating_sub(unanswered) >= within {
                break Err(format!("no leader within {}", format_duration(within)));
            }
        };
        let after = healed.elapsed();
        self.heals.push(Heal { at, leader_after: leader.is_ok().then_some(after) });
        match leader {
            Ok(leader) => self.say(&format!("healed: {leader}, {} ms later", ms(after))),
            Err(why) => {
                let text = format!("{why} after the faults had ended at {}", since(at));
                self.violations.push(text.clone());
                self.say(&text)
            }
        }
    }

    fn say(&self, text: &str) -> Result<(), Failure> {
        self.out.note(&format!("{:>6}  {text}", since(self.start.elapsed())))
    }
}

/// Waits. Returns true if a signal arrived before.
async fn pause(length: Duration, signals: &mut Signals) -> bool {
    tokio::select! {
        () = sleep(length) => false,
        _ = signals.next() => true,
    }
}

/// A time since the start: `1:05`.
pub(super) fn since(time: Duration) -> String {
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
        let (p50, p99, max) = (self.submit_p50_ms, self.submit_p99_ms, self.submit_max_ms);
        write!(f, "latency of a submit: median {p50} ms, 99 % within {p99} ms, slowest {max} ms")
    }
}

impl Record {
    /// Each leader and its period; none: there was no leader.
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
            latency.map_or(0.0, |latency| (latency.as_secs_f64() * 10_000.0).round() / 10.0)
        };
        Verdict {
            passed: self.violations.is_empty(),
            seed,
            nodes: self.nodes.len(),
            seconds: self.length.as_secs(),
            faults,
            jobs: self.totals,
            leader_after_ms: self.heals.iter().filter_map(|heal| heal.leader_after).max().map_or(0, ms),
            submit_p50_ms: at(50),
            submit_p99_ms: at(99),
            submit_max_ms: at(100),
            violations: self.violations.clone(),
        }
    }
}
