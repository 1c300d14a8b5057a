//! The node's own storage code on a simulated disk, with crashes after every operation and with other faults.

mod failed_writes;
mod groups;
mod script;
mod segments;
mod unreadable;

use std::{fs, path::Path};

use raftdeck_jobs::{NewJob, Op, Submit};
use raftdeck_raft::NodeId;
use raftdeck_replica::storage::{Opened, StorageError};
use raftdeck_sim::{
    Cluster, Options,
    disk::vfs::{Drive, Image, Operation, Survivors},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use script::{Location, Script, run};

/// The kinds of crash, which differ in how many unsynced writes survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crash {
    /// The process ended, the machine keeps running.
    Killed,
    NothingSurvives,
    AllSurvives,
    Drawn,
    /// Like `Drawn`, with a second crash during the recovery.
    Twice,
}

const ALL_CRASHES: [Crash; 7] =
    [Crash::Killed, Crash::NothingSurvives, Crash::AllSurvives, Crash::Drawn, Crash::Drawn, Crash::Drawn, Crash::Twice];

/// A node that was killed while it ran a script. `returned` is the number of calls that had completed.
struct Killed<'a> {
    script: &'a Script,
    drive: Drive,
    returned: usize,
}

impl Killed<'_> {
    /// Recovers from each kind of crash, and returns how many there were.
    fn recover_all(&self, crashes: &[Crash], rng: &mut StdRng, point: u64) -> usize {
        for crash in crashes {
            let drive = self.drive.fork();
            match crash {
                Crash::Killed => drive.kill(),
                Crash::NothingSurvives => drive.crash(Survivors::None),
                Crash::AllSurvives => drive.crash(Survivors::All),
                Crash::Drawn => drive.crash(Survivors::Drawn(rng)),
                Crash::Twice => {
                    drive.crash(Survivors::Drawn(rng));
                    drive.reopen();
                    drive.kill_after(rng.random_range(0..12));
                    drop(Location::Drive(&drive).open());
                    drive.crash(Survivors::Drawn(rng));
                }
            }
            self.recover(&drive, &format!("operation {point}, {crash:?}"));
        }
        crashes.len()
    }

    fn recover(&self, drive: &Drive, when: &str) {
        drive.reopen();
        let open = Location::Drive(drive).open().unwrap_or_else(|e| panic!("{when}: {e}"));
        let known = [self.returned, self.returned + 1].map(|calls| self.script.logs.get(calls));
        let found = (open.found.hard, &open.found.entries);
        let fits = known.iter().flatten().any(|(hard, entries)| (*hard, entries) == found);
        assert!(fits, "{when}: expected the state after {} calls or one more, got {found:?}", self.returned);
        let hash = self.script.hashes.get(&open.machine.applied());
        assert_eq!(hash, Some(&open.machine.state_hash()), "{when}: the state database has the state of no index");
    }
}

/// Crashes the rest of a script after each disk operation in turn. `base` has already run the first `done` calls.
/// Returns the number of recoveries.
fn crash_everywhere(base: &Drive, script: &Script, done: usize, crashes: &[Crash], seed: u64) -> usize {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut recoveries = 0;
    for point in 0.. {
        let drive = base.fork();
        drive.reopen();
        drive.kill_after(point);
        let mut killed = Killed { script, drive, returned: done };
        let mut open = Location::Drive(&killed.drive).open();
        if let Ok(open) = &mut open {
            killed.returned += run(open, &script.calls[done..]).0;
        }
        let is_over = !killed.drive.is_dead();
        // Kill the drive first. SQLite writes when it closes a connection, which a dead process could not do.
        killed.drive.kill();
        drop(open);
        recoveries += killed.recover_all(crashes, &mut rng, point);
        if is_over {
            return recoveries;
        }
    }
    unreachable!("a script is finite")
}

/// Runs the rest of a script, and returns the drive's files.
fn finish(base: &Drive, script: &Script, done: usize) -> Image {
    let drive = base.fork();
    drive.reopen();
    let mut open = Location::Drive(&drive).open().unwrap();
    assert_eq!(run(&mut open, &script.calls[done..]).0, script.calls.len() - done);
    drive.kill();
    drive.save()
}

/// Runs a script up to a few calls before the first checkpoint into a database.
fn before_checkpoint(script: &Script, database: &str) -> (Drive, usize) {
    let trial = Drive::new(5);
    let mut open = Location::Drive(&trial).open().unwrap();
    let bytes = trial.file_bytes(database);
    let checkpoint = script.calls.chunks(1).position(|call| {
        assert_eq!(run(&mut open, call).0, 1);
        trial.file_bytes(database) != bytes
    });
    let done = checkpoint.unwrap_or_else(|| panic!("{database} got no checkpoint")) - 3;

    let drive = Drive::new(5);
    let mut open = Location::Drive(&drive).open().unwrap();
    assert_eq!(run(&mut open, &script.calls[..done]).0, done);
    drive.kill();
    (drive, done)
}

