//! `demo`: a temporary cluster with faults enabled, some jobs a second, one of each other thing, and the console.
//!
//! Without a terminal it prints what happens instead. It kills the leader on the way, and fails unless every acknowledged job
//! ends as it was meant to.
//!
//! Invariant: however it ends (done, failed, interrupted), its nodes are stopped and its folder is removed ([`Temporary`]).

use std::{
    io::{self, IsTerminal as _},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use raftdeck_console::{
    self,
    io::{settings::ConsoleArgs, streams::EventSender},
};
use raftdeck_control::{
    cluster::{
        Target, View,
        poll::{self, Seen},
        ready,
        temporary::Temporary,
    },
    commands::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs, faults::kill::kill},
    failure::Failure,
    launch::{new_file, ports},
    load::Load,
    signals::Signals,
    text::count,
};
use raftdeck_shared::{
    cluster::{NODES_MAX, Timing},
    wire::Topic,
};

use crate::{Out, Streams, jobs::load::conclude, with_console::WithConsole};

/// Length without a terminal, unless set.
const SECONDS_DEFAULT: u64 = 20;

/// A new leader is elected within this time, also at classroom speed.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

const HINT: &str = "Try this: K kills the leader, x cuts it off, v shows the picture, ? helps";
const HINT_SLOW: &str = "Try this: p stops time, ] steps on, s submits a job, K kills, x cuts off";

/// Jobs per second.
const RATE: u32 = 5;

/// Short leases: jobs of a killed node continue elsewhere while the operator still watches.
const LEASE_MS: u64 = 2_000;

/// The topics that the demo prints: the leader and the reasons for its change, not every entry.
const TOPICS: [Topic; 6] =
    [Topic::Leadership, Topic::Votes, Topic::Replication, Topic::Links, Topic::Faults, Topic::Node];

#[derive(Debug, Args)]
pub struct Demo {
    /// Number of nodes
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..=NODES_MAX as i64))]
    nodes: u8,
    /// Run in slow motion, without background jobs: timers and messages are slow enough to watch
    #[arg(long)]
    slow: bool,
    /// Stop after this many seconds [default: 20 without a terminal]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(3..=86_400))]
    seconds: Option<u64>,
}

impl Execute for WithConsole<Demo> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.args, self.for_own_cluster()?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }
}

async fn run(args: &Demo, console_args: &ConsoleArgs, out: &Out) -> Result<(), Failure> {
    let mut signals = Signals::listen().context("demo")?;
    let mut file = new_file(ports::free(usize::from(args.nodes))?);
    file.enable_faults = true;
    if args.slow {
        file.timing = Timing::slow_motion();
    } else {
        file.executor.lease_ms = LEASE_MS;
    }
    let is_narrated = !io::stdout().is_terminal() || out.json;
    let is_staged = args.slow && !is_narrated;
    if is_staged {
        // The sessions and claims of workers would bury the jobs in the logs.
        file.executor.concurrency = 0;
    }
    let nodes = Temporary::create("demo", None, &file)?;
    let target = Target::of_directory(&nodes.directory);
    if is_staged {
        signals.or("demo", nodes.start_without_leader()).await?;
    } else {
        signals.or("demo", nodes.start()).await?;
    }
    if is_narrated {
        return signals.or("demo", narrate(&target, args, out)).await;
    }
    // In slow motion, the only jobs are those of the operator, so that each entry can be followed.
    let _load = if args.slow {
        None
    } else {
        let shop = super::shop::start(Arc::new(target.client()?), RATE, LEASE_MS);
        Some((shop, signals.or("demo", super::showcase::start(&target)).await?))
    };
    let hint = if args.slow { HINT_SLOW } else { HINT };
    let console_args = &ConsoleArgs { hint: Some(hint), is_throwaway: true, ..console_args.clone() };
    // The console ends by the same signals, and restores the terminal first.
    let length = args.seconds.map_or(Duration::MAX, Duration::from_secs);
    Ok(tokio::time::timeout(length, raftdeck_console::run(&target, console_args)).await.unwrap_or(Ok(()))?)
}

async fn narrate(target: &Target, args: &Demo, out: &Out) -> Result<(), Failure> {
    let mut load = Load::start(Arc::new(target.client()?), RATE);
    let (mut streams, sender) = Streams::open(target, &TOPICS);
    let length = Duration::from_secs(args.seconds.unwrap_or(SECONDS_DEFAULT));
    let mut script = std::pin::pin!(script(target, length, sender));
    loop {
        tokio::select! {
            line = streams.next() => line.print(out)?,
            Some(_) = load.next() => {}
            ended = &mut script => {
                ended?;
                break;
            }
        }
    }
    for line in streams.rest() {
        line.print(out)?;
    }
    load.finish().await;
    conclude("demo", &load, out)
}

/// Kills the leader after a while, and restarts it.
async fn script(target: &Target, length: Duration, sender: EventSender) -> Result<(), Failure> {
    let directory = target.local("demo")?;
    let start = Instant::now();
    let say = async |text: String| {
        // The receiver ends only together with the script.
        let _ = sender.notice(format!("demo: {text}")).await;
    };
    let view = View::gather(target).await;
    let nodes = directory.file.nodes.len();
    if let Some(leader) = view.leader() {
        say(format!("{}, {} leads in term {}", count(nodes, "node"), view.name_of(leader.node), leader.term)).await;
    }
    tokio::time::sleep(length * 3 / 10).await;
    let view = View::gather(target).await;
    let leader = view.leader().ok_or("demo: no leader to kill")?;
    let name = view.name_of(leader.node);
    let row = view.row(&name)?;
    say(format!("killing the leader, {name} (pid {})", leader.pid)).await;
    let killed = Instant::now();
    kill(target, row).await.map_err(|why| format!("demo: {why}"))?;
    if nodes >= 3 {
        let next = poll::until(NEXT_LEADER_TIMEOUT, async || -> Result<_, Failure> {
            let view = View::gather(target).await;
            Ok(match view.leader().filter(|next| next.term > leader.term) {
                Some(next) => Seen::Done(view.name_of(next.node)),
                None => Seen::NotYet(format!("demo: no new leader after {name} was killed")),
            })
        });
        say(format!("{} leads, {} ms after the kill", next.await?, killed.elapsed().as_millis())).await;
    }
    let until_restart = (length / 2).saturating_sub(start.elapsed());
    tokio::time::sleep(until_restart).await;
    // Not on another thread: after an interrupt, that could start a node when the others are stopped already.
    let started = directory.restart_node(&name)?;
    ready::one(directory, directory.node(&name)?, &started).await?;
    say(format!("{name} is back, pid {}", started.process.pid)).await;
    tokio::time::sleep(length.saturating_sub(start.elapsed())).await;
    Ok(())
}
