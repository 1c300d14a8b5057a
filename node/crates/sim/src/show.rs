//! Runs a scenario or a seed for an observer, such as the console.
//!
//! The run waits for the observer to accept each frame. A panic in the simulated code is reported as a violation.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use raftdeck_scenario::{
    observer::{Ending, Observer},
    statement::{Line, Scenario, Statement},
};

use crate::{
    cluster::observer::ObserverLeft,
    outcome::SwarmOptions,
    scenarios::play::{PlayError, play_observed},
    seeds::swarm::run_watched,
    violation::Violation,
};

/// Runs a scenario for an observer. Returns `None` if the observer left before the end.
#[must_use]
pub fn show_scenario(scenario: &Scenario, seed: u64, observer: &Observer) -> Option<Ending> {
    let run = || play_observed(scenario, seed, Some(observer), |_, _, _| {});
    Some(match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(())) => {
            Ending { ok: true, message: format!("the scenario is over: {}", invariants_and_expectations(scenario)) }
        }
        Ok(Err(error @ (PlayError::Unexpected { .. } | PlayError::Violation { .. } | PlayError::Parse(_)))) => {
            Ending { ok: false, message: error.to_string() }
        }
        Err(panic) if panic.is::<ObserverLeft>() => return None,
        Err(panic) => Ending { ok: false, message: Violation::from_panic(&*panic).to_string() },
    })
}

/// Runs a seed for an observer. Returns `None` if the observer left before the end.
#[must_use]
pub fn show_seed(seed: u64, options: &SwarmOptions, observer: &Observer) -> Option<Ending> {
    let run = || run_watched(seed, options, Some(Arc::clone(observer)));
    Some(match catch_unwind(AssertUnwindSafe(run)) {
        Ok(outcome) => match outcome.violation {
            None => {
                let jobs = outcome.counts.jobs;
                Ending {
                    ok: true,
                    message: format!("the seed is over: no invariant was broken, and none of {jobs} jobs was lost"),
                }
            }
            Some(violation) => Ending { ok: false, message: violation.to_string() },
        },
        Err(panic) if panic.is::<ObserverLeft>() => return None,
        Err(panic) => Ending { ok: false, message: Violation::from_panic(&*panic).to_string() },
    })
}

/// Describes a successful run, including how many expectations it met.
fn invariants_and_expectations(scenario: &Scenario) -> String {
    let is_expectation = |line: &&Line| matches!(line.command, Some(Statement::Expect(_) | Statement::Until(..)));
    match scenario.lines.iter().filter(is_expectation).count() {
        0 => "no invariant was broken".into(),
        1 => "no invariant was broken, and its expectation held".into(),
        n => format!("no invariant was broken, and all {n} expectations held"),
    }
}

#[cfg(test)]
mod tests {
    use std::{
        ops::ControlFlow,
        sync::{
            Mutex,
            atomic::{AtomicU64, Ordering},
        },
    };

    use raftdeck_raft::NodeId;

    use super::*;
    use raftdeck_scenario::observer::{Frame, Update};

    const THREE: &str = "# Three nodes.\ncluster 3\ntimeout n1\nrun 100ms\nsubmit n1 2\nrun 50ms\ncrash n3\nrun 10ms\nstart n3\nrun 50ms\n";

    fn frames(text: &str) -> (Vec<Frame>, Option<Ending>) {
        let frames = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&frames);
        let observer: Observer = Arc::new(move |frame| {
            kept.lock().unwrap().push(frame);
            ControlFlow::Continue(())
        });
        let ending = show_scenario(&Scenario::parse(text).unwrap(), 1, &observer);
        let frames = std::mem::take(&mut *frames.lock().unwrap());
        (frames, ending)
    }

    #[test]
    fn an_observer_does_not_change_the_run() {
        let options = SwarmOptions { seconds: 2, nodes: None, groups: 1, only: None, transcript: true };
        for seed in [3, 4] {
            let alone = run_watched(seed, &options, None);
            let count = Arc::new(AtomicU64::new(0));
            let counted = Arc::clone(&count);
            let observer: Observer = Arc::new(move |_| {
                counted.fetch_add(1, Ordering::Relaxed);
                ControlFlow::Continue(())
            });
            let observed = run_watched(seed, &options, Some(observer));
            assert_eq!((observed.counts, observed.transcript), (alone.counts, alone.transcript));
            assert!(count.load(Ordering::Relaxed) > 100);
        }
    }

    #[test]
    fn actions_come_before_their_changes_and_time_never_falls() {
        let (frames, ending) = frames(&format!("{THREE}expect leader n1\n"));
        assert!(frames.is_sorted_by_key(|frame| frame.at_us));
        let updates: Vec<&Update> = frames.iter().flat_map(|frame| &frame.updates).collect();
        let line =
            |wanted: &str| updates.iter().position(|n| matches!(n, Update::Action(text, _) if text == wanted)).unwrap();
        let down = updates.iter().position(|n| matches!(n, Update::Down(NodeId(3), _))).unwrap();
        let back = updates.iter().rposition(|n| matches!(n, Update::Up(view) if view.status.node == 3)).unwrap();
        assert!(line("# Three nodes.") < line("crash n3") && line("crash n3") < down);
        assert!(down < line("start n3") && line("start n3") < back);
        assert!(back < line("expect leader n1: holds"));
        let message = "the scenario is over: no invariant was broken, and its expectation held";
        assert_eq!(ending, Some(Ending { ok: true, message: message.into() }));
    }

    #[test]
    fn a_failed_expectation_is_the_end() {
        let (_, ending) = frames(&format!("{THREE}expect no leader\n"));
        assert_eq!(ending, Some(Ending { ok: false, message: "expect no leader: n1 leads".into() }));
    }

    #[test]
    fn a_run_ends_when_its_observer_leaves() {
        let observer: Observer =
            Arc::new(
                |frame: Frame| if frame.at_us < 60_000 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) },
            );
        assert_eq!(show_scenario(&Scenario::parse(THREE).unwrap(), 1, &observer), None);
        let options = SwarmOptions { seconds: 1, nodes: Some(3), groups: 1, only: None, transcript: false };
        assert_eq!(show_seed(1, &options, &observer), None);
    }
}
