//! Tests the log that all groups of a node share. No group may lose acknowledged data without noticing.

use raftdeck_raft::{Entry, EntryKind, GroupId, HardState, Index, NodeId, Term, Write, WriteSeq};
use raftdeck_replica::storage::{self, GroupFiles, Identity, LoadedLog, OpenedNode, StorageError, snapshot};
use raftdeck_sim::disk::vfs::{Drive, Operation, Survivors};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

const GROUPS: usize = 3;

/// The terms of the entries of each group, after each call. A log that becomes empty is deleted.
const LOGS: [[&[u64]; GROUPS]; 7] = [
    [&[], &[], &[]],
    [&[1], &[1, 1, 1], &[2, 2]],
    [&[1, 1], &[1, 3], &[2, 2]],
    [&[1, 1], &[], &[2, 2]],
    [&[1, 4], &[], &[5]],
    [&[1, 4], &[1, 3, 6], &[5, 5]],
    [&[1, 4, 4], &[1, 3, 6], &[5, 5, 5]],
];
const CALLS: usize = LOGS.len() - 1;

fn open(drive: &Drive, groups: usize) -> Result<OpenedNode, StorageError> {
    drive.reopen();
    storage::open_groups(drive, groups, &Identity { cluster_id: "test".into(), node: NodeId(1) })
}

fn call(node: &mut OpenedNode, drive: &Drive, number: usize) -> Result<(), StorageError> {
    let mut batch = Vec::new();
    for (group, (old, new)) in GroupId::all(GROUPS).zip(LOGS[number].into_iter().zip(LOGS[number + 1])) {
        if old == new {
            continue;
        }
        let Some(&term) = new.last() else {
            node.log_store.delete_group(&mut node.log, group)?;
            return snapshot::install_empty(
                &mut node.groups[group.position()].state,
                &GroupFiles { files: drive, group },
            );
        };
        let kept = old.iter().zip(new).take_while(|(old, new)| old == new).count();
        let entry =
            |(index, term): (u64, &u64)| Entry { index: Index(index), term: Term(*term), kind: EntryKind::Noop };
        let entries: Vec<Entry> = (1..).zip(new).skip(kept).map(entry).collect();
        let hard = HardState { term: Term(term), voted_for: Some(NodeId(group.0)), damage: None };
        batch.push((
            group,
            [Write { seq: WriteSeq(0), hard, start: None, from: entries[0].index, entries, archived: 0 }],
        ));
    }
    node.log_store.append_groups(&mut node.log, &batch)?;
    node.log_store.mark().sync()
}

/// Makes calls on a new drive until one fails, and ends the process. Returns how many succeeded.
fn run(fault: impl FnOnce(&Drive)) -> (Drive, usize) {
    let drive = Drive::new(1);
    let mut node = open(&drive, GROUPS).unwrap();
    fault(&drive);
    let done = (0..CALLS).take_while(|number| call(&mut node, &drive, *number).is_ok()).count();
    drive.kill();
    (drive, done)
}

fn recover(drive: &Drive, when: &str) -> Vec<LoadedLog> {
    let node = open(drive, GROUPS).unwrap_or_else(|error| panic!("{when}: {error}"));
    drive.kill();
    node.groups.into_iter().map(|group| group.found).collect()
}

fn terms(found: &LoadedLog) -> Vec<u64> {
    found.entries.iter().map(|entry| entry.term.0).collect()
}

/// Injects a fault at each point in turn, followed by a power failure, until the fault comes too late to matter.
fn survives(fault: impl Fn(&Drive, u64)) {
    for point in 1.. {
        let (drive, done) = run(|drive| fault(drive, point));
        if done == CALLS {
            return assert!(point > CALLS as u64, "only {point} faults");
        }
        drive.crash(Survivors::Drawn(&mut StdRng::seed_from_u64(point)));
        let when = format!("fault {point} in call {done}");
        let (found, possible) = (recover(&drive, &when), &LOGS[done..=done + 1]);
        assert!(possible.iter().any(|logs| found.iter().map(terms).eq(*logs)), "{when}: {found:?}");
        for (at, found) in found.iter().enumerate() {
            let voted_in = LOGS[..=done].iter().flat_map(|logs| logs[at]).max();
            let has_vote = |term: &u64| found.hard.term.0 >= *term && found.hard.voted_for.is_some();
            assert!(voted_in.is_none_or(has_vote), "{when}: a vote is lost: {found:?}");
            match found.hard.damage {
                Some(_) => assert!(done > 0 && possible.iter().any(|logs| logs[at].is_empty()), "{when}: {found:?}"),
                None => assert!(done == 0 || !found.entries.is_empty(), "{when}: a deleted replica may vote"),
            }
        }
    }
}

#[test]
fn a_power_failure_after_some_operations_keeps_all_groups() {
    survives(|drive, nth| drive.kill_after(7 * nth));
}

#[test]
#[ignore = "a recovery after every operation"]
fn a_power_failure_after_any_operation_keeps_all_groups() {
    survives(Drive::kill_after);
}

#[test]
fn a_failed_sync_keeps_all_groups() {
    survives(|drive, nth| drive.fail_nth(Operation::Sync, nth));
}

#[test]
fn a_group_knows_what_a_flipped_bit_has_cost_it() {
    let (killed, _) = run(|_| {});
    let closed = killed.fork();
    drop(open(&closed, GROUPS).unwrap());
    let (mut rng, mut noticed) = (StdRng::seed_from_u64(1), 0);
    for (base, file) in [(&killed, "log.db-wal"), (&closed, storage::LOG), (&closed, storage::MARK)] {
        let bytes = &base.save()[file];
        let used: Vec<usize> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        for _ in 0..30 {
            let (drive, byte, bit) = (base.fork(), used[rng.random_range(0..used.len())], rng.random_range(0..8));
            drive.flip(file, byte, bit);
            let when = format!("{file}, byte {byte}, bit {bit}");
            for (found, log) in recover(&drive, &when).iter().zip(LOGS[CALLS]) {
                let knows = found.hard.damage.is_some_and(|damage| damage.until.0 >= log.len() as u64);
                let has_term = Some(&found.hard.term.0) == log.last();
                assert!(found.joins || (has_term && (knows || terms(found) == log)), "{when}: {found:?}");
                noticed += usize::from(knows);
            }
        }
    }
    assert!(noticed > 0, "no flipped bit cost an entry");
}

#[test]
fn a_wrong_number_of_groups_is_refused_and_destroys_nothing() {
    let (drive, _) = run(|_| {});
    let before = recover(&drive.fork(), "before");
    for groups in [1, 2, 4, 64] {
        let error = open(&drive, groups).map(drop).unwrap_err();
        assert!(matches!(error, StorageError::Groups { found: GROUPS, wanted } if wanted == groups), "{error}");
    }
    assert_eq!(recover(&drive, "after"), before);
}
