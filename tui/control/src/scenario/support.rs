//! The commands that a real cluster can carry out. The others are refused before anything starts.

use raftdeck_scenario::{
    messages::Traffic,
    statement::{ClockSetting, Command, Condition, NodeAction, ParseError, Request, Scenario},
};

/// Checks that a real cluster can run every line.
pub fn check(scenario: &Scenario) -> Result<(), ParseError> {
    let unable = scenario.lines.iter().find_map(|line| Some((line, why_not(line.command.as_ref()?)?)));
    unable.map_or(Ok(()), |(line, why)| {
        Err(ParseError { line: line.number, message: format!("{}: {why}", line.text.trim()) })
    })
}

/// Returns whether a scenario begins with `lead` or `until`. Any other one assumes a new cluster that has not elected a leader
/// yet, as only the simulator has it.
pub fn waits_for_leader(scenario: &Scenario) -> bool {
    let mut commands = scenario.lines.iter().filter_map(|line| line.command.as_ref());
    let first = commands.find(|command| !matches!(command, Command::Cluster { .. } | Command::Lesson(_)));
    matches!(first, Some(Command::Lead(_) | Command::Until(..)))
}

/// A scenario that runs for less time than this relies on the fixed latencies of the simulator.
const RUN_US_MIN: u64 = 5_000;

const ONLY_SIMULATED: &str = "only the simulator can do this";

fn why_not(command: &Command) -> Option<&'static str> {
    match command {
        Command::Cluster { batch: Some(_), .. } => Some("only the simulator can limit the size of an append"),
        Command::Cut { traffic, .. } if *traffic != Traffic::All => {
            Some("only the simulator can cut a link for some kinds of messages")
        }
        Command::Run(..RUN_US_MIN) => Some("only the simulator can stop between two messages"),
        Command::Clog(..) | Command::Unclog(..) | Command::Forge(..) | Command::Age(..) => Some(ONLY_SIMULATED),
        Command::Network(Condition::Replay(_)) | Command::Clock(_, ClockSetting::Rate(_)) => Some(ONLY_SIMULATED),
        Command::Do(NodeAction::Reset | NodeAction::Tear | NodeAction::Join, _) => Some(ONLY_SIMULATED),
        Command::Ask(_, Request::Voters(_)) => Some("real nodes are added and removed one at a time"),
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
