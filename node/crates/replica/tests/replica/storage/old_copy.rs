//! Data directories that were replaced by an older copy.

use std::fs;

use raftdeck_replica::storage::{Directory, advance_generation, rescue::restore};

use crate::home::{Home, append, entries, with_entries, write};

/// Copies a directory with two entries, appends two more, and puts the copy back. Returns the storage id.
fn restored() -> (Home, String) {
    let (home, mut node) = with_entries(2);
    let copy = home.copy();
    append(&mut node, &[write(4, entries(3..=4, 4), 3)]);
    let id = node.found.storage_id.clone();
    advance_generation(&Directory::open(&home.data()).unwrap(), &id).unwrap();
    drop(node);
    fs::remove_dir_all(home.data()).unwrap();
    fs::rename(copy.data(), home.data()).unwrap();
    (home, id)
}

#[test]
fn an_old_copy_starts_as_a_new_member() {
    let (home, id) = restored();
    let found = home.open().found;
    assert!(found.joins && found.entries.is_empty() && found.storage_id != id, "{found:?}");
    assert_eq!(home.open().found.storage_id, found.storage_id, "the next start keeps the new id");
}

#[test]
fn an_old_copy_can_be_recovered() {
    let (home, _) = restored();
    let files = Directory::open(&home.data()).unwrap();
    restore::recover(&files, &restore::survey(&files).unwrap(), "test", &Default::default()).unwrap();
    assert!(home.open().machine.service().jobs.job(raftdeck_jobs::JobId(1)).is_some());
}

#[test]
fn a_corrupt_or_missing_generation_does_not_make_a_directory_look_old() {
    for file in ["generation", "../n1.generation"] {
        for damage in [Home::corrupt, Home::remove] {
            let (home, node) = with_entries(2);
            drop(node);
            damage(&home, file);
            for _ in 0..2 {
                assert_eq!(home.open().found.entries.len(), 2, "{file}");
            }
        }
    }
}

#[test]
fn an_old_copy_of_the_only_voter_is_kept_until_the_operator_accepts_it() {
    let (home, _) = restored();
    let files = Directory::open(&home.data()).unwrap();
    restore::recover(&files, &restore::survey(&files).unwrap(), "test", &Default::default()).unwrap();
    let copy = home.copy();
    let hash = home.open().machine.state_hash();
    fs::remove_dir_all(home.data()).unwrap();
    fs::rename(copy.data(), home.data()).unwrap();
    assert!(home.open_as(1).unwrap_err().to_string().contains("no other node can refill it"));
    home.remove("../n1.id");
    home.remove("../n1.generation");
    assert_eq!(home.open().machine.state_hash(), hash);
}
