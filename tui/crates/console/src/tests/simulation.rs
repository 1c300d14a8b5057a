//! Runs of the simulator, as the command line hands them to the console.

use std::sync::Arc;

use raftdeck_scenario::statement::Scenario;
use raftdeck_sim::{SwarmOptions, show_scenario, show_seed};

use raftdeck_cluster::history::simulation::Simulation;

/// `again` is the command that runs it without a screen.
pub(super) fn of_scenario(scenario: Scenario, seed: u64, again: String) -> Simulation {
    let run = Arc::new(move |observer: &_| show_scenario(&scenario, seed, observer));
    Simulation { run, source: "scenario", seed, again }
}

pub(super) fn of_seed(seed: u64, options: SwarmOptions, again: String) -> Simulation {
    Simulation { run: Arc::new(move |observer| show_seed(seed, &options, observer)), source: "seed", seed, again }
}
