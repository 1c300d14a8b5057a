//! `raftdeck sim`: runs a simulated cluster. The same seed always gives the same run.
//!
//! Given a file, it plays that scenario and prints the transcript. Otherwise it runs many seeds with random faults on
//! all cores, and prints a summary. If a seed violates an invariant, we shrink the run to the faults needed to trigger
//! the violation, and print a command that reproduces it.
//!
//! On a terminal, a scenario or a single seed is shown in the console instead.

pub(crate) mod simulation;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    io::{self, IsTerminal as _},
    ops::{ControlFlow, RangeInclusive},
    sync::Mutex,
    time::{Duration, Instant},
};

use clap::Args;
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs},
    failure::Failure,
    out::Out,
    scenario::library,
};
use raftdeck_console::{self, io::settings::ConsoleArgs};
use raftdeck_shared::groups::GROUPS_MAX;
use raftdeck_sim::{ANY_GROUPS, SwarmOptions, run_seeds, shrink};
use raftdeck_text::count;
use serde::Serialize;

use crate::with_console::WithConsole;

#[derive(Debug, Args)]
pub struct Sim {
    /// Scenario file or built-in scenario; omit it to run seeds. On a terminal, you can pause and step in the console
    file: Option<String>,
    /// Seed of the scenario [default: 1]; without a scenario, run only this seed
    #[arg(long)]
    seed: Option<u64>,
    /// Seeds to run, both ends included
    #[arg(long, value_name = "A..B", default_value = "1..100", value_parser = seeds, conflicts_with = "seed")]
    seeds: RangeInclusive<u64>,
    /// Simulated seconds with faults, per seed
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: u64,
    /// Nodes at the start [default: 3 to 7, by seed; with several groups, 3 to 20]
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=50))]
    nodes: Option<u8>,
    /// Number of Raft groups, or `any` to let the seed pick 1 to 16. With several, nodes come and go and replicas move
    #[arg(long, default_value_t = 1, value_parser = groups, conflicts_with = "file")]
    groups: usize,
    /// Inject only the faults with these numbers, as printed after shrinking a failing seed
    #[arg(long, value_name = "N,..", value_delimiter = ',')]
    only: Option<Vec<u32>>,
    /// Do not reduce failing seeds to the faults they need
    #[arg(long)]
    no_shrink: bool,
    /// Print the events of each seed to stderr
    #[arg(long)]
    trace: bool,
}

impl Execute for WithConsole<Sim> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InChild;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.args, self.for_own_cluster()?, &context.out).await
    }
}

fn seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let range = text.split_once("..").and_then(|(first, last)| Some(first.parse().ok()?..=last.parse().ok()?));
    let range = range.filter(|range: &RangeInclusive<u64>| !range.is_empty());
    range.ok_or_else(|| "expected a range of seeds such as 1..100".to_owned())
}

fn groups(text: &str) -> Result<usize, String> {
    let count = text.parse().ok().filter(|count| (1..=GROUPS_MAX).contains(count));
    count.or((text == "any").then_some(ANY_GROUPS)).ok_or_else(|| format!("expected 1 to {GROUPS_MAX}, or any"))
}

/// Maximum number of failing seeds to shrink, since shrinking takes many runs.
const SHRUNK_MAX: usize = 3;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Maximum number of runs to spend on shrinking one seed.
const SHRINK_TRIES_MAX: usize = 200;

async fn run(args: &Sim, console_args: &ConsoleArgs, out: &Out) -> Result<Outcome, Failure> {
    let has_console = io::stdout().is_terminal() && io::stdin().is_terminal() && !out.json && !args.trace;
    let simulation = match (&args.file, args.seed) {
        (Some(file), seed) => {
            let text = library::read(file)?;
            let seed = seed.unwrap_or(1);
            let failed = |e: &dyn Display| format!("{file}: {e}");
            let scenario = crate::scenario::check::parse(file, &text, &console_args.verbs, out)?;
            if !has_console {
                let transcript = raftdeck_sim::rewrite(&text, seed).map_err(|e| failed(&e))?;
                return Ok(Outcome::new(&transcript.lines().collect::<Vec<_>>(), transcript.trim_end().to_owned()));
            }
            simulation::of_scenario(scenario, seed, format!("raftdeck sim {file} --seed {seed}"))
        }
        (None, Some(seed)) if has_console && args.groups == 1 => {
            let options = options(args);
            let again = repeat_command(args, seed, options.only.as_ref());
            simulation::of_seed(seed, options, again)
        }
        (None, Some(seed)) => return swarm(args, &(seed..=seed)),
        (None, None) => return swarm(args, &args.seeds),
    };
    Outcome::after_handover(raftdeck_console::simulate(simulation, console_args).await)
}

fn options(args: &Sim) -> SwarmOptions {
    let only = args.only.as_ref().map(|only| only.iter().copied().collect());
    SwarmOptions {
        seconds: args.seconds,
        nodes: args.nodes.map(u64::from),
        groups: args.groups,
        only,
        transcript: args.trace,
    }
}

