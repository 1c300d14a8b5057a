//! A node starts while its volume is unmounted, and uses the empty mount point (the stand-in). Then the volume returns.

use std::{fs, sync::atomic::Ordering};

use raftdeck_raft::{GroupId, HardState, NodeId, StorageId};
use raftdeck_replica::storage::{Directory, LoadedLog, OpenedNode, advance_generation, open_groups};

use super::crash::Failing;
use crate::home::{Home, damage, entries, hard, identity, start, write};

/// Group 1 has bound the node to its volume. Group 2 accepts any directory.
const GROUPS: usize = 2;

fn open(home: &Home) -> OpenedNode {
    open_groups(&Directory::open(&home.data()).unwrap(), GROUPS, &identity(1)).unwrap()
}

fn found(home: &Home) -> Vec<LoadedLog> {
    open(home).groups.into_iter().map(|group| group.found).collect()
}

/// Runs the node on an empty log. In each group, it votes for n2 and acknowledges entries.
fn run(home: &Home, term: u64, last: u64) -> OpenedNode {
    let mut node = open(home);
    for group in GroupId::all(GROUPS) {
        node.log_store.append_groups(&mut node.log, &[(group, [write(term, entries(1..=last, term), 1)])]).unwrap();
    }
    advance_generation(&Directory::open(&home.data()).unwrap(), &node.groups[0].found.storage_id).unwrap();
    node
}

/// Returns a stopped node with three entries of term 3, and what its start finds.
fn with_volume() -> (Home, Vec<LoadedLog>) {
    let home = Home::in_memory();
    let mut node = run(&home, 3, 3);
    let mut bound = start(2, 3);
    bound.membership.storages.insert(NodeId(1), StorageId(1));
    let first = &mut node.groups[0];
    (1..=2).for_each(|index| first.machine.apply_nothing(index));
    first.state_store.write(&mut first.state, &first.machine.take_changes(), &bound).unwrap();
    node.log_store
        .append(&mut node.log, &[raftdeck_raft::Write { start: Some(bound), ..write(3, vec![], 4) }])
        .unwrap();
    drop(node);
    let before = found(&home);
    (home, before)
}

/// Unmounts the volume, or mounts it again. The files of the stand-in stay under the mount point.
fn swap(home: &Home) {
    let hidden = home.0.path().join("hidden");
    let moving = home.0.path().join("moving");
    fs::create_dir_all(&hidden).unwrap();
    fs::rename(home.data(), &moving).unwrap();
    fs::rename(&hidden, home.data()).unwrap();
    fs::rename(moving, hidden).unwrap();
}

/// Returns the hard state of a node that cannot vote for another node in this term.
fn without_vote(term: u64) -> HardState {
    HardState { voted_for: Some(NodeId(1)), ..hard(term) }
}

#[test]
fn a_volume_returns_unchanged_after_any_number_of_idle_stand_ins() {
    let (home, before) = with_volume();
    for stand_ins in [1, 0, 20] {
        swap(&home);
        assert!(found(&home)[0].joins);
        for _ in 0..stand_ins {
            fs::remove_dir_all(home.data()).unwrap();
            assert_ne!(found(&home)[0].storage_id, before[0].storage_id);
        }
        swap(&home);
        assert_eq!(found(&home), before);
    }
}

#[test]
fn a_volume_of_a_release_without_generations_returns() {
    let (home, before) = with_volume();
    home.remove("generation");
    home.remove("../n1.generation");
    swap(&home);
    drop(open(&home));
    swap(&home);
    assert_eq!(found(&home), before);
}

#[test]
fn an_unbound_voter_does_not_vote_again_in_the_term_of_its_stand_in() {
    let (home, before) = with_volume();
    swap(&home);
    drop(run(&home, 5, 0));
    swap(&home);
    assert_eq!(found(&home), [before[0].clone(), LoadedLog { hard: without_vote(5), ..before[1].clone() }]);
}

#[test]
fn an_unbound_voter_waits_for_the_entries_of_its_stand_in_wherever_its_start_is_killed() {
    for steps in 0.. {
        let (home, mut expected) = with_volume();
        swap(&home);
        drop(run(&home, 5, 9));
        swap(&home);
        let is_done = start_killed(&home, steps);
        expected[1].hard = HardState { damage: damage(9, 5), ..without_vote(5) };
        assert_eq!(found(&home), expected, "after {steps} steps");
        if is_done {
            break;
        }
    }
}

#[test]
fn both_directories_open_wherever_the_start_of_the_stand_in_is_killed() {
    for steps in 0.. {
        let (home, before) = with_volume();
        swap(&home);
        let is_done = start_killed(&home, steps);
        for _ in 0..2 {
            swap(&home);
            assert_eq!(found(&home), before, "after {steps} steps");
            swap(&home);
            assert_ne!(found(&home)[0].storage_id, before[0].storage_id, "after {steps} steps");
        }
        if is_done {
            break;
        }
    }
}

/// Starts the node on a drive that fails after `steps` steps. Returns whether the start finished before that.
fn start_killed(home: &Home, steps: usize) -> bool {
    let files = Failing::after(home, steps);
    drop(open_groups(&files, GROUPS, &identity(1)));
    files.left.load(Ordering::Relaxed) > 0
}

#[test]
fn a_volume_that_may_have_forgotten_its_own_promises_returns_as_a_new_member() {
    let old_copy = |home: &Home| {
        let copy = home.copy_to(Home::in_memory());
        drop(open(home));
        fs::remove_dir_all(home.data()).unwrap();
        fs::rename(copy.data(), home.data()).unwrap();
    };
    let harms: [fn(&Home); 4] =
        [old_copy, |home| home.remove("generation"), |home| home.remove("mark"), |home| home.remove("log.db")];
    for (number, harm) in harms.into_iter().enumerate() {
        let (home, before) = with_volume();
        harm(&home);
        swap(&home);
        let stand_in = found(&home).remove(0);
        swap(&home);
        let now = found(&home).remove(0);
        assert!(
            now.joins && ![&before[0].storage_id, &stand_in.storage_id].contains(&&now.storage_id),
            "harm {number}"
        );
    }
}
