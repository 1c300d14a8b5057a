//! The rows of a log that several groups share.

use raftdeck_raft::{Entry, GroupId, Index, Write};
use raftdeck_replica::storage::{Directory, OpenedNode, open_groups};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};
use tokio_rusqlite::rusqlite::Connection;

use crate::home::{Home, entries, identity, start, write};

const GROUPS: usize = 4;

fn open(home: &Home) -> OpenedNode {
    open_groups(&Directory::open(&home.data()).unwrap(), GROUPS, &identity(1)).unwrap()
}

fn append(node: &mut OpenedNode, group: usize, write: Write) {
    node.log_store.append_groups(&mut node.log, &[(GroupId(group as u64 + 1), [write])]).unwrap();
}

fn number(log: &Connection, sql: &str) -> i64 {
    log.query_row(sql, [], |row| row.get(0)).unwrap()
}

/// Writes a group's state up to this entry, so that its log may start there.
fn persist(node: &mut OpenedNode, group: usize, index: u64, term: u64) {
    let own = &mut node.groups[group];
    (own.machine.applied() + 1..=index).for_each(|index| own.machine.apply_nothing(index));
    own.state_store.write(&mut own.state, &own.machine.take_changes(), &start(index, term)).unwrap();
}

#[test]
fn every_group_finds_its_log_after_appends_overwrites_and_compactions() {
    let (home, mut rng) = (Home::in_memory(), StdRng::seed_from_u64(1));
    let (mut node, mut term, mut compactions) = (open(&home), 1, 0);
    let mut logs: [(u64, Vec<Entry>); GROUPS] = Default::default();
    for step in 1..=1_500 {
        // The first group is nearly idle. That must not prevent the other groups' rows from being deleted.
        let group = if step % 300 == 1 { 0 } else { rng.random_range(1..GROUPS) };
        let (begins, log) = &mut logs[group];
        let end = *begins + log.len() as u64;
        if log.len() > 60 {
            let last = log.drain(..10).next_back().unwrap();
            (*begins, compactions) = (last.index.0, compactions + 1);
            persist(&mut node, group, *begins, last.term.0);
            append(
                &mut node,
                group,
                Write { start: Some(start(*begins, last.term.0)), ..write(term, Vec::new(), end + 1) },
            );
        } else {
            let overwritten = if log.len() > 3 && rng.random_bool(0.1) { 3 } else { 0 };
            term += u64::from(overwritten > 0);
            let from = end + 1 - overwritten as u64;
            let new = entries(from..=from + rng.random_range(0..4), term);
            log.splice(log.len() - overwritten.., new.clone());
            append(&mut node, group, write(term, new, from));
        }
        if step % 100 == 0 {
            drop(node);
            node = open(&home);
            for (group, (begins, log)) in node.groups.iter().zip(&logs) {
                assert_eq!(
                    (group.found.start.index, &group.found.entries, group.found.hard.damage),
                    (Index(*begins), log, None)
                );
            }
        }
    }
    let (live, rows) =
        (logs.iter().map(|(_, log)| log.len()).sum::<usize>(), number(&node.log, "select count(*) from entries"));
    assert!(
        compactions > 100 && rows < 2 * live as i64,
        "{rows} rows for {live} entries, after {compactions} compactions"
    );

    node.log_store.delete_group(&mut node.log, GroupId(2)).unwrap();
    assert_eq!(number(&node.log, "select count(*) from entries where place >> 48 = 2"), 0);
}

#[test]
fn a_log_of_format_2_is_continued_at_its_end() {
    let home = Home::new();
    let mut node = open(&home);
    (0..GROUPS).for_each(|group| append(&mut node, group, write(1, entries(1..=5, 1), 1)));
    let id = &node.groups[0].found.storage_id;
    let crc = crc32fast::hash(format!("2 test {} {id} false ", identity(1).node).as_bytes());
    let as_released = format!(
        "update entries set key = place; alter table entries drop column place; update identity set format = 2, crc = {crc}"
    );
    node.log.execute_batch(&as_released).unwrap();
    drop(node);

    let mut node = open(&home);
    assert_eq!(number(&node.log, "select format from identity"), 8);
    append(&mut node, 1, write(2, entries(4..=7, 2), 4));
    append(&mut node, 0, write(1, entries(6..=6, 1), 6));
    assert_eq!(number(&node.log, "select place from entries order by key desc limit 1"), (1 << 48) + 6);
    drop(node);
    let logs = Vec::from_iter(open(&home).groups.into_iter().map(|group| group.found.entries));
    let overwritten = [entries(1..=3, 1), entries(4..=7, 2)].concat();
    assert_eq!(logs, [entries(1..=6, 1), overwritten, entries(1..=5, 1), entries(1..=5, 1)]);
}

#[test]
fn a_page_that_cannot_be_read_costs_only_the_groups_that_are_on_it() {
    let home = Home::new();
    let mut node = open(&home);
    (0..GROUPS).for_each(|group| append(&mut node, group, write(1, entries(1..=2_000, 1), 1)));
    let page_bytes = number(&node.log, "pragma page_size") as usize;
    drop(node);
    let path = home.data().join("log.db");
    Connection::open(&path).unwrap().execute_batch("pragma wal_checkpoint(truncate)").unwrap();
    let mut file = std::fs::read(&path).unwrap();
    let among_the_first_rows = file.len() / page_bytes / 8 * page_bytes;
    file[among_the_first_rows..][..page_bytes].fill(0);
    std::fs::write(&path, file).unwrap();
    let whole = open(&home).groups.into_iter().map(|group| group.found.entries.len() == 2_000);
    assert_eq!(Vec::from_iter(whole), [false, true, true, true]);
}
