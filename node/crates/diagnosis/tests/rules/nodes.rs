use raftdeck_diagnosis::{
    Kind, Severity,
    capacity::{Capacity, Forecast, Resource},
    node::NodeSample,
    replica::{FollowerSample, ReplicaHistory, ReplicaSample},
};
use raftdeck_raft::{
    Config, Damage, Database, HardState, Index, LogStart, Membership, NodeId, Raft, Restart, StorageId, Term,
};
use raftdeck_shared::wire::{DiskSpace, ProblemCause};
use raftdeck_types::{LogTime, Millis, Uptime, WallTime};

use super::kinds;

fn of_node(sample: &NodeSample) -> Vec<Kind> {
    kinds(&sample.problems())
}

fn of_replica(sample: &ReplicaSample) -> Vec<Kind> {
    kinds(&ReplicaHistory::default().problems(sample))
}

#[test]
fn low_disk() {
    assert_eq!(
        of_node(&NodeSample { disk_space: DiskSpace { free_bytes: 1, limit_bytes: 2 }, ..NodeSample::default() }),
        [Kind::LowDisk]
    );
    assert_eq!(
        of_node(&NodeSample { disk_space: DiskSpace { free_bytes: 2, limit_bytes: 2 }, ..NodeSample::default() }),
        []
    );
}

/// Returns the first minute with a warning. The limit is 1,000 bytes.
fn first_disk_warning(free_bytes: impl Fn(u64) -> u64) -> Option<u64> {
    let mut forecast = Forecast::default();
    (0..100).find(|minute| {
        let disk = Capacity::new(Resource::Disk, 0, free_bytes(*minute).saturating_sub(1_000));
        kinds(&forecast.problems(&[disk], Uptime(minute * 60_000))) == [Kind::DiskFilling]
    })
}

#[test]
fn only_a_fast_and_steady_fall_is_a_filling_disk() {
    assert_eq!(first_disk_warning(|minute| 100_000 - 1_000 * minute), Some(30));
    assert_eq!(first_disk_warning(|minute| 100_000 - 10_000 * minute), Some(3));
    assert_eq!(first_disk_warning(|minute| 100_000 - 10 * minute), None);
    assert_eq!(first_disk_warning(|minute| if minute < 35 { 100_000 } else { 2_000 }), None);
    assert_eq!(first_disk_warning(|minute| 900 - minute), None, "low_disk reports this");
}

#[test]
fn overdue_backup() {
    let after =
        |hours: u64| of_node(&NodeSample { backup_age_ms: Some(Millis(hours * 3_600_000)), ..NodeSample::default() });
    assert_eq!(after(25), []);
    assert_eq!(after(26), [Kind::BackupOverdue]);
}

#[test]
fn slow_disk() {
    assert_eq!(of_node(&NodeSample { median_fsync_ms: Millis(200), ..NodeSample::default() }), [Kind::SlowDisk]);
    assert_eq!(of_node(&NodeSample { median_fsync_ms: Millis(199), ..NodeSample::default() }), []);
}

#[test]
fn hanging_disk() {
    assert_eq!(of_node(&NodeSample { pending_fsync_ms: Millis(2_000), ..NodeSample::default() }), [Kind::SlowDisk]);
    assert_eq!(of_node(&NodeSample { pending_fsync_ms: Millis(500), ..NodeSample::default() }), []);
}

#[test]
fn slow_commits() {
    assert_eq!(of_node(&NodeSample { median_commit_ms: Millis(1_000), ..NodeSample::default() }), [Kind::SlowCommits]);
    assert_eq!(of_node(&NodeSample { median_commit_ms: Millis(999), ..NodeSample::default() }), []);
}

#[test]
fn slow_link() {
    assert_eq!(
        of_node(&NodeSample {
            median_round_trips_ms: [(2, Millis(100)), (3, Millis(99))].into(),
            ..NodeSample::default()
        }),
        [Kind::SlowLink]
    );
}