#[derive(Serialize)]
struct SwarmReport<'a> {
    seeds: usize,
    simulated_s: u64,
    wall_s: f64,
    events: u64,
    elections: u64,
    acknowledged: u64,
    jobs: u64,
    faults: BTreeMap<&'a str, u64>,
    reached: BTreeMap<&'a str, u64>,
    violations: Vec<FailedSeed>,
}

#[derive(Serialize)]
struct FailedSeed {
    seed: u64,
    /// The invariant that was violated.
    law: String,
    /// How many faults took effect.
    faults: usize,
    /// How many faults are left after shrinking.
    needed: Option<usize>,
    /// The command line that reproduces the failure.
    again: String,
}

/// Runs a range of seeds with random faults. Fails if any seed violates an invariant.
fn swarm(args: &Sim, seeds: &RangeInclusive<u64>) -> Result<Outcome, Failure> {
    let started = Instant::now();
    let options = options(args);
    // The number of finished seeds, the number of failed seeds, and when we last reported progress.
    let progress = Mutex::new((0_u64, 0_u64, started));
    let outcomes = run_seeds(seeds.clone(), &options, |outcome| {
        let (done, broken, reported_at) = &mut *progress.lock().expect("no holder panics");
        *done += 1;
        *broken += u64::from(outcome.violation.is_some());
        if reported_at.elapsed() >= PROGRESS_INTERVAL {
            *reported_at = Instant::now();
            let all = seeds.end() - seeds.start() + 1;
            eprintln!("{done} of {all} seeds after {} s; {broken} violated an invariant", started.elapsed().as_secs());
        }
        ControlFlow::Continue(())
    });
    let wall_s = started.elapsed().as_secs_f64();
    outcomes.iter().flat_map(|outcome| &outcome.transcript).for_each(|line| eprintln!("{line}"));
    let total = |counter: fn(&raftdeck_sim::Outcome) -> u64| outcomes.iter().map(counter).sum::<u64>();
    let simulated_s = total(|outcome| outcome.counts.simulated_us) / 1_000_000;
    let acknowledged = total(|outcome| outcome.counts.acknowledged);
    let jobs = total(|outcome| outcome.counts.jobs);
    let (mut faults, mut reached) = (BTreeMap::<&str, u64>::new(), BTreeMap::<&str, u64>::new());
    for counts in outcomes.iter().map(|outcome| &outcome.counts) {
        counts.faults.iter().for_each(|(kind, times)| *faults.entry(kind).or_default() += times);
        counts.reached.iter().for_each(|(kind, times)| *reached.entry(kind).or_default() += times);
    }
    let elections = reached.get("elected").copied().unwrap_or_default();
    let mut violations = Vec::new();
    for (outcome, violation) in outcomes.iter().filter_map(|outcome| Some((outcome, outcome.violation.as_ref()?))) {
        let seed = outcome.seed;
        let shrinks = !args.no_shrink && args.only.is_none() && violations.len() < SHRUNK_MAX;
        let needed = shrinks.then(|| shrink(outcome, &options, SHRINK_TRIES_MAX));
        let again = repeat_command(args, seed, needed.as_ref().or(options.only.as_ref()));
        violations.push(FailedSeed {
            seed,
            law: violation.to_string(),
            faults: outcome.counts.injected.len(),
            needed: needed.map(|needed| needed.len()),
            again,
        });
    }
    let lines = Vec::from_iter(violations.iter().map(|FailedSeed { seed, law, .. }| format!("seed {seed}: {law}")));
    let failed = violations.first().map(|first| format!("{}; again: {}", lines[0], first.again));
    let seeds = count(outcomes.len(), "seed");
    let simulated = format!("{seeds}, {simulated_s} s simulated in {wall_s:.1} s");
    let list = |counts: &BTreeMap<&str, u64>| {
        counts.iter().map(|(kind, times)| format!("{kind} {times}")).collect::<Vec<_>>().join(", ")
    };
    let verdict = if lines.is_empty() { "no invariant was broken".to_owned() } else { lines.join("\n") };
    let text = format!(
        "{simulated}: {elections} elections, {acknowledged} requests acknowledged, {jobs} jobs\n\
         faults: {}\nreached: {}\n{verdict}",
        list(&faults),
        list(&reached)
    );
    let events = total(|outcome| outcome.counts.events);
    let report = SwarmReport {
        seeds: outcomes.len(),
        simulated_s,
        wall_s,
        events,
        elections,
        acknowledged,
        jobs,
        faults,
        reached,
        violations,
    };
    Ok(Outcome { failed, ..Outcome::new(&report, text) })
}

fn repeat_command(args: &Sim, seed: u64, only: Option<&BTreeSet<u32>>) -> String {
    let groups = match args.groups {
        1 => String::new(),
        ANY_GROUPS => " --groups any".into(),
        groups => format!(" --groups {groups}"),
    };
    let nodes = args.nodes.map(|n| format!(" --nodes {n}")).unwrap_or_default();
    let only = only.map(|only| only.iter().map(u32::to_string).collect::<Vec<_>>().join(","));
    let only = only.filter(|only| !only.is_empty()).map(|only| format!(" --only {only}")).unwrap_or_default();
    format!("raftdeck sim --seeds {seed}..{seed} --seconds {}{nodes}{groups}{only}", args.seconds)
}
