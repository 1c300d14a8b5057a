//! Runs a scenario in the simulator, and reports the events of each statement.

use std::sync::Arc;

use raftdeck_scenario::{
    action::ActionKind,
    observer::Observer,
    player::Player,
    statement::{Line, ParseError, Scenario, Statement},
    world::Stop,
};
use thiserror::Error;

use super::world::Simulated;

/// Why a scenario stopped before its end.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PlayError {
    /// The scenario is not valid.
    #[error(transparent)]
    Parse(#[from] ParseError),
    /// An invariant was broken.
    #[error("{command}: {violation}")]
    Violation { command: String, violation: String },
    /// An expectation does not hold, or a command cannot be executed.
    #[error("{command}: {found}")]
    Unexpected { command: String, found: String },
}

/// Runs a scenario in the simulator, and returns its text with each command's events inserted below the command.
pub fn rewrite(text: &str, seed: u64) -> Result<String, PlayError> {
    let mut out = String::new();
    play(&Scenario::parse(text)?, seed, |line, _, events| {
        out += &line.text;
        out.push('\n');
        for line in events {
            out += &format!("  {line}\n");
        }
    })?;
    Ok(out)
}

/// Runs a scenario in the simulator. For each line, `report` receives the original line, the line with its `{...}`
/// placeholders filled in, and the events that it caused.
pub fn play(scenario: &Scenario, seed: u64, report: impl FnMut(&Line, &Line, &[String])) -> Result<(), PlayError> {
    play_observed(scenario, seed, None, report)
}

/// Like [`play`], with an observer.
pub(crate) fn play_observed(
    scenario: &Scenario,
    seed: u64,
    observer: Option<&Observer>,
    mut report: impl FnMut(&Line, &Line, &[String]),
) -> Result<(), PlayError> {
    scenario.check_simulated()?;
    let mut player: Option<Player<Simulated>> = None;
    for (at, line) in scenario.lines.iter().enumerate() {
        let stopped = |stop| match stop {
            Stop::Violation(violation) => PlayError::Violation { command: line.text.clone(), violation },
            Stop::Unexpected(found) => PlayError::Unexpected { command: line.text.clone(), found },
        };
        let filled = match &mut player {
            Some(player) => player.fill(line).map_err(stopped)?,
            None => line.clone(),
        };
        let events = match (&filled.command, &mut player) {
            (Some(Statement::Cluster { nodes, batch, timing, .. }), _) => {
                let world = Simulated::new(*nodes, *batch, *timing, seed).map_err(|broken| stopped(broken.into()))?;
                let player = player.insert(Player::new(world));
                player.world.is_lesson = scenario.is_lesson();
                if let Some(observer) = observer {
                    let intro = scenario.lines[..=at].iter().map(|line| line.text.clone());
                    player.world.cluster.attach_observer(Arc::clone(observer), true, intro);
                }
                Vec::new()
            }
            (Some(command), Some(player)) => {
                if let Some(action) = command.action() {
                    player.world.cluster.announce(action, || filled.text.clone());
                }
                let events = player.run(command).map_err(stopped)?;
                if let Statement::Expect(_) | Statement::Until(..) = command {
                    player.world.cluster.announce(ActionKind::Check, || format!("{}: holds", filled.text));
                }
                events
            }
            (None, Some(player)) => {
                player.world.cluster.announce(ActionKind::Comment, || line.text.clone());
                Vec::new()
            }
            (_, None) => Vec::new(), // Comments and the title.
        };
        report(line, &filled, &events);
    }
    if let Some(player) = &mut player {
        player.world.cluster.notify_observer();
    }
    Ok(())
}