#[test]
fn the_distance_that_the_timing_was_made_for_is_no_problem() {
    for declared_ms in [75, 300, 1_000, 10_000] {
        let at = |round_trip_ms: u64| NodeSample {
            election_timeout_ms: raftdeck_types::round_trip::election_min_ms(Millis(declared_ms)),
            median_round_trips_ms: [(2, Millis(round_trip_ms))].into(),
            median_commit_ms: Millis(2 * round_trip_ms),
            ..NodeSample::default()
        };
        assert_eq!(of_node(&at(declared_ms * 11 / 10)), [], "{declared_ms} ms");
        assert!(of_node(&at(declared_ms * 3 / 2)).contains(&Kind::SlowLink), "{declared_ms} ms");
    }
}

#[test]
fn a_leader_whose_links_are_all_slow_is_named_instead_of_its_followers() {
    let sample = NodeSample {
        node: 1,
        median_round_trips_ms: [(2, Millis(130)), (3, Millis(120))].into(),
        ..NodeSample::default()
    };
    assert_eq!(Vec::from_iter(sample.problems().iter().map(|problem| problem.node)), [1]);
}

#[test]
fn clock_skew() {
    assert_eq!(of_node(&NodeSample { clock_ahead_ms: -3_000, ..NodeSample::default() }), [Kind::ClockSkew]);
}

#[test]
fn a_certificate_is_a_warning_in_its_last_two_weeks_and_critical_once_it_has_expired() {
    const DAY_MS: u64 = 86_400_000;
    let problems = |left_ms| NodeSample { certificate_left_ms: Some(left_ms), ..NodeSample::default() }.problems();
    assert_eq!(problems(Millis(14 * DAY_MS)), []);
    for (left_ms, severity) in [(13 * DAY_MS, Severity::Warning), (1, Severity::Warning), (0, Severity::Critical)] {
        let found = problems(Millis(left_ms));
        assert_eq!((kinds(&found), Severity::of(&found[0])), (vec![Kind::CertificateExpires], severity));
        assert_eq!(found[0].detail.contains("has expired"), left_ms == 0);
    }
}

#[test]
fn a_removed_node_has_no_other_problems() {
    let sample = NodeSample {
        reload_error: Some("cluster.toml:3: unknown field".into()),
        unavailable_handlers: [("report".into(), "no program".into())].into(),
        ..NodeSample::default()
    };
    assert_eq!(of_node(&sample), [Kind::ReloadFailed, Kind::HandlerUnavailable]);
    assert_eq!(of_node(&NodeSample { is_removed: true, ..sample }), [Kind::Removed]);
}

#[test]
fn files_set_aside() {
    assert_eq!(
        of_node(&NodeSample { set_aside_bytes: 1, ..NodeSample::default() }),
        [Kind::Cause(ProblemCause::SetAside)]
    );
}

#[test]
fn injected_fault() {
    assert_eq!(of_node(&NodeSample { has_faults: true, ..NodeSample::default() }), [Kind::FaultInjected]);
}

#[test]
fn cut_off_only_after_the_first_election() {
    assert_eq!(
        of_replica(&ReplicaSample { is_out_of_touch: true, term: 1, ..ReplicaSample::default() }),
        [Kind::CutOff]
    );
    assert_eq!(of_replica(&ReplicaSample { is_out_of_touch: true, ..ReplicaSample::default() }), []);
}

#[test]
fn a_new_leader_is_not_cut_off_before_its_first_replies() {
    let mut history = ReplicaHistory::default();
    let elected = ReplicaSample {
        is_out_of_touch: true,
        term: 2,
        followers: vec![FollowerSample::default()],
        ..Default::default()
    };
    assert_eq!(history.problems(&elected), []);
    assert_eq!(history.problems(&ReplicaSample { is_out_of_touch: false, ..elected.clone() }), []);
    assert_eq!(kinds(&history.problems(&elected)), [Kind::CutOff]);
}

/// Returns the core of a voter whose disk has this damage.
fn voter(damage: Option<Damage>) -> Raft {
    let membership = Membership::from_voters([1, 2, 3].map(NodeId));
    let found = Restart {
        hard: HardState { term: Term(1), voted_for: None, damage },
        start: LogStart { index: Index(5), term: Term(1), membership },
        applied: Index(5),
        entries: Vec::new(),
    };
    Raft::new(Config::new(NodeId(1), StorageId(1), Membership::default(), 1), found)
}

fn of_condition(raft: &Raft, database: Database) -> Vec<Kind> {
    of_replica(&ReplicaSample { condition: raft.condition(database), ..ReplicaSample::default() })
}

