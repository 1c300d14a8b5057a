//! `scenario`: plays a scenario on a running cluster. A scenario is a script of faults, commands and expectations, and
//! the command fails if an expectation is not met.

pub(crate) mod check;

use std::{sync::Arc, time::Instant};

use clap::Args;
use raftdeck_admin::{
    command::{
        ActionKind, Change, Context, Impact, Outcome, Preview, Risk, Roles, Runs, Shown, Statuses, roles, verbs::Verbs,
    },
    connect::Target,
    failure::Failure,
    list::{Columns, Row, column, table},
    out::Out,
    scenario::{
        library, play,
        support::{check, waits_for_leader},
    },
    signals::Signals,
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_scenario::statement::{Line, NodeAction, Scenario, Statement};
use raftdeck_shared::{cluster::Timing, ids::NodeId};
use raftdeck_text::{count, ms};
use serde::Serialize;

use crate::with_console::WithConsole;

#[derive(Clone, Debug, Args)]
pub struct RunScenario {
    /// Scenario file, or the name of a built-in scenario; omit it to list the built-in scenarios
    #[arg(value_name = "FILE|NAME")]
    scenario: Option<String>,
}

/// A parsed scenario, and the status of the cluster to run it on.
pub struct Loaded {
    name: String,
    scenario: Scenario,
    is_built_in: bool,
    snapshot: Snapshot,
    quorum: String,
}

impl Change for WithConsole<RunScenario> {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InChild;
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<Arc<Loaded>>;
    /// `None` if no scenario was named, in which case we list the built-in ones.
    type Plan = Option<Arc<Loaded>>;

    fn risk(&self) -> Risk {
        if self.args.scenario.is_some() { Risk::Ordinary } else { Risk::ReadOnly }
    }

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        let Some(name) = &self.args.scenario else { return Ok(None) };
        let text = library::read(name)?;
        let scenario = self::check::parse(name, &text, &self.console_args.verbs, &context.out)?;
        check(&scenario).map_err(|error| format!("{name}: {error}"))?;
        let target = context.named_target()?;
        let snapshot = target.snapshot().await?;
        let is_built_in = library::is_built_in(&text);
        let quorum = snapshot.quorum();
        Ok(Some(Arc::new(Loaded { name: name.clone(), scenario, is_built_in, snapshot, quorum })))
    }

    fn plan(&self, _: &Snapshot, loaded: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let Some(Loaded { name, scenario, is_built_in, snapshot, quorum }) = loaded.as_deref() else {
            return Ok((None, Preview::new("List the scenarios?", "", "nothing changes")));
        };
        check_cluster_matches(scenario, snapshot).map_err(|why| format!("{name}: {why}"))?;
        let destroys_data = destroys_data(scenario);
        if destroys_data && *is_built_in && !waits_for_leader(scenario) {
            let why = "it is written for the simulator, and would destroy the data of real nodes";
            return Err(format!("{name}: {why}; run `raftdeck sim {name}`").into());
        }
        let statements = count(scenario.lines.iter().filter(|line| line.command.is_some()).count(), "statement");
        let note = if destroys_data { "It destroys the data of nodes." } else { "It may kill nodes and cut them off." };
        let preview = Preview {
            note: note.into(),
            loses_quorum: true,
            ..Preview::new(format!("Run scenario {name}?"), quorum, format!("as its {statements} leave the cluster"))
        };
        Ok((loaded.clone(), preview))
    }

    async fn apply(&self, loaded: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        match loaded {
            Some(loaded) => run(&context.named_target()?, &loaded, &self.console_args.verbs, &context.out).await,
            None => list(&context.out),
        }
    }
}

const TABLE: Columns = &[column("name", 0).titled("SCENARIO"), column("runs_on", 1).titled("RUNS ON")];

#[derive(serde::Serialize)]
struct Listed {
    name: &'static str,
    rule: String,
    runs_on: &'static str,
}

