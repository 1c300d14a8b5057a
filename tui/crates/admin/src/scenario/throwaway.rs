//! Starts a temporary cluster for one scenario, as described by the scenario's `cluster` line.

use raftdeck_scenario::statement::{Line, Scenario, Statement};
use tokio::sync::Mutex;

use super::{play, support::check};
use crate::{
    caller::Caller,
    command::verbs::Verbs,
    connect::Target,
    launch::{new_file, ports, temporary::Temporary},
};

/// Only one cluster starts at a time, so that two clusters do not pick the same free ports.
static STARTING: Mutex<()> = Mutex::const_new(());

/// Starts the nodes without waiting for a leader, since the scenario may want to observe the first election.
pub async fn start(verb: &str, scenario: &Scenario) -> Result<Temporary, String> {
    let cluster = scenario.lines.iter().find_map(|line| match line.command {
        Some(Statement::Cluster { nodes, timing, groups, .. }) => Some((nodes, timing, groups)),
        _ => None,
    });
    let (nodes, timing, groups) = cluster.ok_or("expected a cluster, such as: cluster 3")?;
    let _starting = STARTING.lock().await;
    let mut file = new_file(ports::free(usize::try_from(nodes).unwrap_or(usize::MAX))?);
    file.enable_faults = true;
    file.groups = groups.unwrap_or_default();
    // Disable the executors, so that only the scenario's clients write to the log, as in the simulator.
    file.executor.concurrency = 0;
    if timing.is_slow_motion() {
        file.slow_down();
    }
    file.timing = timing;
    let cluster = Temporary::create(verb, None, &file)?;
    cluster.start_without_leader().await?;
    Ok(cluster)
}

/// Runs a scenario as a test. `report` is called for each command, with its variables filled in.
pub async fn test(
    verb: &str,
    verbs: Verbs,
    scenario: &Scenario,
    report: impl FnMut(&Line) + Send + 'static,
) -> Result<(), String> {
    check(scenario).map_err(|error| error.to_string())?;
    let cluster = start(verb, scenario).await?;
    // Silence the commands, so that only the result is printed.
    let target = Target { caller: Caller::Silent, ..Target::of_directory(&cluster.directory) };
    play(&target, verbs, scenario.lines.clone(), report).await
}
