//! Runs seeds for a limited time, spending half of it on a single group and half on several groups.
//!
//! ```text
//! cargo run --profile sim --package raftdeck-sim --example seeds -- SECONDS FIRST_SEED
//! ```
//!
//! Unlike an optimised `raftdeck sim`, this has overflow checks, and it needs no build of the server or the console.

use std::{
    env,
    ops::ControlFlow,
    process::ExitCode,
    time::{Duration, Instant},
};

use raftdeck_sim::{ANY_GROUPS, SwarmOptions, run_seeds};

fn main() -> ExitCode {
    let words = Vec::from_iter(env::args().skip(1));
    let numbers: Result<Vec<u32>, _> = words.iter().map(|word| word.parse()).collect();
    let Ok(&[seconds, first_seed]) = numbers.as_deref() else {
        eprintln!("expected SECONDS FIRST_SEED, each up to {}, got {words:?}", u32::MAX);
        return ExitCode::from(2);
    };
    let budget = Duration::from_secs(seconds.into()) / 2;
    let one_group = SwarmOptions { seconds: 20, nodes: None, groups: 1, only: None, transcript: false };
    let any_groups = SwarmOptions { seconds: 12, groups: ANY_GROUPS, ..one_group.clone() };
    let failures = run(first_seed.into(), &one_group, budget) + run(first_seed.into(), &any_groups, budget);
    if failures == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Starts seeds until the time is used up, and returns how many have failed.
fn run(first_seed: u64, options: &SwarmOptions, budget: Duration) -> usize {
    let began = Instant::now();
    let groups = if options.groups == ANY_GROUPS { "any".to_owned() } else { options.groups.to_string() };
    let outcomes = run_seeds(first_seed..=u64::MAX, options, |outcome| {
        if let Some(violation) = &outcome.violation {
            let arguments = format!("--groups {groups} --seed {} --seconds {}", outcome.seed, options.seconds);
            println!("{violation}\nto repeat it: cargo run --bin raftdeck -- sim {arguments}");
        }
        if began.elapsed() < budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    let failures = outcomes.iter().filter(|outcome| outcome.violation.is_some()).count();
    println!("groups {groups}: {} seeds from {first_seed} on, {failures} failed", outcomes.len());
    failures
}
