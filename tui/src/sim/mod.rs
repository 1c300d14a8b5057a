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
    command::{self, ANYBODY, Context, Execute, Impact, Roles, Runs},
    failure::Failure,
    out::Out,
    scenario::library,
};
use raftdeck_console::{self, io::settings::ConsoleArgs};
use raftdeck_shared::groups::GROUPS_MAX;
use raftdeck_sim::{ANY_GROUPS, Outcome, SwarmOptions, run_seeds, shrink};
use raftdeck_text::count;
use serde_json::json;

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

    async fn run(&self, context: &Context) -> Result<command::Outcome, Failure> {
        run(&self.args, self.for_own_cluster()?, &context.out).await?;
        Ok(command::Outcome::PRINTED)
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

const PROGRESS_EACH: Duration = Duration::from_secs(5);

/// Maximum number of runs to spend on shrinking one seed.
const SHRINK_TRIES_MAX: usize = 200;

async fn run(args: &Sim, console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    let has_console = io::stdout().is_terminal() && io::stdin().is_terminal() && !out.json && !args.trace;
    let simulation = match (&args.file, args.seed) {
        (Some(file), seed) => {
            let (text, seed) = (library::read(file)?, seed.unwrap_or(1));
            let failed = |e: &dyn Display| format!("{file}: {e}");
            let scenario = crate::scenario::check::parse(file, &text, &console_args.verbs, out)?;
            if !has_console {
                let transcript = raftdeck_sim::rewrite(&text, seed).map_err(|e| failed(&e))?;
                return out.print(&transcript.lines().collect::<Vec<_>>(), || transcript.trim_end().to_owned());
            }
            simulation::of_scenario(scenario, seed, format!("raftdeck sim {file} --seed {seed}"))
        }
        (None, Some(seed)) if has_console && args.groups == 1 => {
            let options = options(args);
            let again = again(args, seed, options.only.as_ref());
            simulation::of_seed(seed, options, again)
        }
        (None, Some(seed)) => return swarm(args, &(seed..=seed), out),
        (None, None) => return swarm(args, &args.seeds, out),
    };
    Ok(raftdeck_console::simulate(simulation, console_args).await?)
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

/// Runs a range of seeds with random faults, and prints a summary. Fails if any seed violates an invariant.
fn swarm(args: &Sim, seeds: &RangeInclusive<u64>, out: &Out) -> Result<(), Failure> {
    let started = Instant::now();
    let options = options(args);
    // The number of finished seeds, the number of failed seeds, and when we last reported progress.
    let progress = Mutex::new((0_u64, 0_u64, started));
    let outcomes = run_seeds(seeds.clone(), &options, |outcome| {
        let (done, broken, reported_at) = &mut *progress.lock().expect("no holder panics");
        *done += 1;
        *broken += u64::from(outcome.violation.is_some());
        if reported_at.elapsed() >= PROGRESS_EACH {
            *reported_at = Instant::now();
            let all = seeds.end() - seeds.start() + 1;
            eprintln!("{done} of {all} seeds after {} s; {broken} violated an invariant", started.elapsed().as_secs());
        }
        ControlFlow::Continue(())
    });
    let wall_s = started.elapsed().as_secs_f64();
    outcomes.iter().flat_map(|outcome| &outcome.transcript).for_each(|line| eprintln!("{line}"));
    let total = |of: fn(&Outcome) -> u64| outcomes.iter().map(of).sum::<u64>();
    let simulated_s = total(|outcome| outcome.counts.simulated_us) / 1_000_000;
    let (acknowledged, jobs) = (total(|outcome| outcome.counts.acknowledged), total(|outcome| outcome.counts.jobs));
    let (mut faults, mut reached) = (BTreeMap::<&str, u64>::new(), BTreeMap::<&str, u64>::new());
    for counts in outcomes.iter().map(|outcome| &outcome.counts) {
        counts.faults.iter().for_each(|(kind, times)| *faults.entry(kind).or_default() += times);
        counts.reached.iter().for_each(|(kind, times)| *reached.entry(kind).or_default() += times);
    }
    let elections = reached.get("elected").copied().unwrap_or_default();
    let (mut violations, mut lines) = (Vec::new(), Vec::new());
    let mut failure = None;
    for (outcome, violation) in outcomes.iter().filter_map(|outcome| Some((outcome, outcome.violation.as_ref()?))) {
        let (seed, violation) = (outcome.seed, violation.to_string());
        let shrinks = !args.no_shrink && args.only.is_none() && violations.len() < SHRUNK_MAX;
        let needed = shrinks.then(|| shrink(outcome, &options, SHRINK_TRIES_MAX));
        let again = again(args, seed, needed.as_ref().or(options.only.as_ref()));
        lines.push(format!("seed {seed}: {violation}"));
        failure.get_or_insert(format!("seed {seed}: {violation}; again: {again}"));
        violations.push(json!({
            "seed": seed,
            "law": violation,
            "faults": outcome.counts.injected.len(), // Only those that took effect.
            "needed": needed.map(|needed| needed.len()),
            "again": again,
        }));
    }
    let json = json!({
        "seeds": outcomes.len(),
        "simulated_s": simulated_s,
        "wall_s": wall_s,
        "events": total(|outcome| outcome.counts.events),
        "elections": elections,
        "acknowledged": acknowledged,
        "jobs": jobs,
        "faults": faults,
        "reached": reached,
        "violations": violations,
    });
    out.print(&json, || {
        let seeds = count(outcomes.len(), "seed");
        let simulated = format!("{seeds}, {simulated_s} s simulated in {wall_s:.1} s");
        let list = |counts: &BTreeMap<&str, u64>| {
            counts.iter().map(|(kind, times)| format!("{kind} {times}")).collect::<Vec<_>>().join(", ")
        };
        let verdict = if lines.is_empty() { "no invariant was broken".to_owned() } else { lines.join("\n") };
        format!(
            "{simulated}: {elections} elections, {acknowledged} requests acknowledged, {jobs} jobs\n\
             faults: {}\nreached: {}\n{verdict}",
            list(&faults),
            list(&reached)
        )
    })?;
    failure.map_or(Ok(()), |why| Err(why.into()))
}

/// Returns the command line that reproduces a seed.
fn again(args: &Sim, seed: u64, only: Option<&BTreeSet<u32>>) -> String {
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
