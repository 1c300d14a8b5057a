//! Scrubbing finds each corrupt record, and only the same version from a peer repairs it.

use std::os::unix::fs::FileExt as _;

use raftdeck_jobs::{Cancel, Claim, Failure, Failures, JobId, LeaseToken, NewJob, Op, Purge, Submit};
use raftdeck_keys::{Action, Put};
use raftdeck_raft::GroupId;
use raftdeck_replica::{
    group::{self, Command},
    storage::{
        Directory, Files, GroupFiles, Opened, Record, StateStore,
        rescue::repair::{Verdict, read_copy, repair, reply_to_peer},
        state::scrub::{self, Cursor},
        tasks::{GroupDisk, StateDone, StateTask},
    },
};
use raftdeck_state_machine::LogFormat;
use raftdeck_test_support::noise;
use raftdeck_types::{Millis, Stamp};

use crate::home::{Home, start, with_entries};

fn apply(node: &mut Opened, op: impl Into<group::GroupOp>) {
    let index = node.machine.applied() + 1;
    node.machine.apply(index, &Command::of(Stamp(index), op, None));
    let changes = node.machine.take_changes();
    node.state_store.write(&mut node.state, &changes, &start(index, 3)).unwrap();
    node.machine.persisted(&changes);
    node.machine.evict(&changes, 0);
}

/// Stores a short and a long live job, finished job and value. `more` adds bytes, to produce different records.
fn filled(format: LogFormat, more: usize) -> (Home, Opened) {
    let (home, mut node) = with_entries(0);
    apply(&mut node, group::GroupOp::Upgrade(format));
    let jobs =
        [100, 11_000, 100, 11_000].map(|bytes| NewJob { payload: noise(bytes + more).into(), ..NewJob::default() });
    apply(&mut node, Op::Submit(Submit::of(jobs.into())));
    for (job, bytes) in [(JobId(3), 100), (JobId(4), 11_000)] {
        apply(&mut node, Op::Cancel(Cancel { job }));
        let put = Put { key: "k".into(), value: noise(bytes + more).into(), ..Put::default() };
        apply(&mut node, raftdeck_keys::Op::Do(Action::Put(put)));
    }
    (home, node)
}

/// Runs a scrubbing pass, one row per step.
fn scrubbed(node: &Opened) -> Vec<Record> {
    let (mut next, mut corrupt) = (Some(Cursor::default()), Vec::new());
    while let Some(cursor) = next {
        let step = scrub::step(&node.state, cursor, 1, true).unwrap();
        corrupt.extend(step.corrupt);
        next = step.next;
    }
    corrupt
}

fn flip(node: &Opened, (table, column, id): (&str, &str, i64), percent: usize) {
    let select = format!("select {column} from {table} where id = ?");
    let mut bytes: Vec<u8> = node.state.query_row(&select, [id], |row| row.get(0)).unwrap();
    let at = 1 + (bytes.len() - 2) * percent / 100;
    bytes[at] ^= 4;
    node.state.execute(&format!("update {table} set {column} = ? where id = ?"), (bytes, id)).unwrap();
}

#[test]
fn each_kind_of_record_is_found_and_repaired_only_from_the_same_version() {
    let [(_a, node), (_b, peer), (_c, other)] = [0, 0, 1].map(|more| filled(LogFormat::NEWEST, more));
    let assert_repaired = |what: &str| {
        let [record] = &scrubbed(&node)[..] else { panic!("{what}: {:?}", scrubbed(&node)) };
        let verdicts = [&other, &peer, &peer]
            .map(|from| repair(&node.state, record, read_copy(&from.state, record).unwrap().as_deref()).unwrap());
        assert_eq!(verdicts, [Verdict::Corrupt, Verdict::Repaired, Verdict::Healthy], "{what}");
        assert_eq!(read_copy(&node.state, record).unwrap(), read_copy(&peer.state, record).unwrap());
        StateStore::check_all(&node.state).unwrap();
    };
    let places = [
        ("live", "record", 1),
        ("live", "record", 2),
        ("payloads", "bytes", 2),
        ("finished", "record", 3),
        ("finished", "record", 4),
        ("payloads", "bytes", 4),
        ("payload_pieces", "bytes", 4 * 8),
        ("key_changes", "record", 1),
        ("key_changes", "record", 2),
        ("key_values", "record", 2),
    ];
    for (place, percent) in places.into_iter().flat_map(|place| [0, 50, 100].map(|percent| (place, percent))) {
        flip(&node, place, percent);
        assert_repaired(&format!("{place:?} at {percent} %"));
    }
    // Release 0.3.0 could lose a payload on a full disk.
    for sql in [
        "update live set crc = 1 where id = 1",
        "update finished set queue = 'x' where id = 3",
        "delete from payload_pieces where id = 2 * 8",
        "delete from payloads where id = 2",
    ] {
        node.state.execute(sql, []).unwrap();
        assert_repaired(sql);
    }
}

