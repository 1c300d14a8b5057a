//! Runs benchmarks, and prints each figure with its goal.

use std::process::ExitCode;

/// The run fails if a figure exceeds its goal by more than this factor.
const MISSED_MAX: f64 = 3.0;

/// A measured value.
pub(crate) struct Figure {
    pub(crate) what: String,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
    /// The highest acceptable value.
    pub(crate) goal: f64,
}

pub(crate) type Measure = fn() -> Vec<Figure>;

/// Runs the benchmarks whose names contain one of the arguments, or all if there are none.
pub(crate) fn run(all: &[(&str, Measure)], arguments: &[String]) -> ExitCode {
    let wanted = |name: &str| arguments.is_empty() || arguments.iter().any(|word| name.contains(word.as_str()));
    println!("{:<58} {:>9}      {:>7}", "", "measured", "goal");
    let mut missed = Vec::new();
    for (name, measure) in all {
        if !wanted(name) {
            continue;
        }
        for Figure { what, value, unit, goal } in measure() {
            let failed = value > goal * MISSED_MAX;
            let remark = if failed {
                "  FAILED"
            } else if value > goal {
                "  missed"
            } else {
                ""
            };
            println!("{what:<58} {value:>9.2} {unit:<4} {goal:>7} {unit}{remark}");
            if failed {
                missed.push(what);
            }
        }
    }
    if missed.is_empty() {
        return ExitCode::SUCCESS;
    }
    println!("more than {MISSED_MAX} x the goal: {}", missed.join("; "));
    ExitCode::FAILURE
}