#[test]
fn a_crash_in_a_short_script_loses_no_acknowledged_data() {
    let crashes = [Crash::NothingSurvives, Crash::Twice];
    let recoveries = crash_everywhere(&Drive::new(1), &Script::draw(1, 7, 4), 0, &crashes, 1);
    assert!(recoveries > 100, "expected more than 100 recoveries, got {recoveries}");
}

#[test]
#[ignore = "three scripts, with every kind of crash"]
fn a_crash_after_any_operation_loses_no_acknowledged_data() {
    let recoveries: usize = [(1, 14), (2, 14), (3, 14)]
        .map(|(seed, calls)| crash_everywhere(&Drive::new(seed), &Script::draw(seed, calls, 4), 0, &ALL_CRASHES, seed))
        .iter()
        .sum();
    println!("{recoveries} recoveries");
    assert!(recoveries > 3_000, "expected more than 3000 recoveries, got {recoveries}");
}

#[test]
#[ignore = "fills two write-ahead logs, and recovers hundreds of times"]
fn a_crash_during_a_checkpoint_loses_nothing() {
    // A few entries are enough to fill the write-ahead log.
    let script = Script::draw(3, 1_500, 2);
    for wal in ["log.db-wal", "state.db-wal"] {
        let database = wal.trim_end_matches("-wal");
        let (base, done) = before_checkpoint(&script, database);
        let few = Script { calls: script.calls[..done + 6].to_vec(), ..script.clone() };
        let (before, after) = (base.save(), finish(&base, &few, done));
        assert!(before[database] != after[database], "{wal} was not checkpointed");
        let recoveries = crash_everywhere(&base, &few, done, &[Crash::NothingSurvives, Crash::Drawn, Crash::Twice], 4);
        println!("{wal}: {recoveries} recoveries");
        assert!(recoveries > 150, "{wal}: only {recoveries}");
    }
}

#[test]
fn a_simulated_drive_behaves_like_a_real_disk() {
    let script = Script::draw(6, 120, 4);
    let (drive, dir) = (Drive::new(6), tempfile::tempdir().unwrap());
    let mut path = dir.path().join("0");
    fs::create_dir(&path).unwrap();
    let mut rng = StdRng::seed_from_u64(6);
    let mut done = 0;
    while done < script.calls.len() {
        let (mut on_drive, mut on_disk) =
            (Location::Drive(&drive).open().unwrap(), Location::Dir(&path).open().unwrap());
        assert_eq!(found_state(&on_drive), found_state(&on_disk), "after {done} calls");
        let next = (done + rng.random_range(1..12)).min(script.calls.len());
        for open in [&mut on_drive, &mut on_disk] {
            assert_eq!(run(open, &script.calls[done..next]).0, next - done);
        }
        done = next;
        if rng.random_bool(0.5) {
            // The process ends here, and leaves the files as they are.
            drive.kill();
            let copy = dir.path().join(done.to_string());
            copy_files(&path, &copy);
            fs::copy(path.with_extension("id"), copy.with_extension("id")).unwrap();
            path = copy;
        }
        drop((on_drive, on_disk));
        drive.reopen();
        let names: Vec<String> = drive.save().into_keys().collect();
        let mut files: Vec<String> =
            fs::read_dir(&path).unwrap().map(|f| f.unwrap().file_name().into_string().unwrap()).collect();
        files.sort();
        assert_eq!(names, files, "after {done} calls");
    }
}

fn copy_files(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for file in fs::read_dir(from).unwrap().map(|f| f.unwrap()) {
        fs::copy(file.path(), to.join(file.file_name())).unwrap();
    }
}

/// Returns the state found in a directory, except for the random storage id.
fn found_state(open: &Opened) -> impl PartialEq + std::fmt::Debug {
    (open.found.hard, open.found.entries.clone(), open.machine.applied(), open.machine.state_hash())
}

#[test]
fn equal_seeds_write_equal_bytes() {
    let script = Script::draw(7, 600, 4);
    // The storage id is random: begin after it was written.
    let first = Drive::new(1);
    Location::Drive(&first).open().unwrap();
    let image = first.save();
    let run = |seed| {
        let drive = Drive::new(seed);
        drive.restore(&image);
        drive.reopen();
        let mut open = Location::Drive(&drive).open().unwrap();
        for (number, call) in script.calls.iter().enumerate() {
            assert_eq!(run(&mut open, std::slice::from_ref(call)).0, 1);
            if number % 50 == 0 {
                drive.crash(Survivors::Drawn(&mut StdRng::seed_from_u64(number as u64)));
                drop(open);
                drive.reopen();
                open = Location::Drive(&drive).open().unwrap();
            }
        }
        drive.kill();
        drive.save()
    };
    let (one, same, other) = (run(1), run(1), run(2));
    assert!(one["log.db"].len() > 4_096, "the log was never checkpointed");
    assert!(one == same, "the bytes differ");
    assert!(one["log.db-wal"] != other["log.db-wal"], "another seed gives other salts");
}

