//! A model checker that explores every state that a small group can reach within given bounds. It runs the production
//! code of the core, not an abstraction of it.
//!
//! A state consists of the messages in flight and of all nodes, each with its disk, its pending writes and the messages
//! waiting for those writes. From each state we try every possible next event: a message arrives, a write completes, an
//! election timer expires, a node crashes, or a command or membership change is proposed. After each step we check the
//! invariants (see `invariants`), some of them against the whole history.
//!
//! # What is left out
//!
//! - *Time.* Ticks do not pass by themselves. Instead, a timer expiring is an action, and so is a vote request reaching
//!   a node that has not heard from its leader recently. This covers every order of timeouts, even those that no real
//!   clock would produce. After each step, `Raft::reset_times` resets all times and counters, so that states that
//!   differ only in age compare equal.
//! - *Randomness.* The election timeout is fixed.
//! - *Loss.* A message that is never delivered is in effect lost. Links preserve order, as TCP does. Dropping a message
//!   ahead of others, and delivering one twice or early, are separate actions with a limited count.
//! - *Downtime.* A crash and the following restart are one action. Downtime is the same as receiving no messages.
//!
//! # Caveats
//!
//! The bounds are small: one or two crashes, membership changes or further elections. Snapshot chunks, batched write
//! completions and persistent state machines are left to the simulator. The model checks safety, and that each
//! exploration reaches the situation that it is meant to test. It does not check liveness.

mod bounds;
mod host;
mod invariants;
mod world;

use stateright::{Checker, Expectation, HasDiscoveries, Model};

use self::bounds::{Bounds, EventCounts, Prelude, Reached};
use crate::{Learner, Membership, NodeId};

pub(crate) use self::invariants::majorities_overlap;

fn explore(bounds: Bounds) {
    let what = format!("{}: timeouts {:?}, {:?}", bounds.name, bounds.timeouts, bounds.limits);
    let began = std::time::Instant::now();
    let checker = bounds.checker().threads(2).finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_bfs().join();
    println!(
        "{what}\n{} states ({} with repeats), depth {}, {:.1} s",
        checker.unique_state_count(),
        checker.state_count(),
        checker.max_depth(),
        began.elapsed().as_secs_f32(),
    );
    for invariant in checker.model().properties() {
        let found = checker.discovery(invariant.name);
        match invariant.expectation {
            Expectation::Sometimes => assert!(found.is_some(), "never: {}", invariant.name),
            Expectation::Always | Expectation::Eventually => {
                if let Some(path) = found {
                    let broken = path.last_state().broken;
                    path.into_actions().iter().for_each(|action| println!("  {action:?}"));
                    panic!("not always: {} ({broken:?})", invariant.name);
                }
            }
        }
    }
    assert!(checker.is_done(), "the exploration was cut off");
}

fn group(voters: u64) -> Bounds {
    let all: Vec<NodeId> = (1..=voters).map(NodeId).collect();
    Bounds {
        name: "",
        nodes: voters,
        bootstrap: bound(all.iter().copied()),
        prelude: Prelude::Nothing,
        slow_disk: false,
        timeouts: Vec::new(),
        may_crash: all,
        changes: Vec::new(),
        limits: EventCounts::default(),
        batch_entries_max: 8,
        reached: vec![Reached::Leader],
    }
}

/// A membership of these voters, each bound to its data directory.
fn bound(voters: impl Iterator<Item = NodeId> + Clone) -> Membership {
    let storages = voters.clone().map(|n| (n, bounds::storage(n))).collect();
    Membership { storages, ..Membership::from_voters(voters) }
}

fn nodes<const N: usize>(ids: [u64; N]) -> Vec<NodeId> {
    ids.map(NodeId).to_vec()
}

/// A group of three with node 1 as its leader.
fn with_leader() -> Bounds {
    Bounds { prelude: Prelude::WithLeader, ..group(3) }
}

#[test]
fn elections() {
    let limits = EventCounts { losses: 1, ..EventCounts::default() };
    let timeouts = vec![nodes([1]), nodes([1, 2])];
    explore(Bounds { name: "elections", limits, timeouts, reached: vec![Reached::SecondLeader], ..group(3) });
}

