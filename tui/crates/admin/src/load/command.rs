//! `load`: puts a light, mixed load on a running cluster, and tracks every acknowledged job until it finishes.

use std::{future::pending, sync::Arc, time::Duration};

use anyhow::Context as _;
use clap::Args;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_text::{clock, count, now_ms, values};
use serde::Serialize;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::{Load, LoadEvent, Totals};
use crate::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Risk, Roles, Shown, Statuses, roles},
    connect::CALL_TIMEOUT,
    failure::Failure,
    jobs::text::count_jobs,
    out::Out,
    signals::Signals,
};

/// Repeat the table header after this many rows.
const ROWS_PER_HEADER: u64 = 20;

#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Jobs per second
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Stop after this long [default: when interrupted]
    #[arg(long = "for", value_name = "DURATION", value_parser = values::duration)]
    length: Option<Duration>,
}

impl Change for LoadArgs {
    const ROLES: Roles = roles::SUBMITTERS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<Snapshot>;
    type Plan = ();

    fn risk(&self) -> Risk {
        Risk::Harmless
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        context.for_preview(async { context.target()?.snapshot().await }).await
    }

    fn plan(&self, _: &Snapshot, cluster: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(cluster) = cluster else { return Ok(((), Preview::default())) };
        let end = self
            .length
            .map_or("until it is stopped".to_owned(), |length| format!("for {}", values::format_duration(length)));
        let after = format!("{} jobs a second arrive, {end}; some fail on purpose", self.rate);
        Ok(((), Preview::new("Submit test jobs?", cluster.quorum(), after)))
    }

    async fn apply(&self, (): Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        let target = context.target()?;
        let out = &context.out;
        let mut signals = Signals::of(&target.caller).context("load")?;
        // Make one call first, so that we fail at once if the cluster is unreachable or refuses us.
        target.interactive_client()?.members(CALL_TIMEOUT).await?;
        let mut load = Load::start(Arc::new(target.client()?), self.rate);
        let until = async {
            tokio::select! {
                _ = signals.next() => {}
                () = async { match self.length { Some(length) => sleep(length).await, None => pending().await } } => {}
            }
        };
        watch(&mut load, until, out).await?;
        out.note(&format!("no more submits; waiting for {} to end", count(load.open(), "job")))?;
        tokio::select! {
            () = load.finish() => {}
            why = signals.next() => return Err(format!("load: {why}").into()),
        }
        Ok(conclude("load", &load))
    }
}

/// What happened in one second.
#[derive(Debug, Default, Serialize)]
struct SecondStats {
    at_ms: u64,
    submitted: u64,
    ended: u64,
    unanswered: u64,
    /// The number of acknowledged but unfinished jobs at the end of the second.
    open: usize,
    submit_p50_ms: Option<f64>,
    submit_max_ms: Option<f64>,
    #[serde(skip)]
    latencies: Vec<Duration>,
}

impl SecondStats {
    fn add(&mut self, event: &LoadEvent) {
        match event {
            LoadEvent::Acknowledged { after, .. } => {
                self.submitted += 1;
                self.latencies.push(*after);
            }
            LoadEvent::Unanswered => self.unanswered += 1,
            LoadEvent::Ended { .. } | LoadEvent::Gone { .. } => self.ended += 1,
            LoadEvent::Waited | LoadEvent::Violation(_) => {}
        }
    }

    /// Completes the second's statistics with the time, the number of unfinished jobs, and the latency figures.
    fn finish(mut self, open: usize) -> SecondStats {
        self.at_ms = now_ms();
        self.open = open;
        self.latencies.sort_unstable();
        // Convert to milliseconds, rounded to one decimal place.
        let ms = |latency: &Duration| (latency.as_secs_f64() * 10_000.0).round() / 10.0;
        self.submit_p50_ms = self.latencies.get(self.latencies.len() / 2).map(ms);
        self.submit_max_ms = self.latencies.last().map(ms);
        self
    }

    fn print(&self, row: u64, out: &Out) -> Result<(), Failure> {
        if row.is_multiple_of(ROWS_PER_HEADER) {
            out.note("TIME (UTC)    SUBMITTED  ENDED   OPEN  UNANSWERED  SUBMIT MEDIAN   SLOWEST")?;
        }
        let SecondStats { at_ms, submitted, ended, unanswered, open, .. } = self;
        let ms = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
        let p50 = ms(self.submit_p50_ms);
        let max = ms(self.submit_max_ms);
        out.print(self, || {
            format!("{}  {submitted:>9}  {ended:>5}  {open:>5}  {unanswered:>10}  {p50:>13}  {max:>8}", clock(*at_ms))
        })
    }
}

/// Prints one line per second until `until` completes.
async fn watch(load: &mut Load, until: impl Future<Output = ()>, out: &Out) -> Result<(), Failure> {
    let mut until = std::pin::pin!(until);
    let mut seconds = interval(Duration::from_secs(1));
    seconds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // An interval's first tick completes immediately, so skip it.
    seconds.tick().await;
    let mut second = SecondStats::default();
    let mut rows = 0;
    loop {
        tokio::select! {
            Some(event) = load.next() => second.add(&event),
            _ = seconds.tick() => {
                std::mem::take(&mut second).finish(load.open()).print(rows, out)?;
                rows += 1;
            }
            () = &mut until => return Ok(()),
        }
    }
}

/// Reports the load's totals. The outcome is a failure if any job was lost or ended unexpectedly.
pub fn conclude(command: &str, load: &Load) -> Outcome {
    let Totals { submitted, completed, discarded, unanswered, lost, wrong } = load.totals;
    let failed =
        load.violations.first().map(|first| format!("{command}: {} of {submitted} jobs: {first}", lost + wrong));
    let open = if unanswered == 0 { String::new() } else { format!(", {unanswered} submits without an answer") };
    let wrong = if wrong == 0 { String::new() } else { format!(", {wrong} ended in another way") };
    let submitted = count_jobs(submitted);
    let text = format!(
        "{command}: {submitted} submitted, {completed} completed, {discarded} discarded (meant to fail){wrong}{open}, lost {lost}"
    );
    Outcome { failed, ..Outcome::new(&load.totals, text) }
}
