//! Tests that a failed write changes nothing, by failing each disk operation of a transaction in turn.
//!
//! The transactions are larger than the page cache, so SQLite spills pages before the commit, even during reads.

use raftdeck_jobs::{Cancel, JobId, NewJob, Op, Submit};
use raftdeck_raft::{Entry, EntryKind, HardState, Index, LogStart, Membership, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::{
    group::{Command, Machine},
    storage::{LOG, Opened, STATE},
};
use raftdeck_sim::disk::vfs::{Drive, Operation};
use raftdeck_types::{Millis, Stamp};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio_rusqlite::rusqlite::types::Value;

use super::script::{Call, Location, run};

const CACHE_PAGES: u64 = 10;
const PAGE_BYTES: u64 = 4096;
const JOBS: u64 = 8;
const PAYLOAD_BYTES: usize = 20_000;

/// Builds the storage calls of a node that keeps no payloads in memory.
struct History {
    machine: Machine,
    voters: u64,
    rng: StdRng,
    calls: Vec<Call>,
}

impl History {
    /// Begins with a backlog.
    fn new(voters: u64) -> History {
        let mut history = History { machine: Machine::new(), voters, rng: StdRng::seed_from_u64(1), calls: Vec::new() };
        history.submit();
        history
    }

    fn submit(&mut self) {
        let jobs = (0..JOBS).map(|_| {
            // Random bytes are not compressed.
            let mut payload = vec![0; PAYLOAD_BYTES];
            self.rng.fill_bytes(&mut payload);
            NewJob { handler: "work".into(), payload: payload.into(), ..NewJob::default() }
        });
        let jobs = jobs.collect();
        self.commit([Op::Submit(Submit::of(jobs))]);
    }

    /// Adds one write of the log, and one of the state.
    fn commit(&mut self, ops: impl IntoIterator<Item = Op>) {
        let term = Term(1);
        let from = Index(self.machine.applied() + 1);
        let mut entries = Vec::new();
        for (index, op) in (from.0..).zip(ops) {
            let command = Command { elapsed_ms: Some(Millis(10)), ..Command::of(Stamp(10 * index), op, None) };
            self.machine.apply(index, &command);
            entries.push(Entry { index: Index(index), term, kind: EntryKind::Command(command.encode()) });
        }
        let hard = HardState { term, ..HardState::default() };
        self.calls.push(Call::Append(vec![Write {
            seq: WriteSeq(from.0),
            hard,
            start: None,
            from,
            entries,
            archived: 0,
        }]));

        let changes = self.machine.take_changes();
        self.machine.persisted(&changes);
        self.machine.evict(&changes, 0);
        let membership = Membership::from_voters((1..=self.voters).map(NodeId));
        let start = LogStart { index: Index(changes.applied), term, membership };
        self.calls.push(Call::Persist(Box::new(changes), start));
    }
}

fn open_with_small_caches(drive: &Drive) -> Opened {
    drive.reopen();
    let mut opened = Location::Drive(drive).open().unwrap();
    opened.state_store.cache_bytes = CACHE_PAGES * PAGE_BYTES;
    opened.log.pragma_update(None, "cache_size", CACHE_PAGES.cast_signed()).unwrap();
    opened
}

/// Kills the process, and returns all rows of both databases as the next process finds them.
fn rows_after_exit(drive: &Drive) -> Vec<(String, Vec<Value>)> {
    drive.kill();
    let copy = drive.fork();
    copy.reopen();
    copy.limit(None);
    let mut all = Vec::new();
    for file in [LOG, STATE] {
        let conn = copy.connect(file).unwrap();
        let mut tables = conn.prepare("select name from sqlite_schema where type = 'table' order by name").unwrap();
        for table in tables.query_map([], |row| row.get::<_, String>(0)).unwrap().map(Result::unwrap) {
            let mut select = conn.prepare(&format!("select * from {table}")).unwrap();
            let columns = select.column_count();
            let rows = select.query_map([], |row| (0..columns).map(|column| row.get(column)).collect());
            all.extend(rows.unwrap().map(|row| (table.clone(), row.unwrap())));
        }
    }
    all
}

/// Makes all calls but the last, and then repeats the last call with a different fault each time.
fn assert_last_call_is_atomic(calls: &[Call]) {
    let (earlier, last) = calls.split_at(calls.len() - 1);
    let base = Drive::new(1);
    assert_eq!(run(&mut open_with_small_caches(&base), earlier).0, earlier.len());
    base.kill();
    let _restarted = open_with_small_caches(&base); // A start closes the open segment.
    let none = rows_after_exit(&base);

    let healthy = base.fork();
    let mut opened = open_with_small_caches(&healthy);
    healthy.watched();
    assert_eq!(run(&mut opened, last).0, 1);
    let operations = Vec::from_iter(healthy.watched().into_iter().map(|(operation, _)| operation));
    let all = rows_after_exit(&healthy);
    assert!(all != none);
    assert!(operations.contains(&Operation::Sync));

    let succeeds_with = |fault: &str, inject: &dyn Fn(&Drive)| {
        let drive = base.fork();
        let mut opened = open_with_small_caches(&drive);
        inject(&drive);
        let (_, error) = run(&mut opened, last);
        let found = rows_after_exit(&drive);
        match &error {
            None => assert!(found == all, "{fault}: the write has succeeded, but is not stored"),
            Some(error) => {
                assert!(!error.is_corruption(), "{fault} is taken for corruption: {error}");
                assert!(found == none || found == all, "{fault}: a part of the write is stored after: {error}");
            }
        }
        error.is_none()
    };
    for (position, operation) in operations.iter().enumerate() {
        let nth = operations[..=position].iter().filter(|earlier| *earlier == operation).count() as u64;
        let fault = format!("failure of {operation:?} {nth}");
        assert!(!succeeds_with(&fault, &|drive| drive.fail_nth(*operation, nth)), "{fault} is not reported");
    }
    let pages_needed = (0..100 * CACHE_PAGES).find(|free_pages| {
        succeeds_with(&format!("a disk with {free_pages} free pages"), &|drive| {
            let used: usize = drive.save().values().map(Vec::len).sum();
            drive.limit(Some(used + (free_pages * PAGE_BYTES) as usize));
        })
    });
    assert!(pages_needed > Some(3 * CACHE_PAGES), "expected a write beyond the cache, got {pages_needed:?} pages");
}

#[test]
fn the_cancel_of_a_backlog_is_stored_whole_or_not_at_all() {
    // A single voter continues after finding a corrupt payload, so it must not mistake a failed read for corruption.
    for voters in [1, 3] {
        let mut history = History::new(voters);
        history.commit((1..=JOBS).map(|id| Op::Cancel(Cancel { job: JobId(id) })));
        assert_last_call_is_atomic(&history.calls);
    }
}

#[test]
fn new_jobs_are_stored_whole_or_not_at_all() {
    let mut history = History::new(3);
    history.submit();
    assert_last_call_is_atomic(&history.calls);
}

#[test]
fn log_entries_are_stored_whole_or_not_at_all() {
    let mut history = History::new(3);
    history.submit();
    history.calls.pop();
    assert_last_call_is_atomic(&history.calls);
}
