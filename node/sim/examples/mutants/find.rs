//! Searches this build for a violation: first with seeds, then with scenarios.

use std::{
    fs,
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    path::Path,
};

use raftdeck_sim::{Outcome, SwarmOptions, Violation, rewrite, run_seeds};

/// Limits of the search.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    pub(crate) seeds_max: u64,
    /// Virtual seconds in each seed.
    pub(crate) seconds: u64,
    pub(crate) groups: u64,
}

/// The first seed with a violation, or else the first scenario that ends differently than its file says, in one line.
pub(crate) fn find(limits: Limits) -> Option<String> {
    // A failed assertion of the simulated code is a result here.
    std::panic::set_hook(Box::new(|_| {}));
    let by_seed = first_seed(limits).map(|(seed, violation)| format!("seed {seed}: {}", in_one_line(&violation)));
    by_seed.or_else(|| first_scenario().map(|name| format!("scenario {name}")))
}

/// The first seed, counted from 1, that ends with a violation.
fn first_seed(limits: Limits) -> Option<(u64, Violation)> {
    let options = SwarmOptions {
        seconds: limits.seconds,
        nodes: None,
        groups: limits.groups as usize,
        only: None,
        transcript: false,
    };
    let until_violation = |outcome: &Outcome| match outcome.violation {
        Some(_) => ControlFlow::Break(()),
        None => ControlFlow::Continue(()),
    };
    let outcomes = run_seeds(1..=limits.seeds_max, &options, until_violation);
    outcomes.into_iter().find_map(|outcome| Some((outcome.seed, outcome.violation?)))
}

fn first_scenario() -> Option<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let mut paths: Vec<_> = fs::read_dir(folder).ok()?.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    let differs = |path: &&std::path::PathBuf| {
        let Ok(text) = fs::read_to_string(path) else { return false };
        let played = catch_unwind(AssertUnwindSafe(|| rewrite(&text, 1)));
        !matches!(played, Ok(Ok(played)) if played == text)
    };
    Some(paths.iter().find(differs)?.file_stem()?.to_string_lossy().into_owned())
}

/// The name of the violated law and the start of the evidence.
fn in_one_line(violation: &Violation) -> String {
    let name: String = format!("{violation:?}").chars().take_while(|c| c.is_alphanumeric()).collect();
    let evidence: String = violation.to_string().chars().take(70).collect();
    format!("{name}: {}", evidence.replace('\n', " "))
}