#[test]
fn resync() {
    let raft = voter(Some(Damage { until: Index(9), term: Term(1) }));
    assert_eq!(of_condition(&raft, Database::Sound), [Kind::Resyncing]);
}

#[test]
fn rolled_back() {
    let raft = voter(Some(Damage { until: Index(9), term: Damage::UNKNOWN_TERM }));
    assert_eq!(of_condition(&raft, Database::Sound), [Kind::RolledBack]);
}

#[test]
fn second_copy() {
    let mut raft = voter(Some(Damage { until: Index(9), term: Term(1) }));
    raft.halt_as_second_copy();
    assert_eq!(of_condition(&raft, Database::Sound), [Kind::SecondCopy]);
}

#[test]
fn corrupt_database() {
    assert_eq!(of_condition(&voter(None), Database::Corrupt), [Kind::Corrupt]);
}

#[test]
fn corrupt_record() {
    assert_eq!(of_replica(&ReplicaSample { corrupt_records: 1, ..ReplicaSample::default() }), [Kind::Corrupt]);
}

#[test]
fn no_room_for_a_snapshot() {
    assert_eq!(
        of_replica(&ReplicaSample { oversized_snapshot_bytes: Some(9), ..ReplicaSample::default() }),
        [Kind::LowDisk]
    );
}

#[test]
fn almost_full_memory() {
    let at = |used| kinds(&Forecast::default().problems(&[Capacity::new(Resource::Memory, used, 100)], Uptime::ZERO));
    assert_eq!(at(80), [Kind::Cause(ProblemCause::Memory)]);
    assert_eq!(at(79), []);
}

#[test]
fn full_memory() {
    assert_eq!(
        of_replica(&ReplicaSample { refuses_for_memory_of: Some(1), ..ReplicaSample::default() }),
        [Kind::WritesRefused]
    );
}

#[test]
fn a_capacity_says_when_it_will_be_full() {
    let mut forecast = Forecast::default();
    let mut at = |minute: u64, used| {
        forecast.problems(&[Capacity::new(Resource::ShareOfJobs, used, 1_000)], Uptime(minute * 60_000))
    };
    assert_eq!(at(0, 790), []);
    assert_eq!(at(1, 800)[0].detail, "has 800 of 1000 unfinished jobs of its share, full in about 20 min");
    assert!(at(2, 790)[0].detail.ends_with("not growing"));
    assert_eq!(at(3, 700), []);
}

#[test]
fn a_leader_reports_that_its_quorum_has_no_vote_to_spare() {
    use raftdeck_shared::wire::shortfall::Reason;
    let with_voters = |count: u64| {
        let followers = (2..=count).map(|node| FollowerSample { node, ..FollowerSample::default() }).collect();
        of_replica(&ReplicaSample {
            voters: (1..=count).collect(),
            followers,
            missing_voters: vec![(2, Reason::Disk)],
            ..ReplicaSample::default()
        })
    };
    assert_eq!(with_voters(3), [Kind::QuorumAtRisk]);
    assert_eq!(with_voters(5), []);

    let awaits = |voters, node| {
        of_replica(&ReplicaSample { voters, missing_voters: vec![(node, Reason::Data)], ..ReplicaSample::default() })
    };
    assert_eq!(awaits(vec![1, 2], 3), [Kind::QuorumAtRisk], "a disk was replaced");
    assert_eq!(awaits(vec![1, 2, 3], 4), [], "a fourth node is added");
}

#[test]
fn no_majority_with_disk_space() {
    assert_eq!(
        of_replica(&ReplicaSample { refuses_for_disk_of: Some(2), ..ReplicaSample::default() }),
        [Kind::WritesRefused]
    );
}

#[test]
fn silent_follower() {
    assert_eq!(
        of_replica(&ReplicaSample {
            followers: vec![FollowerSample { silent_ms: Millis(3_000), ..FollowerSample::default() }],
            ..ReplicaSample::default()
        }),
        [Kind::Silent]
    );
    assert_eq!(
        of_replica(&ReplicaSample {
            followers: vec![FollowerSample { silent_ms: Millis(900), ..FollowerSample::default() }],
            ..ReplicaSample::default()
        }),
        []
    );
}

