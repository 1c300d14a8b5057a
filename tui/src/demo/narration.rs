//! The demo without a terminal. It prints events as they happen and kills the leader partway through. It fails unless
//! every acknowledged job finishes with the expected outcome.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use raftdeck_admin::{
    command::Outcome,
    connect::{
        Target,
        poll::{self, PollResult},
        ready,
    },
    failure::Failure,
    faults::kill::kill,
    load::{Load, command::conclude},
    out::Out,
};
use raftdeck_console::io::streams::EventSender;
use raftdeck_shared::wire::Topic;
use raftdeck_text::count;

use super::RATE;
use crate::Streams;

const SECONDS_DEFAULT: u64 = 20;

/// Timeout for electing a new leader, long enough for slow motion.
const NEXT_LEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// The topics to print. They cover leader changes and their causes, but not individual log entries.
const TOPICS: [Topic; 6] =
    [Topic::Leadership, Topic::Votes, Topic::Replication, Topic::Links, Topic::Faults, Topic::Node];

pub(super) async fn run(target: &Target, seconds: Option<u64>, out: &Out) -> Result<Outcome, Failure> {
    let mut load = Load::start(Arc::new(target.client()?), RATE);
    let (mut streams, sender) = Streams::open(target, &TOPICS);
    let length = Duration::from_secs(seconds.unwrap_or(SECONDS_DEFAULT));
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
    Ok(conclude("demo", &load))
}

/// Kills the leader after a while, and restarts it.
async fn script(target: &Target, length: Duration, sender: EventSender) -> Result<(), Failure> {
    let directory = target.local("demo")?;
    let start = Instant::now();
    let say = async |text: String| {
        // The receiver lives as long as the script.
        let _ = sender.notice(format!("demo: {text}")).await;
    };
    let snapshot = target.query_nodes().await.snapshot();
    let nodes = directory.file.nodes.len();
    if let Some(leader) = snapshot.leader() {
        say(format!("{}, {} leads in term {}", count(nodes, "node"), snapshot.name(leader.id()), leader.term)).await;
    }
    tokio::time::sleep(length * 3 / 10).await;
    let snapshot = target.query_nodes().await.snapshot();
    let leader = snapshot.leader().ok_or("demo: no leader to kill")?;
    let name = snapshot.name(leader.id());
    let row = snapshot.node(&name)?;
    say(format!("killing the leader, {name} (pid {})", leader.pid)).await;
    let killed = Instant::now();
    kill(target, row).await.map_err(|why| format!("demo: {why}"))?;
    if nodes >= 3 {
        let next = poll::until(NEXT_LEADER_TIMEOUT, async || -> Result<_, Failure> {
            let snapshot = target.query_nodes().await.snapshot();
            Ok(match snapshot.leader().filter(|next| next.term > leader.term) {
                Some(next) => PollResult::Done(snapshot.name(next.id())),
                None => PollResult::NotYet(format!("demo: no new leader after {name} was killed")),
            })
        });
        say(format!("{} leads, {} ms after the kill", next.await?, killed.elapsed().as_millis())).await;
    }
    let until_restart = (length / 2).saturating_sub(start.elapsed());
    tokio::time::sleep(until_restart).await;
    // Restart on this thread. After an interrupt, another thread could start the node after the others have stopped.
    let started = directory.restart_node(&name)?;
    ready::wait_for_node(directory, directory.node(&name)?, &started).await?;
    say(format!("{name} is back, pid {}", started.process.pid)).await;
    tokio::time::sleep(length.saturating_sub(start.elapsed())).await;
    Ok(())
}
