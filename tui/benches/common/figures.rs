//! Runs benchmarks, and prints their figures. `.ci/speed.py` reads them; no figure fails a run.

/// A measured value.
pub(crate) struct Figure {
    pub(crate) what: String,
    pub(crate) value: f64,
    pub(crate) unit: &'static str,
}

pub(crate) type Measure = fn() -> Vec<Figure>;

/// Runs the benchmarks whose names contain one of the arguments, or all if there are none.
pub(crate) fn run(all: &[(&str, Measure)], arguments: &[String]) {
    let wanted = |name: &str| arguments.is_empty() || arguments.iter().any(|word| name.contains(word.as_str()));
    for (_, measure) in all.iter().filter(|(name, _)| wanted(name)) {
        for Figure { what, value, unit } in measure() {
            println!("{what:<58} {value:>9.2} {unit}");
        }
    }
}