#[test]
fn elections_on_slow_disks_with_a_crash() {
    let limits = EventCounts { crashes: 1, ..EventCounts::default() };
    let (timeouts, may_crash) = (vec![nodes([1]); 2], nodes([1]));
    explore(Bounds { name: "slow disks", limits, slow_disk: true, timeouts, may_crash, ..group(3) });
}

#[test]
fn a_leader_is_replaced_with_entries_in_flight() {
    let limits = EventCounts { proposals: 2, ..EventCounts::default() };
    let reached = vec![Reached::SecondLeader, Reached::Command];
    let timeouts = vec![nodes([2])];
    explore(Bounds { name: "replaced", limits, timeouts, reached, ..with_leader() });
}

#[test]
fn writes_of_a_leader_and_its_successor_cross() {
    let limits = EventCounts { proposals: 1, crashes: 1, ..EventCounts::default() };
    let reached = vec![Reached::SecondLeader, Reached::Command];
    let (timeouts, may_crash) = (vec![nodes([2])], nodes([1, 3]));
    explore(Bounds { name: "writes", limits, slow_disk: true, timeouts, may_crash, reached, ..with_leader() });
}

#[test]
fn figure_8() {
    let reached = vec![Reached::SecondLeader, Reached::Command];
    let (prelude, timeouts) = (Prelude::Divided, vec![nodes([1]), nodes([1, 2]), nodes([2])]);
    explore(Bounds { name: "figure 8", prelude, timeouts, batch_entries_max: 1, reached, ..with_leader() });
}

#[test]
fn a_link_breaks_while_logs_differ() {
    let limits = EventCounts { broken_links: 2, heartbeats: 1, ..EventCounts::default() };
    let prelude = Prelude::Divided;
    let reached = vec![Reached::SecondLeader];
    explore(Bounds { name: "broken link", prelude, limits, batch_entries_max: 1, reached, ..with_leader() });
}

#[test]
#[ignore = "takes seconds; the smaller models change members too"]
fn the_leader_is_removed() {
    let limits = EventCounts { changes: 1, losses: 1, crashes: 1, ..EventCounts::default() };
    let changes = vec![bound(nodes([2, 3]).into_iter())];
    let reached = vec![Reached::Change, Reached::SecondLeader];
    explore(Bounds { name: "removed", limits, changes, timeouts: vec![nodes([2])], reached, ..with_leader() });
}

#[test]
fn a_voter_is_replaced() {
    let limits = EventCounts { changes: 1, losses: 1, ..EventCounts::default() };
    let changes = vec![bound(nodes([1, 3]).into_iter())];
    let reached = vec![Reached::Change, Reached::SecondLeader];
    let two = Bounds { nodes: 3, bootstrap: bound(nodes([1, 2]).into_iter()), ..with_leader() };
    explore(Bounds { name: "replace", limits, changes, timeouts: vec![nodes([1]), nodes([2, 3])], reached, ..two });
}

/// Goes from three voters to two, with only one in common. Without joint consensus, each set could decide alone.
#[test]
#[ignore = "takes minutes"]
fn a_majority_of_voters_is_replaced() {
    let limits = EventCounts { changes: 1, proposals: 1, ..EventCounts::default() };
    let changes = vec![bound(nodes([1, 4]).into_iter())];
    let reached = vec![Reached::SecondLeader, Reached::Command];
    explore(Bounds {
        name: "most replaced",
        nodes: 4,
        limits,
        changes,
        timeouts: vec![nodes([2])],
        reached,
        ..with_leader()
    });
}

#[test]
#[ignore = "takes seconds; the smaller models change members too"]
fn a_learner_is_promoted() {
    let limits = EventCounts { heartbeats: 2, changes: 1, losses: 1, ..EventCounts::default() };
    let mut next = bound(nodes([1, 2]).into_iter());
    next.learners.insert(NodeId(3), Learner { promote: true, storage: None });
    let reached = vec![Reached::Change, Reached::Promotion];
    let two = Bounds { nodes: 3, bootstrap: bound(nodes([1, 2]).into_iter()), ..with_leader() };
    explore(Bounds { name: "learner", limits, changes: vec![next], timeouts: vec![nodes([2, 3])], reached, ..two });
}

#[test]
fn a_disk_is_damaged() {
    let limits = EventCounts { damages: 1, proposals: 1, ..EventCounts::default() };
    let reached = vec![Reached::SecondLeader, Reached::Command, Reached::Resync];
    let (timeouts, may_crash) = (vec![nodes([2])], nodes([3]));
    explore(Bounds { name: "damage", limits, timeouts, may_crash, batch_entries_max: 1, reached, ..with_leader() });
}

