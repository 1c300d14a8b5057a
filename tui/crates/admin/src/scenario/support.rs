//! Checks whether a real cluster supports all statements of a scenario, so that we can refuse it before it starts.

use raftdeck_scenario::{
    messages::Traffic,
    statement::{ClockSetting, Condition, NodeAction, ParseError, Request, Scenario, Statement},
};

/// Checks that a real cluster can run every line.
pub fn check(scenario: &Scenario) -> Result<(), ParseError> {
    let unsupported = scenario.lines.iter().find_map(|line| Some((line, unsupported_reason(line.command.as_ref()?)?)));
    unsupported.map_or(Ok(()), |(line, why)| {
        Err(ParseError { line: line.number, message: format!("{}: {why}", line.text.trim()) })
    })
}

/// Returns true if a scenario begins with `lead`, `until` or a shell line. Other scenarios assume a fresh cluster that
/// hasn't elected a leader yet, which only the simulator provides.
pub fn waits_for_leader(scenario: &Scenario) -> bool {
    let mut commands = scenario.lines.iter().filter_map(|line| line.command.as_ref());
    let first = commands.find(|command| !matches!(command, Statement::Cluster { .. } | Statement::Lesson(_)));
    matches!(first, Some(Statement::Lead(_) | Statement::Until(..) | Statement::Shell(_)))
}

/// A `run` statement shorter than this relies on the simulator's fixed latencies.
const RUN_US_MIN: u64 = 5_000;

const ONLY_SIMULATED: &str = "only the simulator can do this";

fn unsupported_reason(command: &Statement) -> Option<&'static str> {
    match command {
        Statement::Cluster { batch: Some(_), .. } => Some("only the simulator can limit the size of an append"),
        Statement::Cut { traffic, .. } if *traffic != Traffic::All => {
            Some("only the simulator can cut a link for some kinds of messages")
        }
        Statement::Run(..RUN_US_MIN) => Some("only the simulator can stop between two messages"),
        Statement::Clog(..) | Statement::Unclog(..) | Statement::Forge(..) | Statement::Age(..) => Some(ONLY_SIMULATED),
        Statement::Network(Condition::Replay(_)) | Statement::Clock(_, ClockSetting::Rate(_)) => Some(ONLY_SIMULATED),
        Statement::Do(NodeAction::Reset | NodeAction::Tear | NodeAction::Corrupt | NodeAction::Join, _) => {
            Some(ONLY_SIMULATED)
        }
        Statement::Ask(_, Request::Voters(_)) => Some("real nodes are added and removed one at a time"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_that_needs_the_simulator_is_refused_with_its_line() {
        let check = |text: &str| check(&Scenario::parse(text).unwrap()).map_err(|error| error.to_string());
        assert_eq!(check("cluster 3 slow\nlead n1\ncut n1\nhold n2 n3\nlose n1\n"), Ok(()));
        let error = "line 2: clog n1 -> n2: only the simulator can do this".to_owned();
        assert_eq!(check("cluster 3\nclog n1 -> n2   # late\n").map_err(|e| e.replace("   # late", "")), Err(error));
        assert!(check("cluster 3\ncut n1 -> n2 votes\n").is_err());
        assert!(check("cluster 3\nrun 1100us\n").is_err());
    }
}