/// Returns the drive of a node that was killed after it ran a whole script.
fn full(script: &Script, seed: u64) -> Drive {
    let drive = Drive::new(seed);
    let mut open = Location::Drive(&drive).open().unwrap();
    assert_eq!(run(&mut open, &script.calls).0, script.calls.len());
    drive.kill();
    drive
}

#[test]
fn closing_a_connection_of_an_ended_process_changes_nothing() {
    let script = Script::draw(13, 6, 4);
    let drive = Drive::new(13);
    Location::Drive(&drive).open().unwrap();
    // There is nothing to checkpoint: SQLite would only delete the write-ahead log by its name.
    let old = Location::Drive(&drive).open().unwrap();
    drive.kill();
    drive.reopen();
    let mut new = Location::Drive(&drive).open().unwrap();
    assert_eq!(run(&mut new, &script.calls).0, script.calls.len());
    let (files, operations) = (drive.save(), drive.operations());
    drop(old);
    assert!(files == drive.save(), "closing changed files");
    assert_eq!(operations, drive.operations(), "closing tried to change files");
}

#[test]
fn a_flipped_bit_is_detected_or_harmless() {
    flip_bits(150);
}

#[test]
#[ignore = "1,000 recoveries"]
fn each_of_many_flipped_bits_is_detected_or_harmless() {
    flip_bits(1_000);
}

fn flip_bits(flips: u32) {
    let script = Script::draw(8, 40, 4);
    let killed = full(&script, 8);
    // After an orderly close, everything is in the databases and nothing in their write-ahead logs.
    let closed = killed.fork();
    closed.reopen();
    Location::Drive(&closed).open().unwrap();
    assert_eq!(closed.save().into_keys().collect::<Vec<_>>(), ["generation", "log.db", "mark", "state.db"]);
    let mut rng = StdRng::seed_from_u64(8);
    let mut detected = 0;
    for number in 0..flips {
        let drive = if number % 2 == 0 { killed.fork() } else { closed.fork() };
        let files: Vec<(String, Vec<u8>)> = drive.save().into_iter().collect();
        let (name, len) = files.get(rng.random_range(0..files.len())).map(|(n, bytes)| (n, bytes.len())).unwrap();
        let (byte, bit) = (rng.random_range(0..len), rng.random_range(0..8));
        assert!(drive.flip(name, byte, bit));
        drive.reopen();
        match Location::Drive(&drive).open() {
            Err(_) => detected += 1,
            Ok(open) if open.found.joins || open.found.hard.damage.is_some() => detected += 1,
            Ok(open) => {
                let (hard, entries) = &script.logs[script.calls.len()];
                let when = format!("bit {bit} of byte {byte} of {name}");
                // The log may start after a corrupt entry, if the state already includes that entry.
                let start = open.found.start.index.0;
                if start > 0 {
                    detected += 1;
                }
                assert!(start <= open.machine.applied(), "{when}");
                assert_eq!((*hard, &entries[start as usize..]), (open.found.hard, &open.found.entries[..]), "{when}");
                assert_eq!(script.hashes.get(&open.machine.applied()), Some(&open.machine.state_hash()), "{when}");
            }
        }
    }
    assert!(detected > flips / 10, "expected more than a tenth of {flips} flips to be detected, got {detected}");
}

#[test]
fn a_failed_write_or_sync_is_an_error_and_loses_no_acknowledged_data() {
    fail_writes_and_syncs(5);
}

#[test]
#[ignore = "fails every write and every sync"]
fn no_failed_write_or_sync_loses_acknowledged_data() {
    fail_writes_and_syncs(1);
}

fn fail_writes_and_syncs(stride: usize) {
    let script = Script::draw(9, 12, 4);
    let mut failures = 0;
    for operation in [Operation::Write, Operation::Sync] {
        for nth in (1..).step_by(stride) {
            let drive = Drive::new(9);
            let mut open = Location::Drive(&drive).open().unwrap();
            drive.fail_nth(operation, nth);
            let (returned, error) = run(&mut open, &script.calls);
            // The process ends, but the page cache stays until its clean pages are dropped.
            drive.kill();
            drop(open);
            let Some(error) = error else { break };
            assert!(matches!(error, StorageError::Sqlite { .. } | StorageError::Io { .. }), "{error}");
            failures += 1;
            let killed = Killed { script: &script, drive, returned };
            killed.recover(&killed.drive.fork(), &format!("{operation:?} {nth}"));
            let evicted = killed.drive.fork();
            evicted.evict();
            killed.recover(&evicted, &format!("{operation:?} {nth}, evicted"));
            killed.recover_all(&ALL_CRASHES, &mut StdRng::seed_from_u64(nth), nth);
        }
    }
    assert!(failures > 50 / stride, "only {failures} calls failed");
}