#[test]
fn diverged_follower() {
    assert_eq!(
        of_replica(&ReplicaSample {
            followers: vec![FollowerSample { differs_at: Some(7), ..FollowerSample::default() }],
            ..ReplicaSample::default()
        }),
        [Kind::Diverged]
    );
}

#[test]
fn a_follower_is_behind_by_time_and_not_by_entries() {
    let mut history = ReplicaHistory::default();
    let mut at = |now_ms, commit, matched| {
        let followers = vec![FollowerSample { matched, ..FollowerSample::default() }];
        kinds(&history.problems(&ReplicaSample { now: now_ms, commit, followers, ..ReplicaSample::default() }))
    };
    assert_eq!(at(LogTime::ZERO, 50_000, 0), []);
    assert_eq!(at(LogTime(10_000), 90_000, 50_000), []);
    assert_eq!(at(LogTime(20_000), 90_000, 89_999), [Kind::FollowerBehind]);
    assert_eq!(at(LogTime(21_000), 90_000, 90_000), []);
}

#[test]
fn transfers_are_no_elections() {
    let mut history = ReplicaHistory::default();
    for term in 1..20 {
        let sample =
            ReplicaSample { term, now: LogTime(1_000 * term), is_transferred: true, ..ReplicaSample::default() };
        assert_eq!(history.problems(&sample), []);
    }
}

#[test]
fn elections_are_frequent_unless_nodes_restart() {
    for (restarts, expected) in [(0, vec![Kind::FrequentElections]), (1, Vec::new())] {
        let mut history = ReplicaHistory::default();
        let sample = |term: u64| ReplicaSample {
            term,
            now: LogTime(1_000 * term),
            connection_failures: restarts * term,
            ..ReplicaSample::default()
        };
        for term in 1..=5 {
            assert_eq!(history.problems(&sample(term)), []);
        }
        assert_eq!(kinds(&history.problems(&sample(6))), expected);
        assert_eq!(history.problems(&ReplicaSample { now: LogTime(200_000), ..sample(6) }), []);
    }
}

#[test]
fn full_key_store() {
    assert_eq!(
        of_replica(&ReplicaSample { full_store: Some("10 MB".into()), ..ReplicaSample::default() }),
        [Kind::LimitReached]
    );
}

#[test]
fn a_distant_peer_is_not_slow_if_the_timeouts_allow_for_it() {
    let sample = NodeSample {
        median_round_trips_ms: [(2, Millis(150))].into(),
        election_timeout_ms: Millis(2_000),
        ..NodeSample::default()
    };
    assert_eq!(of_node(&sample), []);
}

#[test]
fn three_crashes_are_a_problem_until_the_node_has_run_for_a_while() {
    let crash = |minute: &u64| raftdeck_shared::wire::Downtime {
        since_ms: minute * 60_000,
        until_ms: minute * 60_000 + 1_000,
        crashed: true,
    };
    let found = |minutes: &[u64], now: u64| {
        of_node(&NodeSample {
            crashes: minutes.iter().map(crash).collect(),
            now: WallTime(now * 60_000),
            ..NodeSample::default()
        })
    };
    assert_eq!(found(&[100, 101, 102], 103), [Kind::Crashing]);
    assert_eq!(found(&[1, 101, 102], 103), []);
    assert_eq!(found(&[100, 101, 102], 113), []);
}

#[test]
fn a_monitored_cluster_needs_a_first_backup() {
    let after = |hours: u64| of_node(&NodeSample { monitored_ms: Millis(hours * 3_600_000), ..NodeSample::default() });
    assert_eq!([25, 26].map(after), [vec![], vec![Kind::BackupOverdue]]);
}

#[test]
fn a_purge_is_only_advised_if_failed_jobs_take_the_space() {
    let space = DiskSpace { free_bytes: 150, limit_bytes: 200 };
    for (failed_bytes, data_bytes, is_advised) in
        [(900, 1_000, true), (100, 1_000, false), (9, 10, false), (0, 0, false)]
    {
        let mut problem = Kind::LowDisk.problem(1, "low");
        raftdeck_diagnosis::node::blame_failed_jobs(&mut problem, failed_bytes, data_bytes, space);
        let remedy = raftdeck_diagnosis::Remedy::of(&problem, "n1").to_string();
        assert_eq!(remedy.contains("purge"), is_advised, "{failed_bytes} of {data_bytes}: {remedy}");
    }
}