#[test]
fn a_corrupt_job_that_a_purge_has_missed_is_deleted_once_a_peer_proves_that_it_is_gone() {
    let [(_a, mut node), (_b, mut peer)] = [0, 0].map(|more| filled(LogFormat::NEWEST, more));
    let (_c, mut behind) = with_entries(0);
    apply(&mut behind, group::GroupOp::Upgrade(LogFormat::NEWEST));
    node.state.execute("update finished set queue = '', record = x'' where id = 3", []).unwrap();
    flip(&node, ("live", "record", 1), 50);
    for replica in [&mut node, &mut peer] {
        apply(replica, Op::Purge(Purge { queue: Some("default".into()), state: None, older_than_ms: Millis::ZERO }));
    }
    let verdict = |job, from: &Opened, absent| {
        let reply = reply_to_peer(&from.state, &Record::Job(JobId(absent))).unwrap();
        repair(&node.state, &Record::Job(JobId(job)), reply.as_deref()).unwrap()
    };
    // Neither a peer that has not seen the job's end, nor the absence of a job that is live here, proves anything.
    assert_eq!([verdict(3, &behind, 3), verdict(1, &peer, 3)], [Verdict::Corrupt; 2]);
    assert_eq!([verdict(3, &peer, 3), verdict(1, &peer, 1)], [Verdict::Healthy, Verdict::Repaired]);
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn a_job_that_changes_while_it_is_corrupt_is_repaired_from_a_peer_that_is_behind() {
    let [(_a, mut node), (_b, peer)] = [0, 0].map(|more| filled(LogFormat::NEWEST, more));
    flip(&node, ("live", "record", 1), 50);
    apply(&mut node, Op::Cancel(Cancel { job: JobId(1) }));
    let record = Record::Job(JobId(1));
    let copy = read_copy(&peer.state, &record).unwrap();
    assert_eq!(repair(&node.state, &record, copy.as_deref()).unwrap(), Verdict::Repaired);
    let job = node.state_store.job(&node.state, JobId(1)).unwrap().unwrap();
    assert_eq!((job.state.is_final(), &job.payload.to_bytes()[..]), (true, &noise(100)[..]));
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn a_pass_moves_the_long_payloads_of_an_old_format_to_rows_of_their_own() {
    let (_home, node) = filled(LogFormat::default(), 0);
    let rows = || node.state.query_row("select count(*) from payloads", [], |row| row.get::<_, i64>(0)).unwrap();
    let before = node.state_store.job(&node.state, JobId(2)).unwrap();
    assert_eq!((rows(), scrubbed(&node), rows()), (0, Vec::new(), 1));
    assert_eq!(node.state_store.job(&node.state, JobId(2)).unwrap(), before);
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn a_job_whose_evicted_error_is_corrupt_gets_it_back_from_a_peer() {
    let [(_a, mut node), (_b, mut peer)] = [0, 0].map(with_entries);
    let job = JobId(1);
    let error = "timeout ".repeat(50);
    for node in [&mut node, &mut peer] {
        apply(node, group::GroupOp::Upgrade(LogFormat::NEWEST));
        apply(node, Op::Submit(Submit::of(vec![NewJob { handler: "h".into(), ..NewJob::default() }])));
        let handlers = vec!["h".into()];
        apply(
            node,
            Op::Claim(Claim {
                worker: "w".into(),
                queues: Vec::new(),
                handlers,
                max_jobs: 1,
                lease_ms: Millis(1000),
                round_robin: false,
                terms: Default::default(),
            }),
        );
        let token = LeaseToken(node.machine.applied());
        let failure = Failure { job, token, error: error.clone(), retry_after_ms: None, non_retryable: false };
        apply(node, Op::Fail(Failures { failures: vec![failure] }));
    }
    flip(&node, ("live", "record", 1), 50);
    for node in [&mut node, &mut peer] {
        apply(node, Op::Cancel(Cancel { job }));
    }
    assert_eq!(scrubbed(&node), [Record::Job(job)]);
    let copy = read_copy(&peer.state, &Record::Job(job)).unwrap();
    assert_eq!(repair(&node.state, &Record::Job(job), copy.as_deref()).unwrap(), Verdict::Repaired);
    assert_eq!(node.state_store.job(&node.state, job).unwrap().unwrap().end.error, Some(error));
    StateStore::check_all(&node.state).unwrap();
}

/// Overwrites the start of the first page of a table or an index.
fn overwrite_root(home: &Home, node: &Opened, name: &str, bytes: &[u8]) {
    let sql = "select (rootpage - 1) * page_size from sqlite_schema, pragma_page_size where name = ?";
    overwrite(home, node, node.state.query_row(sql, [name], |row| row.get(0)).unwrap(), bytes);
}

fn overwrite(home: &Home, node: &Opened, at: u32, bytes: &[u8]) {
    node.state.execute_batch("pragma wal_checkpoint(truncate)").unwrap();
    let file = std::fs::File::options().write(true).open(home.data().join("state.db")).unwrap();
    file.write_all_at(bytes, at.into()).unwrap();
    node.state.execute_batch("pragma shrink_memory").unwrap();
}

fn rewrite(home: &Home, node: &mut Opened) {
    assert!(is_rewritten(home, node));
}

fn is_rewritten(home: &Home, node: &mut Opened) -> bool {
    let directory = Directory::open(&home.data()).unwrap();
    let files = GroupFiles { files: &directory as &dyn Files, group: GroupId::FIRST };
    let disk = GroupDisk { group: GroupId::FIRST, files, store: &node.state_store, chunk_bytes: 1 << 20 };
    let live = node.machine.service().jobs.live().map(|job| (job.id, job.digest())).collect();
    let done =
        disk.run_state(&mut node.state, StateTask::Rewrite { bytes_max: u64::MAX, live, accepts_read_errors: true });
    matches!(done.unwrap(), StateDone::Rewritten)
}

#[test]
fn the_jobs_of_a_lost_page_are_repaired_after_a_rewrite() {
    for table in ["payloads", "payload_pieces", "finished", "live"] {
        let [(home, mut node), (_b, peer), (_c, other)] = [0, 0, 1].map(|more| filled(LogFormat::NEWEST, more));
        overwrite_root(&home, &node, table, &[0; 4096]);
        rewrite(&home, &mut node);
        let corrupt = scrubbed(&node);
        assert_eq!(corrupt.len(), 2, "{table}");
        for record in &corrupt {
            let verdicts = [&other, &peer]
                .map(|from| repair(&node.state, record, read_copy(&from.state, record).unwrap().as_deref()).unwrap());
            assert_eq!(verdicts, [Verdict::Corrupt, Verdict::Repaired], "{table}");
            assert_eq!(read_copy(&node.state, record).unwrap(), read_copy(&peer.state, record).unwrap());
        }
        StateStore::check_all(&node.state).unwrap();
    }
}

#[test]
fn scrubbing_finds_an_index_that_lacks_a_job() {
    let (home, mut node) = filled(LogFormat::NEWEST, 0);
    // Write a leaf header that claims one cell instead of two.
    overwrite_root(&home, &node, "finished_badly", &[10, 0, 0, 0, 1]);
    let error = scrub::step(&node.state, Cursor::default(), u64::MAX, false).unwrap_err();
    assert!(error.to_string().contains("an index lacks job 4"), "{error}");
    rewrite(&home, &mut node);
    assert_eq!(scrubbed(&node), []);
}

#[test]
fn a_node_does_not_take_its_own_cleared_state_for_a_replaced_file() {
    let (home, mut node) = filled(LogFormat::NEWEST, 0);
    let directory = Directory::open(&home.data()).unwrap();
    directory.record_open_files().unwrap();
    // While the old file is open, no new one gets its inode.
    let _old = std::fs::File::open(home.data().join("state.db")).unwrap();
    raftdeck_replica::storage::snapshot::install_empty(&mut node.state, &directory).unwrap();
    directory.check().unwrap();
    assert_eq!(node.state_store.job(&node.state, JobId(1)).unwrap(), None);
}

#[test]
fn a_finished_job_that_its_page_hides_is_found_and_repaired() {
    let [(home, mut node), (_b, peer)] = [0, 0].map(|more| filled(LogFormat::NEWEST, more));
    // Write a leaf header that claims one cell instead of two.
    overwrite_root(&home, &node, "finished", &[13, 0, 0, 0, 1]);
    let error = scrub::step(&node.state, Cursor::default(), u64::MAX, false).unwrap_err();
    assert!(error.to_string().contains("the finished job 4 is missing"), "{error}");
    rewrite(&home, &mut node);
    let record = Record::Job(JobId(4));
    assert_eq!(scrubbed(&node), std::slice::from_ref(&record));
    let copy = read_copy(&peer.state, &record).unwrap();
    assert_eq!(repair(&node.state, &record, copy.as_deref()).unwrap(), Verdict::Repaired);
    StateStore::check_all(&node.state).unwrap();
}

#[test]
fn a_wrong_id_in_the_order_of_finished_jobs_is_no_missing_job() {
    let (_home, node) = filled(LogFormat::NEWEST, 0);
    node.state.execute("update finish_order set job = 12 where job = 4", []).unwrap();
    assert_eq!(scrubbed(&node), []);
}

#[test]
fn a_schema_that_hides_tables_is_found_and_not_copied() {
    let (home, mut node) = filled(LogFormat::NEWEST, 0);
    let last_leaf = "select (pageno - 1) * pgsize from dbstat where name = 'sqlite_schema' order by path desc limit 1";
    let at = node.state.query_row(last_leaf, [], |row| row.get(0)).unwrap();
    overwrite(&home, &node, at, &[13, 0, 0, 0, 1]);
    let error = scrub::step(&node.state, Cursor::default(), u64::MAX, false).unwrap_err();
    assert!(error.to_string().contains("its list of tables is corrupt"), "{error}");
    assert!(!is_rewritten(&home, &mut node));
    assert!(read_copy(&node.state, &Record::Job(JobId(4))).unwrap().is_some());
}
