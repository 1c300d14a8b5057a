//! A data directory of release 0.1, from a cluster with one node that was killed under load. Its state database includes entry
//! 35, and its log ends at 39.

use std::{fs, path::Path};

use raftdeck_jobs::{JobId, JobState, Op, PauseQueue};
use raftdeck_raft::EntryKind;
use raftdeck_replica::group::Command;
use raftdeck_types::Stamp;

use crate::home::{Home, start};

/// The state hash that `raftdeck status` of that release printed before the kill.
const STATE_HASH: u64 = 0x0eae_82a9_2d6a_d4fa;

fn release_0_1() -> Home {
    let home = Home::new();
    let written = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/replica/storage/release_0_1");
    fs::copy(written.join("n1.id"), home.0.path().join("n1.id")).unwrap();
    fs::create_dir(home.data()).unwrap();
    for file in ["log.db", "mark", "state.db"] {
        fs::copy(written.join("n1").join(file), home.data().join(file)).unwrap();
    }
    home
}

#[test]
fn a_directory_of_release_0_1_can_be_opened_and_written() {
    let home = release_0_1();
    let mut node = home.open(); // Verifies the hash of the state database.
    assert!(!home.data().join("state.db.damaged").exists() && !home.data().join("log.db.damaged").exists());
    assert_eq!((node.machine.applied(), node.found.entries.len()), (35, 39));
    for entry in &node.found.entries[35..] {
        match &entry.kind {
            EntryKind::Command(bytes) => drop(node.machine.apply(entry.index.0, &Command::decode(bytes).unwrap())),
            EntryKind::Noop | EntryKind::Membership(_) => node.machine.apply_nothing(entry.index.0),
        }
    }
    assert_eq!(node.machine.state_hash(), STATE_HASH);
    let jobs = &node.machine.service().jobs;
    assert!(jobs.paused_queues().eq(["mail", "reports"]));
    assert_eq!(
        jobs.live().map(|job| (job.id.0, job.state)).collect::<Vec<_>>(),
        [
            (4, JobState::Retryable),
            (5, JobState::Scheduled),
            (7, JobState::Available),
            (8, JobState::Running),
            (9, JobState::Available),
        ]
    );
    let finished = node.state_store.job(&node.state, JobId(1)).unwrap().unwrap();
    assert_eq!((finished.state, &finished.end.result[..]), (JobState::Completed, &b"hello"[..]));

    let resume = Op::PauseQueue(PauseQueue { queue: "mail".into(), paused: false });
    node.machine.apply(40, &Command::of(Stamp::ZERO, resume, None));
    let changes = node.machine.take_changes();
    node.state_store.write(&mut node.state, &changes, &start(40, 2)).unwrap();
    let hash = node.machine.state_hash();
    drop(node);
    let node = home.open();
    assert_eq!((node.machine.applied(), node.machine.state_hash()), (40, hash));
    assert!(node.machine.service().jobs.paused_queues().eq(["reports"]));
}

/// Applies the rule by which all releases up to 0.8.0 refuse a directory.
fn is_refused_by_releases(home: &Home) -> bool {
    let log = tokio_rusqlite::rusqlite::Connection::open(home.data().join("log.db")).unwrap();
    let select = "select format, storage_id, crc from identity";
    let (format, id, crc): (i64, String, u32) = log.query_row(select, [], |row| row.try_into()).unwrap();
    format > 7 && crc == crc32fast::hash(format!("{format} test n1 {id} false ").as_bytes())
}

#[test]
fn earlier_releases_refuse_a_directory_from_its_first_start_on() {
    let upgraded = release_0_1();
    upgraded.open_as(2).unwrap_err();
    assert!(!is_refused_by_releases(&upgraded), "a refused start is no upgrade");
    let without_log = release_0_1();
    fs::remove_file(without_log.data().join("log.db")).unwrap();
    for home in [upgraded, without_log, Home::new()] {
        drop(home.open());
        assert!(is_refused_by_releases(&home));
    }
}
