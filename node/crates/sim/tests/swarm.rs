//! Runs a few seeds. `raftdeck sim --seeds` runs any number of them.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_jobs::Logged;
use raftdeck_raft::NodeId;
use raftdeck_replica::group::{Change, ChangeMode};
use raftdeck_sim::{ANY_GROUPS, Cluster, Control, Options, SwarmOptions, run_seed};
use serde::{
    Deserialize as _,
    de::{IntoDeserializer as _, value::Error},
};

/// One seed of each kind that the ignored tests run: plain, with keys and watches, with an operator, with groups.
#[test]
fn a_few_seeds_hold_every_invariant() {
    for (seed, seconds, groups) in [(1, 5, 1), (5, 10, 1), (62, 5, 1), (2, 5, 3)] {
        let outcome = run_seed(seed, &SwarmOptions { seconds, nodes: None, groups, only: None, transcript: false });
        assert_eq!(outcome.violation, None, "raftdeck sim --groups {groups} --seed {seed} --seconds {seconds}");
    }
}

#[test]
fn seeds_have_lasting_faults_and_callers_that_leave() {
    let options = SwarmOptions { seconds: 10, nodes: Some(3), groups: 1, only: None, transcript: false };
    let outcome = run_seed(12, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --nodes 3 --seed 12 --seconds 10");
    assert!(outcome.counts.faults.keys().any(|fault| fault.starts_with("lasting-")), "{:?}", outcome.counts);
    assert!(outcome.counts.reached["caller-left"] > 0, "{:?}", outcome.counts);
}

#[test]
fn a_seed_stalls_a_pipeline_with_more_results_than_memory() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: 1, only: None, transcript: false };
    let outcome = run_seed(2, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --seed 2 --seconds 1");
    assert!(outcome.counts.reached.contains_key("stalled-pipeline"), "{:?}", outcome.counts);
}

/// The leader of group 2 gets a round trip of 1,950 ms, with an election timeout of at least 1,200 ms.
#[test]
#[ignore = "a long seed"]
fn a_seed_keeps_serving_with_slow_links_at_a_leader() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    let outcome = run_seed(6_030_200, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed 6030200 --seconds 12");
    assert!(outcome.counts.faults.contains_key("lasting-slow-link"), "{:?}", outcome.counts);
}

/// A client repeats a call while the removal of a node waits for two voters that are down.
#[test]
#[ignore = "a long seed"]
fn a_seed_repeats_an_answer_during_a_change_of_members() {
    let options = SwarmOptions { seconds: 20, nodes: None, groups: 1, only: None, transcript: false };
    assert_eq!(run_seed(270_104_133, &options).violation, None, "raftdeck sim --seed 270104133 --seconds 20");
}

/// The operator cancels a job whose parent has completed, and then picks that job for a retry.
#[test]
#[ignore = "a long seed"]
fn a_cancelled_child_is_not_retried_without_its_parents_result() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    for seed in [186_701_135, 186_701_331] {
        assert_eq!(run_seed(seed, &options).violation, None, "raftdeck sim --groups any --seed {seed} --seconds 12");
    }
}

/// The leader compacts its log beyond the learner's last entry, just after the learner has caught up.
#[test]
#[ignore = "a long seed"]
fn a_learner_that_has_just_caught_up_may_be_promoted_after_a_compaction() {
    let options = SwarmOptions { seconds: 20, nodes: None, groups: 1, only: None, transcript: false };
    assert_eq!(run_seed(11_785_012, &options).violation, None, "raftdeck sim --seed 11785012 --seconds 20");
}

/// The preferred leader for group 2 has the whole log, but needs 12 s to apply it.
#[test]
#[ignore = "a long seed"]
fn a_seed_keeps_serving_with_a_slow_disk_at_the_preferred_leader() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    let outcome = run_seed(81_100_076, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed 81100076 --seconds 1");
    assert!(outcome.counts.faults.contains_key("lasting-slow-disk"), "{:?}", outcome.counts);
}

/// The follower's next append would be larger than its whole state, while a snapshot after the purge is much smaller.
#[test]
#[ignore = "a long seed"]
fn a_follower_with_a_small_state_returns_after_a_purge() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: 1, only: None, transcript: false };
    let outcome = run_seed(86_200_012, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --seed 86200012 --seconds 1");
    assert!(outcome.counts.faults.contains_key("outgrown-disk"), "{:?}", outcome.counts);
}

/// The node with the half-full disk has set a corrupt state aside earlier in the run.
#[test]
#[ignore = "a long seed"]
fn a_follower_with_a_half_full_disk_returns_after_a_corruption() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: 1, only: None, transcript: false };
    let outcome = run_seed(175_583_164, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --seed 175583164 --seconds 1");
    for fault in ["lasting-corrupt-disk", "half-full-disk"] {
        assert!(outcome.counts.faults.contains_key(fault), "{:?}", outcome.counts);
    }
}

