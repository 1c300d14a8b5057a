//! Flips one bit at a time: the loss of acknowledged entries is always detected.

use std::fs;

use raftdeck_raft::{NodeId, Term, Write};
use raftdeck_replica::storage::Opened;

use crate::home::{Home, append, damage, entries, persist, start, with_entries, write};

/// Flips bits in copies of a data directory, and returns how many flips were reported as damage and how many were harmless.
/// SQLite alone would miss some: a frame with a wrong checksum ends its write-ahead log without an error, and its integrity
/// check does not cover payloads.
fn flip(flips: impl Fn(&str, u64) -> Vec<(u64, u8)>) -> (usize, usize) {
    let (home, mut opened) = with_entries(0);
    for first in (1..=400).step_by(10) {
        append(&mut opened, &[write(3, entries(first..=first + 9, 3), first)]);
        match first {
            201 => append(&mut opened, &[write(3, entries(205..=210, 3), 205)]),
            // One half of the entries is in the database file, the other in its write-ahead log.
            231 => {
                let _: i64 = opened.log.query_row("pragma wal_checkpoint(truncate)", [], |r| r.get(0)).unwrap();
                persist(&mut opened, 60, 3);
                append(&mut opened, &[Write { start: Some(start(50, 3)), ..write(3, vec![], first + 10) }]);
            }
            _ => {}
        }
    }
    let expected = entries(51..=400, 3);
    let source = home.copy();
    let (mut damaged, mut harmless) = (0, 0);
    for file in ["mark", "log.db", "log.db-wal"] {
        let good = fs::read(source.data().join(file)).unwrap();
        println!("{file}: {} bytes", good.len());
        for (at, bit) in flips(file, good.len() as u64) {
            let copy = source.copy_to(Home::in_memory());
            let mut bytes = good.clone();
            bytes[usize::try_from(at).unwrap()] ^= 1 << bit;
            fs::write(copy.data().join(file), bytes).unwrap();
            let Opened { found, machine, .. } = copy.open();
            let flip = format!("{file} byte {at} bit {bit}");
            let first = found.start.index.next().0;
            // A damaged log is served up to the damage, from its start or from an earlier one.
            let served = entries(first..=found.start.index.0 + found.entries.len() as u64, 3);
            assert_eq!(found.entries, served, "{flip}: serves entries that were not written");
            assert!(machine.applied() >= found.start.index.0, "{flip}");
            assert!(
                found.hard.term == Term(3) && found.hard.voted_for == Some(NodeId(2)),
                "{flip}: term or vote is lost"
            );
            if found.hard.damage.is_some() {
                assert_eq!(found.hard.damage, damage(400, 3), "{flip}");
                damaged += 1;
            } else {
                assert_eq!((&found.start, &found.entries), (&start(50, 3), &expected), "{flip}: undetected loss");
                harmless += 1;
            }
        }
    }
    println!("{damaged} flips reported as damage, {harmless} harmless");
    (damaged, harmless)
}

/// Every bit of both slots of the mark.
fn of_the_mark() -> Vec<(u64, u8)> {
    let slot = |at: u64| (at..at + 92).flat_map(|at| (0..8).map(move |bit| (at, bit)));
    slot(0).chain(slot(4096)).collect()
}

#[test]
fn the_loss_of_an_entry_by_a_flipped_bit_is_detected() {
    let (damaged, harmless) = flip(|file, length| match file {
        "mark" => of_the_mark().into_iter().step_by(23).collect(),
        // A prime step reaches all parts of the pages.
        _ => (0..length).step_by(1009).zip((0..8).cycle()).collect(),
    });
    assert!(damaged > 5 && harmless > 5, "{damaged} detected, {harmless} harmless");
}

#[test]
#[ignore = "every third bit of the mark, every 101st byte of the log"]
fn the_loss_of_an_entry_by_many_flipped_bits_is_detected() {
    let (damaged, harmless) = flip(|file, length| match file {
        "mark" => of_the_mark().into_iter().step_by(3).collect(),
        _ => (0..length).step_by(101).zip((0..8).cycle()).collect(),
    });
    assert!(damaged > 50 && harmless > 50, "{damaged} detected, {harmless} harmless");
}

#[test]
#[ignore = "takes many minutes: every bit of the mark, every seventh byte of the log"]
fn the_loss_of_an_entry_by_any_flipped_bit_is_detected() {
    let (damaged, harmless) = flip(|file, length| match file {
        "mark" => of_the_mark(),
        _ => (0..length).step_by(7).zip((0..8).cycle()).collect(),
    });
    assert!(damaged > 50 && harmless > 50, "{damaged} detected, {harmless} harmless");
}
