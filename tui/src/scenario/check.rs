//! Validates a scenario file before running any of it.

use raftdeck_admin::{command::verbs::Verbs, failure::Failure, out::Out};
use raftdeck_scenario::statement::{Scenario, Statement};
use raftdeck_shared::plain::plain;

/// Parses a scenario, including the `raftdeck` commands in it, and warns about statements that would be skipped.
pub(crate) fn parse(name: &str, text: &str, verbs: &Verbs, out: &Out) -> Result<Scenario, Failure> {
    for warning in Scenario::warnings(text) {
        out.warn(&plain(&format!("{name}: {warning}")));
    }
    let scenario = Scenario::parse(text).map_err(|error| format!("{name}: {error}"))?;
    for line in &scenario.lines {
        let Some(Statement::Shell(typed)) = &line.command else { continue };
        let wrong = |why: &str| format!("{name}: line {}: {why}", line.number);
        if !verbs.parse(&typed.words()).map_err(|why| wrong(&why))?.changes_cluster() {
            return Err(wrong("a scenario takes no --dry-run").into());
        }
    }
    Ok(scenario)
}
