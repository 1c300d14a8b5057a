//! Runs a few seeds. `raftdeck sim --seeds` runs any number of them.

use std::collections::BTreeMap;

use raftdeck_sim::{SwarmOptions, run_seed};

/// One or two seeds of each kind that the ignored tests run: plain, with watches, with an operator, that found a bug, with groups.
#[test]
fn a_few_seeds_hold_every_law() {
    for (seed, seconds, groups) in
        [(1, 10, 1), (2, 10, 1), (5, 20, 1), (62, 10, 1), (84, 20, 1), (1376, 20, 1), (2, 12, 3)]
    {
        let outcome = run_seed(seed, &SwarmOptions { seconds, nodes: None, groups, only: None, transcript: false });
        assert_eq!(outcome.violation, None, "raftdeck sim --groups {groups} --seed {seed} --seconds {seconds}");
    }
}

#[test]
#[ignore = "75 seeds"]
fn seeds_hold_every_law() {
    let options = SwarmOptions { seconds: 10, nodes: None, groups: 1, only: None, transcript: false };
    let (mut leaders, mut snapshots_lost) = (0, 0);
    let mut operated = BTreeMap::new();
    // Every seventh seed has an operator.
    let with_operator = (62..=160).step_by(7);
    for seed in (1..=60).chain(with_operator) {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --seeds {seed}..{seed} --seconds 10");
        leaders += outcome.counts.reached["elected"];
        snapshots_lost += outcome.counts.reached["snapshot-lost"];
        for what in ["paused", "resumed", "retried", "purged"] {
            *operated.entry(what).or_insert(0) += outcome.counts.reached.get(what).unwrap_or(&0);
        }
    }
    assert!(leaders > 75, "expected more than one election a seed, got {leaders} in 75 seeds");
    assert!(
        operated.values().all(|times| *times > 10),
        "expected operators to pause, resume, retry and purge, got {operated:?}"
    );
    assert!(snapshots_lost > 0, "expected a corrupt snapshot, got none");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run =
        || run_seed(7, &SwarmOptions { seconds: 10, nodes: Some(5), groups: 1, only: None, transcript: false }).counts;
    assert_eq!(run(), run());
}

/// Each of these seeds once found a bug.
#[test]
#[ignore = "620 simulated seconds"]
fn seeds_that_found_a_bug_pass() {
    // A snapshot removed later entries that were appended and not written yet. An acknowledgement under way then
    // vouched for entries that the next write removed.
    let snapshot = [(458, 60), (943, 60)];
    // After a failed sync, a restarted node continued with data that was only in the cache. A later power failure removed
    // it.
    let cache = [(1376, 20), (221, 60), (490, 60), (646, 60)];
    // A message from a lost data directory was delivered again, and the leader replaced the working member by the lost
    // one.
    let lost_directory = [(9997, 60)];
    // A learner that was removed and added again was promoted for what it had before.
    let added_again = [(84, 20)];
    // A corrupt page of the state database, which a start does not read, ended the process at the first write that read
    // it, and so again after every restart.
    let corruption = [(9270, 60), (6889, 60), (1449, 20)];
    // One entry resumed a queue and claimed a job of it, and the check took that for a claim from a paused queue.
    let operator = [(1798, 60)];
    // The simulator took a disk away while a change of two members to three was half done, and the two were still needed.
    let half_changed = [(3183, 20)];
    let core = snapshot.into_iter().chain(cache).chain(lost_directory).chain(added_again);
    let all = core.chain(corruption).chain(operator).chain(half_changed);
    for (seed, seconds) in all {
        let outcome = run_seed(seed, &SwarmOptions { seconds, nodes: None, groups: 1, only: None, transcript: false });
        assert_eq!(outcome.violation, None, "raftdeck sim --seeds {seed}..{seed} --seconds {seconds}");
    }
}

#[test]
#[ignore = "200 simulated seconds"]
fn watches_hold_their_laws() {
    let options = SwarmOptions { seconds: 20, nodes: None, groups: 1, only: None, transcript: false };
    let outcomes: Vec<_> = (5..100).step_by(10).map(|seed| run_seed(seed, &options)).collect();
    for outcome in &outcomes {
        assert_eq!(outcome.violation, None, "raftdeck sim --seed {} --seconds 20", outcome.seed);
    }
    for what in ["watch-from-buffer", "watch-from-history", "watch-progress", "watch-resumed", "watch-compacted"] {
        let times: u64 = outcomes.iter().filter_map(|outcome| outcome.counts.reached.get(what)).sum();
        assert!(times > 10, "expected more than 10 of {what}, got {times}");
    }
}

/// In seed 2, a replica that had learnt the end of its own move was never deleted. In seed 1267, a node took the voters of a
/// later table for those at the start of the log. In seed 540, a group undid a move because its new voter had lost its disk.
#[test]
#[ignore = "8 runs of three groups"]
fn replicas_move_although_the_controller_fails() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: 3, only: None, transcript: false };
    let outcomes = [2, 3, 4, 5, 6, 540, 1267].map(|seed| run_seed(seed, &options));
    for outcome in &outcomes {
        assert_eq!(outcome.violation, None, "raftdeck sim --groups 3 --seed {} --seconds 12", outcome.seed);
    }
    let of_controller = ["killed", "cut-off", "paused", "deposed"].map(|what| format!("controller-{what}-in-move"));
    let others = ["move-completed", "move-abandoned", "replica-deleted", "node-added", "node-removed"];
    for what in of_controller.iter().map(String::as_str).chain(others) {
        assert!(outcomes.iter().any(|outcome| outcome.counts.reached.get(what) > Some(&0)), "no seed reached {what}");
    }
    assert_eq!(run_seed(2, &options).counts, outcomes[0].counts, "the same seed gives the same run");
}
