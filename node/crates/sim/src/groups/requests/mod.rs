//! Tests requests that span groups, using the server's own code in [`raftdeck_cross_group`]. A run starts a new cluster
//! and plays the `stories` on it. A story is a scripted test that sends requests under faults and checks its own
//! invariants.

mod caller;
mod client;
mod local_group;
mod process;
pub(crate) mod removals;
mod runtime;
mod stories;
mod world;

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use self::{client::Client, process::Processes, runtime::Executor, world::World};
use super::{controller::Controllers, cross_group::CrossGroupWorkload, nodes::Nodes};
use crate::{
    cluster::{Options, event::ClusterEvent, transcript},
    outcome::{Outcome, SwarmOptions},
    violation::Violation,
};

/// The time limit for all stories together. They normally take about a fifth of it.
const RUN_MS_MAX: u64 = 400_000;

/// Runs the stories, and adds the results to the outcome of a seed.
pub(crate) fn run(options: &SwarmOptions, outcome: &mut Outcome) {
    let ended = catch_unwind(AssertUnwindSafe(|| run_stories(options, outcome)));
    outcome.violation = ended.unwrap_or_else(|panic| Err(Violation::from_panic(&*panic))).err();
}

fn new_world(seed: u64) -> Result<World, Violation> {
    let mut rng = StdRng::seed_from_u64(!seed);
    let groups = rng.random_range(3..=4);
    let count = if rng.random_bool(0.8) { 3 } else { 5 };
    // Allow slow disks, so that committing an entry can take longer than a read.
    let disk_us = 50..=rng.random_range(200..40_000);
    let options =
        || Options { disk_us: disk_us.clone(), is_state_instant: false, ..Options::fault_free(count, rng.random()) };
    let mut nodes = Nodes::new(count, groups, (count as usize, 1), options);
    nodes.first().ids().into_iter().try_for_each(|node| nodes.add(node))?;
    Ok(World::new(nodes, rng))
}

/// Steps the cluster and the async tasks in turn, until the stories have ended or time is up.
fn run_stories(options: &SwarmOptions, outcome: &mut Outcome) -> Result<(), Violation> {
    let mut world = new_world(outcome.seed)?;
    let mut controllers = Controllers::default();
    let mut senders = CrossGroupWorkload::new(outcome.seed);
    let processes = Arc::new(Processes::default());
    let mut executor = Executor::default();
    let runtime = executor.runtime.clone();
    let client = Client { runtime, processes: Arc::clone(&processes), group_count: world.nodes.groups.len() };
    let mut stories_result = executor.runtime.spawn(None, stories::run_all(client));
    let mut last_reached = "the start";
    while world.nodes.now_ms() < RUN_MS_MAX {
        world.step_faults()?;
        world.nodes.step()?;
        world.update_configs();
        controllers.step(&mut world.nodes, &mut world.rng)?;
        senders.step(&mut world.nodes.groups)?;
        for at in 0..world.nodes.groups.len() {
            for (at_us, event) in world.nodes.groups[at].take_events() {
                if options.transcript
                    && let Some(line) = transcript::line(&event)
                {
                    outcome.transcript.push(format!("{:>10.1} g{} {line}", at_us as f64 / 1000.0, at + 1));
                }
                senders.handle_event(&world.nodes.groups, at, &event)?;
                if let ClusterEvent::ControlAnswered(ticket, answer) = event {
                    world.reads.insert((world.nodes.groups[at].group(), ticket), matches!(answer, Some(Ok(_))));
                }
            }
        }
        processes.sync_with_nodes(&world.nodes, &executor.runtime);
        executor.run(&mut world);
        for reached in world.reached.drain(..) {
            *outcome.counts.reached.entry(reached).or_default() += 1;
            last_reached = reached;
        }
        if let Some(violation) = world.violation.take() {
            return Err(violation);
        }
        if let Ok(ended) = stories_result.try_recv() {
            return ended;
        }
    }
    Err(Violation::NotServed(format!("requests over groups have made no progress after {last_reached}")))
}
