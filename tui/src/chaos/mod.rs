//! `chaos`: injects seeded random faults into a real cluster under load, then prints a verdict and writes a report.
//!
//! `plan` draws the faults, `run` injects them and checks the outcome, and `report` and `chart` present it. `actions`
//! replaces disks and changes the membership. `checks` exercises schedules, keys and locks, and `audit` rereads
//! finished jobs. `minority` implements long-lasting faults.

mod actions;
mod audit;
mod chart;
mod checks;
mod minority;
mod plan;
mod report;
mod run;

use std::{fs, path::PathBuf, time::Duration};

use anyhow::Context as _;
use clap::Args;
use raftdeck_admin::{
    command::{ActionKind, Change, Context, Impact, Outcome, Preview, Roles, Runs, Shown, Statuses, roles},
    connect::Target,
    failure::Failure,
    launch::{new_file, ports, temporary::Temporary},
    signals::Signals,
};
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    cluster::{GroupSettings, NODES_MAX, Timing},
    groups::GROUPS_MAX,
};
use raftdeck_text::{format_duration, now_ms, values};
use serde::Serialize;

use self::{
    minority::{Defect, Minority},
    run::Settings,
};

/// We use short job leases, so that the jobs of a killed node soon resume elsewhere.
const LEASE_MS: u64 = 2_000;

#[derive(Clone, Debug, Args)]
pub struct Chaos {
    /// Inject faults for this long
    #[arg(long = "for", value_name = "DURATION", default_value = "1m", value_parser = values::duration)]
    length: Duration,
    /// Random seed for the faults [default: a new one]
    #[arg(long)]
    seed: Option<u64>,
    /// Use a throwaway cluster with this many nodes, and also replace its disks and change its members
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: Option<u8>,
    /// Number of Raft groups in the throwaway cluster [default: 1]
    #[arg(long, value_name = "G", requires = "nodes", value_parser = clap::value_parser!(u8).range(1..=GROUPS_MAX as i64))]
    groups: Option<u8>,
    /// Number of nodes that hold each group [default: 3]
    #[arg(long, value_name = "R", requires = "groups", value_parser = clap::value_parser!(u8).range(1..=9))]
    replicas: Option<u8>,
    /// Multiply the throwaway cluster's timeouts by this factor, for a busy machine [default: 1]
    #[arg(long, value_name = "FACTOR", requires = "nodes", value_parser = clap::value_parser!(u8).range(1..=20))]
    slower: Option<u8>,
    /// Submit this many jobs per second, or fewer if the cluster falls behind
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Timeout for each group to elect a leader after the faults end
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = values::duration)]
    leader_within: Duration,
    /// Timeout for nodes to start, replicas to move or resync, and the last jobs to finish
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = values::duration)]
    recover_within: Duration,
    /// Keep a minority of the nodes broken for the whole run, using these kinds of faults (all kinds if none is given)
    #[arg(long, value_name = "KINDS", num_args = 0..=1, value_delimiter = ',')]
    broken_minority: Option<Vec<Defect>>,
    /// Timeout for each group to acknowledge a write while the minority is broken
    #[arg(long, value_name = "DURATION", default_value = "15s", requires = "broken_minority", value_parser = values::duration)]
    max_outage: Duration,
    /// Write the HTML report to this file, replacing it if it exists [default: raftdeck-chaos-SEED.html]
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

/// The cluster to inject faults into.
#[derive(Clone, Copy, Debug)]
pub enum Subject {
    Running,
    Throwaway { nodes: u8, groups: GroupSettings },
}

impl Change for Chaos {
    const ROLES: Roles = roles::ADMINS;
    const IMPACT: Impact = Impact::Changes(ActionKind::Request);
    const RUNS: Runs = Runs::InChild;
    const SHOWN: Shown = Shown::Page;
    const STATUSES: Statuses = Statuses::Unused;

    type Facts = Option<Snapshot>;
    type Plan = Subject;

    async fn read(&self, context: &Context) -> Result<Self::Facts, Failure> {
        if self.nodes.is_some() {
            return Ok(None);
        }
        Ok(Some(context.named_target()?.snapshot().await?))
    }

    fn plan(&self, _: &Snapshot, running: &Self::Facts) -> Result<(Self::Plan, Preview), Failure> {
        let prompt = format!("Inject random faults for {}?", format_duration(self.length));
        if let Some(nodes) = self.nodes {
            let now = format!("a throwaway cluster of {nodes} is started");
            let subject = Subject::Throwaway { nodes, groups: self.group_settings(nodes)? };
            return Ok((subject, Preview::new(prompt, now, "that cluster is removed")));
        }
        let cluster = running.as_ref().expect("without --nodes, the running cluster is read");
        cluster.nodes.iter().try_for_each(|node| node.check_faults())?;
        let after = format!("nodes are killed and cut off until it ends, under {} test jobs a second", self.rate);
        Ok((Subject::Running, Preview { loses_quorum: true, ..Preview::new(prompt, cluster.quorum(), after) }))
    }