/// After a failed sync, reads still return pages that never reached the disk. A new process must write such pages again
/// before it relies on them, because a power failure could lose them much later.
#[test]
fn data_found_after_a_failed_sync_is_written_again() {
    let script = Script::draw(14, 24, 4);
    let found = |drive: &Drive| {
        drive.reopen();
        let open = Location::Drive(drive).open().unwrap();
        let found = (open.found.clone(), open.machine.state_hash());
        drive.kill();
        found
    };
    let mut failures = 0;
    for nth in 1.. {
        let drive = Drive::new(14);
        let mut open = Location::Drive(&drive).open().unwrap();
        drive.fail_nth(Operation::Sync, nth);
        let (_, error) = run(&mut open, &script.calls);
        drive.kill();
        drop(open);
        if error.is_none() {
            break;
        }
        failures += 1;
        let before = found(&drive);
        assert_eq!(before.0.hard.damage, None);
        drive.evict();
        assert_eq!(found(&drive), before, "sync {nth}, evicted");
        drive.crash(Survivors::None);
        assert_eq!(found(&drive), before, "sync {nth}, power failure");
    }
    assert!(failures > 20, "only {failures} calls failed");
}

#[test]
fn a_full_disk_is_an_error_and_loses_nothing() {
    let script = Script::draw(10, 40, 4);
    let drive = Drive::new(10);
    let mut open = Location::Drive(&drive).open().unwrap();
    drive.limit(Some(200_000));
    let (returned, error) = run(&mut open, &script.calls);
    let error = error.expect("200 kB are not enough").to_string();
    assert!(error.contains("full"), "{error}");
    drive.kill();
    drop(open);
    drive.limit(None);
    Killed { script: &script, drive: drive.fork(), returned }.recover(&drive, "full");
}

#[test]
fn a_truncated_or_deleted_log_is_detected() {
    let script = Script::draw(11, 20, 4);
    let base = full(&script, 11);
    let cut = |file: &str, len: usize| {
        let drive = base.fork();
        drive.shorten(file, len);
        drive.reopen();
        let found = Location::Drive(&drive).open().unwrap().found;
        (found.joins, found.hard.damage.is_some())
    };
    for (file, len, verdict) in [
        ("log.db-wal", 0, (false, true)),
        ("log.db-wal", 20_000, (false, true)),
        ("mark", 0, (true, false)),
        ("mark", 5, (true, false)),
    ] {
        assert_eq!(cut(file, len), verdict, "{file} cut to {len}: (new member, damaged)");
    }
    let (image, old) = (base.save(), base.fork());
    base.wipe();
    assert!(base.save().is_empty());
    base.reopen();
    assert!(Location::Drive(&base).open().unwrap().found.joins, "expected a new member");
    old.wipe();
    old.restore(&image);
    Killed { script: &script, drive: old.fork(), returned: script.calls.len() }.recover(&old, "old");
}

#[test]
fn a_node_starts_from_the_files_on_its_drive() {
    let mut cluster = Cluster::new(Options::fault_free(3, 12)).unwrap();
    cluster.run_for(1_000_000).unwrap();
    let node = NodeId(2);
    cluster.crash(node);
    cluster.start(node).unwrap();
    cluster.run_for(100_000).unwrap();
    // These entries are in the log, and not in the state database yet.
    let leader = cluster.leader().unwrap();
    let jobs = vec![NewJob { handler: "echo".into(), ..NewJob::default() }];
    cluster.request(leader, Op::Submit(Submit::of(jobs))).unwrap();
    cluster.run_for(20_000).unwrap();
    let drive = cluster.damage(node, false).unwrap();
    let intact = drive.save();
    assert!(intact.contains_key("log.db"));
    drive.shorten("log.db", 4_096);
    cluster.start(node).unwrap();
    assert!(cluster.replica(node).unwrap().raft().is_damaged());
    cluster.run_for(2_000_000).unwrap();
    assert!(!cluster.replica(node).unwrap().raft().is_damaged(), "the leader has sent the lost entries again");
    cluster.crash(node);
    cluster.drive(node).unwrap().wipe();
    cluster.start(node).unwrap();
    cluster.run_for(5_000_000).unwrap();
    let raft = cluster.replica(node).unwrap().raft();
    assert!(raft.membership().counts(node, raft.storage()), "the leader has added the node again");
}