fn list(out: &Out) -> Result<Outcome, Failure> {
    let scenarios: Result<Vec<_>, String> = library::scenarios()
        .map(|(name, text)| {
            let scenario = Scenario::parse(text).map_err(|error| format!("{name}: {error}"))?;
            // The comment at the top of a scenario says which rule it demonstrates.
            let rule: Vec<&str> = text.lines().map_while(|line| line.strip_prefix('#')).map(str::trim).collect();
            let runs_on = if check(&scenario).is_ok() && waits_for_leader(&scenario) {
                "real nodes, simulator"
            } else {
                "simulator"
            };
            Ok(Listed { name, rule: rule.join(" "), runs_on })
        })
        .collect();
    let scenarios = scenarios?;
    let rows: Vec<_> = scenarios
        .iter()
        .map(|scenario| Row::default().name("name", scenario.name).field("runs_on", scenario.runs_on))
        .collect();
    let text =
        format!("{}\n\nRun one with: raftdeck scenario NAME, or: raftdeck sim NAME", table(TABLE, out.columns, &rows));
    Ok(Outcome::new(&scenarios, text))
}

#[derive(Serialize)]
struct ScenarioReport<'a> {
    scenario: &'a str,
    ok: bool,
    expectations: usize,
    took_ms: u64,
}

async fn run(target: &Target, loaded: &Loaded, verbs: &Verbs, out: &Out) -> Result<Outcome, Failure> {
    let Loaded { name, scenario, .. } = loaded;
    if !waits_for_leader(scenario) {
        out.note("this scenario does not begin with `lead` or `until`: it may rely on a new, simulated cluster")?;
    }
    let start = Instant::now();
    let mut signals = Signals::listen().map_err(|error| format!("scenario: {error}"))?;
    let lines_out = out.clone();
    let print = move |line: &Line| {
        let _ = lines_out.note(&line.text); // Keep playing even if stdout is closed.
    };
    let played = async {
        play(target, verbs.clone(), scenario.lines.clone(), print).await.map_err(|error| format!("{name}: {error}"))
    };
    let played = signals.or("scenario", played).await;
    out.note("the cluster stays as the scenario left it; `raftdeck up` and `raftdeck heal` repair it")?;
    played?;
    let is_expectation = |line: &&Line| matches!(line.command, Some(Statement::Expect(_) | Statement::Until(..)));
    let held = scenario.lines.iter().filter(is_expectation).count();
    let took = start.elapsed();
    let text = format!("{name}: {} held ({:.1} s)", count(held, "expectation"), took.as_secs_f64());
    Ok(Outcome::new(&ScenarioReport { scenario: name, ok: true, expectations: held, took_ms: ms(took) }, text))
}

fn destroys_data(scenario: &Scenario) -> bool {
    scenario.lines.iter().any(|line| {
        matches!(line.command, Some(Statement::Do(NodeAction::Wipe | NodeAction::Lose | NodeAction::Flip, _)))
    })
}

/// Checks that the running cluster has the groups, nodes and speed that the scenario expects.
fn check_cluster_matches(scenario: &Scenario, snapshot: &Snapshot) -> Result<(), String> {
    for line in &scenario.lines {
        let Some(Statement::Cluster { nodes, timing, groups, .. }) = line.command else { continue };
        let wanted = groups.map_or(1, |groups| groups.count);
        let health = &snapshot.health;
        let groups = health.groups();
        if wanted != groups.len() {
            return Err(format!("line {}: expected {}, found {}", line.number, count(wanted, "group"), groups.len()));
        }
        let voters = groups.iter().fold(health.first().network.voters.all(), |all, group| &all | &group.replicas);
        if !voters.iter().copied().eq((1..=nodes).map(NodeId)) {
            let found = count(voters.len(), "voter");
            return Err(format!("line {}: expected a cluster of n1 to n{nodes}, found {found}", line.number));
        }
        // We recognise a slow-motion cluster by its long election timeout.
        let timeout_ms = snapshot.statuses().map(|status| status.election_timeout_ms).max().unwrap_or_default();
        let slow = timing != Timing::default();
        if timeout_ms > 0 && slow != (timeout_ms >= Timing::slow_motion().election_min_ms) {
            let (wanted, how) = if slow { ("slow", "`up --slow`") } else { ("normal", "`up` without --slow") };
            return Err(format!("line {}: expected a cluster at {wanted} speed, as {how} creates it", line.number));
        }
    }
    Ok(())
}