/// The leader purges jobs, and returns all free pages for a follower whose disk is full.
#[test]
#[ignore = "a long seed"]
fn a_write_that_deletes_and_shrinks_stays_within_its_bound() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: 1, only: None, transcript: false };
    let outcome = run_seed(86_900_056, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --seed 86900056 --seconds 1");
    assert!(outcome.counts.faults.contains_key("lasting-full-disk"), "{:?}", outcome.counts);
}

/// A voter hears from the leader of a recovered group, and restarts before it has the snapshot. It then meets a voter
/// that was given up as lost.
#[test]
#[ignore = "a long seed"]
fn a_superseded_replica_elects_nobody_after_a_restart() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    let outcome = run_seed(87_100_093, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed 87100093 --seconds 12");
    assert!(outcome.counts.faults.contains_key("recover"), "{:?}", outcome.counts);
}

/// Several large appends arrive together, right after a snapshot.
#[test]
#[ignore = "a long seed"]
fn a_follower_with_several_groups_does_not_fill_its_disk() {
    let options = SwarmOptions { seconds: 1, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    let outcome = run_seed(86_300_076, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed 86300076 --seconds 1");
    assert!(outcome.counts.faults.contains_key("outgrown-disk"), "{:?}", outcome.counts);
}

/// A leader with a corrupt disk cannot give a claimed job back, which costs the job an attempt.
#[test]
#[ignore = "a long seed"]
fn a_claim_whose_unreadable_jobs_stay_leased_has_an_unknown_outcome() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    let outcome = run_seed(80_200_064, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed 80200064 --seconds 12");
    assert!(outcome.counts.faults.contains_key("lasting-corrupt-disk"), "{:?}", outcome.counts);
}

#[test]
fn seeds_make_requests_that_span_groups() {
    let options = SwarmOptions { seconds: 1, nodes: Some(3), groups: 3, only: None, transcript: false };
    let outcome = run_seed(1, &options);
    assert_eq!(outcome.violation, None, "raftdeck sim --groups 3 --nodes 3 --seed 1 --seconds 1");
    for what in [
        "claim-over-groups",
        "schedule-name-won",
        "revocation-through-stale-node",
        "certificates-recorded",
        "bulk-action-over-groups",
        "retry-with-dependents",
        "outcomes-of-parents",
        "failed-jobs-kept",
        "failed-jobs-keep-inputs",
        "differing-files",
        "held-cluster",
        "size-bound",
        "bulk-submit-over-groups",
    ] {
        assert!(outcome.counts.reached.contains_key(what), "no {what} in {:?}", outcome.counts);
    }
}

#[test]
fn seeds_remove_members_while_nodes_are_down_and_files_differ() {
    let options = SwarmOptions { seconds: 1, nodes: Some(3), groups: 1, only: None, transcript: false };
    let mut missing = BTreeSet::from(["removal-accepted", "removal-refused", "outvoted-files-became-majority"]);
    for seed in (3..200).step_by(8) {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --nodes 3 --seed {seed} --seconds 1");
        missing.retain(|what| !outcome.counts.reached.contains_key(what));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reaches {missing:?}");
}

#[test]
fn seeds_bring_a_lost_majority_back_after_its_removal() {
    let options = SwarmOptions { seconds: 1, nodes: Some(3), groups: 1, only: None, transcript: false };
    for seed in [7, 15, 23] {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --nodes 3 --seed {seed} --seconds 1");
        assert!(outcome.counts.reached.contains_key("removed-majority-returned"), "{:?}", outcome.counts);
    }
}

#[test]
fn a_learner_that_has_just_died_gets_no_vote_that_the_quorum_would_need() {
    let leader = NodeId(1);
    let learner = NodeId(2);
    let add = |promote| {
        Control::GuardedChange(Change::Add { node: learner, address: Vec::new().into(), promote }, ChangeMode::Apply)
    };
    let has_vote = |cluster: &Cluster| cluster.replica(leader).unwrap().raft().membership().is_voter(learner);
    // The slow disk makes the leader check the learner's progress between the request and its commit.
    let mut cluster = Cluster::new(Options { disk_us: 30_000..=30_000, ..Options::fault_free(1, 1) }).unwrap();
    cluster.join(learner).unwrap();
    cluster.run_for(2_000_000).unwrap();
    cluster.control(leader, add(false)).unwrap();
    cluster.run_for(2_000_000).unwrap();

    cluster.crash(learner);
    cluster.control(leader, add(true)).unwrap();
    cluster.run_for(2_000_000).unwrap();
    assert!(!has_vote(&cluster));

    cluster.start(learner).unwrap();
    cluster.run_for(2_000_000).unwrap();
    assert!(has_vote(&cluster));
}

#[test]
#[ignore = "75 seeds"]
fn seeds_hold_every_invariant() {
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
        for what in ["paused", "resumed", "retried", "purged", "time-went-back"] {
            *operated.entry(what).or_insert(0) += outcome.counts.reached.get(what).unwrap_or(&0);
        }
    }
    assert!(leaders > 75, "expected more than one election a seed, got {leaders} in 75 seeds");
    assert!(
        operated.values().all(|times| *times > 10),
        "expected operators to pause, resume, retry and purge, and time to go back, got {operated:?}"
    );
    assert!(snapshots_lost > 0, "expected a corrupt snapshot, got none");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let run =
        || run_seed(7, &SwarmOptions { seconds: 3, nodes: Some(3), groups: 1, only: None, transcript: false }).counts;
    assert_eq!(run(), run());
}

/// The names of all operations on jobs. Serde lists them when it meets an unknown one.
fn operations_on_jobs() -> BTreeSet<String> {
    let error: Error = Logged::deserialize("?".into_deserializer()).unwrap_err();
    let names = BTreeSet::from_iter(error.to_string().split('`').skip(3).step_by(2).map(String::from));
    assert!(names.contains("Submit") && names.contains("Delivered"), "{error}");
    names
}

#[test]
#[ignore = "runs seeds until they have drawn everything"]
fn seeds_draw_every_operation_on_jobs() {
    let mut missing = operations_on_jobs();
    // These seeds have an operator: in their only group, or in the second of three.
    let with_operator = (0..20).flat_map(|n| [(7 * n + 6, 1), (7 * n + 5, 3)]);
    // Seed 19 runs and corrects a schedule.
    for (seed, groups) in std::iter::once((19, 1)).chain(with_operator) {
        let outcome =
            run_seed(seed, &SwarmOptions { seconds: 10, nodes: Some(3), groups, only: None, transcript: false });
        assert_eq!(outcome.violation, None, "raftdeck sim --groups {groups} --nodes 3 --seed {seed} --seconds 10");
        missing.retain(|name| !outcome.counts.operations.contains(name));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed draws {missing:?}");
}

/// The next leader may need every old voter to end the change.
#[test]
fn no_disk_is_damaged_while_a_change_of_the_members_is_half_done() {
    let mut cluster = Cluster::new(Options::fault_free(4, 1)).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let leader = cluster.leader().unwrap();
    assert!(cluster.may_damage(leader));
    cluster.control(leader, Control::Change(Change::Remove { node: NodeId(leader.0 % 4 + 1) })).unwrap();
    assert!(!cluster.may_damage(leader));
}

#[test]
#[ignore = "200 simulated seconds"]
fn watches_hold_their_invariants() {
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

#[test]
fn seeds_check_segments() {
    let options = SwarmOptions { seconds: 8, nodes: Some(3), groups: 1, only: None, transcript: false };
    let mut missing =
        BTreeSet::from(["power-cut-beside-segments", "segment-removed", "payloads-moved", "snapshot-with-trailer"]);
    // These seeds have no follow-up run.
    for seed in (1..400).filter(|seed| matches!(seed % 24, 1 | 6 | 9 | 13 | 21 | 22)) {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --nodes 3 --seed {seed} --seconds 8");
        missing.retain(|what| !outcome.counts.reached.contains_key(what));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed reaches {missing:?}");
}

#[test]
#[ignore = "dozens of runs of three groups"]
fn replicas_move_although_the_controller_fails() {
    let options = SwarmOptions { seconds: 12, nodes: None, groups: 3, only: None, transcript: false };
    let of_controller = ["killed", "cut-off", "paused", "deposed"].map(|what| format!("controller-{what}-in-move"));
    let others = ["move-completed", "move-abandoned", "replica-deleted", "node-added", "node-removed"];
    let mut missing = BTreeSet::from_iter(of_controller.iter().map(String::as_str).chain(others));
    for seed in 2..=200 {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --groups 3 --seed {seed} --seconds 12");
        missing.retain(|what| outcome.counts.reached.get(*what).is_none_or(|times| *times == 0));
        if missing.is_empty() {
            assert_eq!(run_seed(seed, &options).counts, outcome.counts, "the same seed gives the same run");
            return;
        }
    }
    panic!("no seed reaches {missing:?}");
}

#[test]
#[ignore = "hundreds of seeds"]
fn seeds_draw_every_act_of_an_operator() {
    let mut missing = BTreeSet::from(ACTS);
    let options = SwarmOptions { seconds: 12, nodes: None, groups: ANY_GROUPS, only: None, transcript: false };
    for seed in 1..=2000 {
        let outcome = run_seed(seed, &options);
        assert_eq!(outcome.violation, None, "raftdeck sim --groups any --seed {seed} --seconds 12");
        missing.retain(|act| !outcome.counts.faults.contains_key(act));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no seed draws {missing:?}");
}

const ACTS: [&str; 10] = [
    "add-node",
    "drain",
    "remove-node",
    "new-disk",
    "restore-copy",
    "backup-and-restore",
    "recover",
    "recover-empty",
    "recover-set-aside",
    "rolling-restart",
];