#[test]
fn a_node_that_has_lost_its_state_votes() {
    let limits = EventCounts { state_losses: 1, proposals: 1, ..EventCounts::default() };
    let reached = vec![Reached::SecondLeader, Reached::Command, Reached::Resync];
    let (timeouts, may_crash) = (vec![nodes([2, 3])], nodes([1, 3]));
    explore(Bounds { name: "lost state", limits, timeouts, may_crash, reached, ..with_leader() });
}

#[test]
fn a_node_drops_its_state_for_a_snapshot_that_was_committed_without_it() {
    let limits = EventCounts {
        allowed_drops: 2,
        proposals: 1,
        compactions: 1,
        losses: 1,
        broken_links: 1,
        ..EventCounts::default()
    };
    let reached = vec![Reached::Drop, Reached::Resync];
    explore(Bounds { name: "dropped state", limits, reached, ..with_leader() });
}

/// Shows why a node may not resync without the leader's consent: only one copy of a committed entry would remain.
#[test]
#[should_panic(expected = "not always: committed entries stay on a majority")]
fn a_current_node_cannot_drop_its_state_on_its_own() {
    let limits = EventCounts { free_drops: 1, proposals: 1, heartbeats: 1, ..EventCounts::default() };
    explore(Bounds { name: "free drop", limits, may_crash: nodes([3]), reached: Vec::new(), ..with_leader() });
}

#[test]
fn a_disk_is_lost() {
    let limits = EventCounts { wipes: 1, proposals: 1, ..EventCounts::default() };
    let reached = vec![Reached::SecondLeader, Reached::Command];
    let (timeouts, may_crash) = (vec![nodes([2])], nodes([3]));
    explore(Bounds { name: "wiped", limits, timeouts, may_crash, reached, ..with_leader() });
}

#[test]
fn leadership_is_handed_over_while_reads_wait() {
    let limits = EventCounts { transfers: 1, reads: 1, ..EventCounts::default() };
    let reached = vec![Reached::Transfer, Reached::Read];
    explore(Bounds { name: "transfer", limits, reached, ..with_leader() });
}

#[test]
fn a_deposed_leader_is_asked_for_a_read() {
    let limits = EventCounts { proposals: 1, reads: 1, ..EventCounts::default() };
    let reached = vec![Reached::Read, Reached::Command];
    explore(Bounds { name: "read", limits, timeouts: vec![nodes([2])], reached, ..with_leader() });
}

#[test]
fn two_changes_follow_each_other() {
    let limits = EventCounts { changes: 2, proposals: 1, ..EventCounts::default() };
    // The second change replaces two voters with a single new one.
    let changes = vec![bound(nodes([3]).into_iter()), bound(nodes([2, 3]).into_iter())];
    let reached = vec![Reached::Change, Reached::SecondLeader];
    let two = Bounds { nodes: 3, bootstrap: bound(nodes([1, 2]).into_iter()), ..with_leader() };
    explore(Bounds { name: "two changes", limits, changes, timeouts: vec![nodes([2, 3])], reached, ..two });
}

/// Takes minutes, like the other ignored tests:
/// `cargo test --release -p raftdeck-raft model:: -- --ignored --nocapture`.
#[test]
#[ignore = "takes minutes"]
fn far_with_slow_disks() {
    let limits = EventCounts { proposals: 2, crashes: 1, ..EventCounts::default() };
    let (timeouts, may_crash) = (vec![nodes([2])], nodes([1, 2, 3]));
    let reached = vec![Reached::SecondLeader, Reached::Command];
    explore(Bounds { name: "far: slow disks", slow_disk: true, limits, timeouts, may_crash, reached, ..with_leader() });
}

#[test]
#[ignore = "takes minutes"]
fn far_with_damage() {
    let limits = EventCounts { proposals: 1, damages: 1, crashes: 1, ..EventCounts::default() };
    let (timeouts, may_crash) = (vec![nodes([2]), nodes([1])], nodes([3]));
    let reached = vec![Reached::SecondLeader, Reached::Command, Reached::Resync];
    explore(Bounds { name: "far: damage", limits, timeouts, may_crash, reached, ..with_leader() });
}
