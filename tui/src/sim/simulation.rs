//! Wraps simulator runs so that the console can show them.

use std::sync::Arc;

use raftdeck_cluster::history::simulation::Simulation;
use raftdeck_scenario::statement::Scenario;
use raftdeck_sim::{SwarmOptions, show_scenario, show_seed};

/// Wraps a scenario. `again` is the command line that reproduces the run.
pub(crate) fn of_scenario(scenario: Scenario, seed: u64, again: String) -> Simulation {
    let run = Arc::new(move |observer: &_| show_scenario(&scenario, seed, observer));
    Simulation { run, source: "scenario", seed, again }
}

pub(crate) fn of_seed(seed: u64, options: SwarmOptions, again: String) -> Simulation {
    Simulation { run: Arc::new(move |observer| show_seed(seed, &options, observer)), source: "seed", seed, again }
}