    async fn apply(&self, subject: Self::Plan, context: &Context) -> Result<Outcome, Failure> {
        run(context, self, subject).await
    }
}

#[derive(Serialize)]
struct ChaosReport<'a> {
    #[serde(flatten)]
    verdict: &'a run::Verdict,
    /// The path of the HTML report.
    report: &'a str,
}

async fn run(context: &Context, args: &Chaos, subject: Subject) -> Result<Outcome, Failure> {
    let out = &context.out;
    let mut signals = Signals::listen().context("chaos")?;
    let seed = args.seed.unwrap_or_else(|| now_ms() % 1_000_000);
    let path = args.report.clone().unwrap_or_else(|| format!("raftdeck-chaos-{seed}.html").into());
    let temporary = match subject {
        Subject::Running => None,
        Subject::Throwaway { nodes, groups } => {
            let mut file = new_file(ports::free(usize::from(nodes))?);
            file.enable_faults = true;
            let factor = u64::from(args.slower.unwrap_or(1));
            let timing = &mut file.timing;
            let Timing { tick_ms, heartbeat_ms, election_min_ms, election_max_ms, .. } = timing;
            [tick_ms, heartbeat_ms, election_min_ms, election_max_ms].into_iter().for_each(|ms| *ms *= factor);
            file.executor.lease_ms = factor * LEASE_MS;
            file.groups = groups;
            // Keep enough finished jobs for the audit, which would otherwise mistake retention for data loss.
            file.jobs.keep_finished = audit::KEPT_PER_GROUP * file.groups.count as u64;
            let temporary = Temporary::create("chaos", context.cluster_args.dir.as_deref(), &file)?;
            // If all nodes are running but slow to start, carry on. The run waits for them again.
            let is_running =
                || temporary.directory.file.nodes.iter().all(|node| temporary.directory.process(node).is_some());
            let start =
                async { temporary.start().await.map(drop).or_else(|why| if is_running() { Ok(()) } else { Err(why) }) };
            signals.or("chaos", start).await?;
            Some(temporary)
        }
    };
    let target = match &temporary {
        Some(temporary) => Target::of_directory(&temporary.directory),
        None => context.named_target()?,
    };
    let Chaos { length, rate, leader_within, recover_within, .. } = *args;
    let settings = Settings {
        seed,
        length,
        rate,
        leader_within,
        recover_within,
        is_throwaway: temporary.is_some(),
        minority: args.minority(),
    };
    out.note(&format!("chaos with seed {seed} for {}", format_duration(args.length)))?;
    // Create the report file now, so that an unwritable directory fails before the run.
    fs::write(&path, "").with_context(|| path.display().to_string())?;
    let record = run::run(&target, &settings, &mut signals, out).await;
    let record = record.inspect_err(|_| drop(fs::remove_file(&path)))?;
    let verdict = record.verdict(seed);
    fs::write(&path, report::html(&record, &verdict, &args.repeat_command(seed)))
        .with_context(|| path.display().to_string())?;
    let path = path.display().to_string();
    let mut outcome =
        Outcome::new(&ChaosReport { verdict: &verdict, report: &path }, format!("{verdict}\nreport: {path}"));
    if let Some(first) = verdict.violations.first() {
        let kept = temporary
            .map(|temporary| format!("; logs and data are kept in {}", temporary.keep().display()))
            .unwrap_or_default();
        outcome.failed = Some(format!("chaos: {} violated, the first: {first}{kept}", verdict.violations.len()));
    }
    Ok(outcome)
}

impl Chaos {
    fn minority(&self) -> Option<Minority> {
        Some(Minority {
            defects: self.broken_minority.clone()?,
            max_outage: self.max_outage,
            is_throwaway: self.nodes.is_some(),
        })
    }

    fn group_settings(&self, nodes: u8) -> Result<GroupSettings, Failure> {
        let count = self.groups.unwrap_or(1).into();
        let default = GroupSettings::default();
        match self.replicas {
            Some(replicas) if replicas > nodes => {
                Err(Failure::Usage(format!("--replicas is {replicas}, the limit is the number of nodes, {nodes}")))
            }
            Some(replicas) if count == 1 && replicas != nodes => Err(Failure::Usage(
                "--replicas needs --groups of 2 or more: a single group has a replica on every node".into(),
            )),
            _ if count == 1 => Ok(default),
            replicas => Ok(GroupSettings {
                count,
                replicas: replicas.map_or(default.replicas.min(nodes.into()), usize::from),
                ..default
            }),
        }
    }

    /// Returns the command line that reproduces this run's faults.
    fn repeat_command(&self, seed: u64) -> String {
        let options =
            [("nodes", self.nodes), ("groups", self.groups), ("replicas", self.replicas), ("slower", self.slower)];
        let nodes: String =
            options.iter().filter_map(|(name, value)| Some(format!(" --{name} {}", (*value)?))).collect();
        let minority = self.minority().map(|minority| minority.options()).unwrap_or_default();
        format!(
            "raftdeck chaos --seed {seed} --for {} --rate {}{nodes}{minority}",
            format_duration(self.length),
            self.rate
        )
    }
}
