use std::{fs, process::Command};

use raftdeck_shared::wire::{Figures, GroupFigures, Observation, QueueFigures};
use raftdeck_test_support::wait::{TIMEOUT, block_for, wanted};
use raftdeck_types::{WallTime, limits::NAME_BYTES_MAX};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;

fn event(at_ms: u64) -> JournalRecord {
    JournalRecord { at_ms, observation: Some(Observation { at_ms, ..Default::default() }), ..Default::default() }
}

#[test]
fn a_restart_keeps_the_records_and_adds_the_downtime() {
    let directory = tempfile::tempdir().unwrap();
    let journal = Journal::open(directory.path().into(), WallTime(1));
    journal.add(&event(20));
    block_for("the write", TIMEOUT, || {
        wanted(file::decode(&fs::read(directory.path().join(file::NAME))?).count(), |count| *count == 1)
    });
    drop(journal);
    let journal = Journal::open(directory.path().into(), WallTime(90));
    let records = block_for("the load", TIMEOUT, || wanted(journal.page(0, "").records, |all| all.len() == 2));
    assert_eq!(records[0], event(20));
    assert_eq!(records[1].downtime, Some(Downtime { crashed: true, since_ms: 20, until_ms: 90 }));
}

#[test]
fn a_file_that_hangs_or_fails_holds_up_neither_writers_nor_readers() {
    let directory = tempfile::tempdir().unwrap();
    // Opening a FIFO that has no writer blocks forever, which simulates a hung disk.
    assert!(Command::new("mkfifo").arg(directory.path().join(file::NAME)).status().unwrap().success());
    for directory in [directory.path().into(), directory.path().join("missing")] {
        let journal = Journal::open(directory, WallTime(1));
        (1..=100).for_each(|at_ms| journal.add(&event(at_ms)));
        assert_eq!(journal.page(0, "").records, Vec::from_iter((1..=100).map(event)));
    }
}

#[test]
fn a_reader_that_began_before_the_load_gets_the_earlier_records() {
    let mut records = Records::default();
    records.add(&event(9));
    let position = records.batch_after(0, usize::MAX).last;
    let mut earlier = Records::default();
    earlier.add(&event(1));
    records.prepend(earlier);
    let first = records.batch_after(position, 1);
    assert_eq!(first.encoded, [event(1).encode_to_vec()]);
    assert!(first.has_more);
    assert_eq!(records.batch_after(first.last, 1).encoded, [event(9).encode_to_vec()]);
}

#[test]
fn a_corrupt_byte_costs_one_record_and_a_torn_file_its_end() {
    let directory = tempfile::tempdir().unwrap();
    let all = Vec::from_iter((1..=30).map(event));
    let mut file = JournalFile::new(directory.path().into());
    file.rewrite(&Vec::from_iter(all.iter().map(|record| record.encode_to_vec().into()))).unwrap();
    let mut random = StdRng::seed_from_u64(7);
    for _ in 0..500 {
        let mut bytes = file.read().unwrap();
        let at = random.random_range(0..bytes.len());
        assert!(all.starts_with(&Vec::from_iter(file::decode(&bytes[..at]))));
        bytes[at] ^= random.random_range(1..=u8::MAX);
        let read = Vec::from_iter(file::decode(&bytes));
        assert_eq!(read.len(), all.len() - 1);
        assert!(read.iter().all(|record| all.contains(record)));
    }
}

#[test]
fn a_day_of_large_samples_survives_a_flood_of_events_within_the_bound() {
    const DAY_MS: u64 = 86_400_000;
    let queue = QueueFigures { name: "q".repeat(NAME_BYTES_MAX), available: 1_000_000 };
    let figures =
        Figures { groups: vec![GroupFigures { queues: vec![queue; 20], ..Default::default() }], ..Default::default() };
    let mut sample = JournalRecord { figures: Some(figures), ..Default::default() };
    let mut records = Records::default();
    for at_ms in (0..=2 * DAY_MS).step_by(SAMPLE_MS.0 as usize) {
        sample.at_ms = at_ms;
        records.add(&sample);
        records.add(&event(at_ms));
    }
    // The file holds up to twice the live records, and a rewrite temporarily adds another copy.
    assert!(3 * records.bytes() < 40_000_000, "{}", records.bytes());
    let oldest = JournalRecord::decode(records.batch_after(0, 1).encoded.remove(0)).unwrap();
    assert_eq!((oldest.at_ms, oldest.figures.is_some()), (DAY_MS, true));
}

/// A running node would drop these records after a day, so the file is read directly.
#[test]
fn the_journals_of_all_releases_are_read_whole() {
    let mut journals = 0;
    for release in fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tui/tests/released")).unwrap() {
        let archive = release.unwrap().path().join("four-groups.tar.gz");
        let stored = Command::new("tar").arg("-xzOf").arg(&archive).arg("cluster/n1/journal").output().unwrap().stdout;
        let directory = tempfile::tempdir().unwrap();
        let mut copy = JournalFile::new(directory.path().into());
        copy.rewrite(&Vec::from_iter(file::decode(&stored).map(|record| record.encode_to_vec().into()))).unwrap();
        assert!(copy.read().unwrap() == stored, "{}", archive.display());
        journals += usize::from(!stored.is_empty());
    }
    assert!(journals > 0);
}
