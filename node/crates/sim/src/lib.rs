//! A deterministic simulator that runs a whole cluster on one thread. One seed controls clock, network and disk.
//!
//! The simulator runs the node's own [`Replica`](raftdeck_replica::group::Replica) and storage code, on real SQLite.
//! Only the environment is simulated: time is a counter, the network is a queue of messages with arrival times, and the
//! disk is held in memory. A write completes after a simulated delay. If the node crashes first, the write is lost or
//! only partly done. The same seed always gives the same run, event for event.
//!
//! The modules, from the bottom up:
//! - `disk` is the simulated drive under SQLite;
//! - `cluster` has the nodes, the network, and the invariants that are checked after each event;
//! - `load` generates client requests, and `faults` injects faults;
//! - `groups` combines several single-group clusters into a cluster with several Raft groups;
//! - `seeds` runs random simulations, `scenarios` runs scripted ones, and `show` runs either for an observer.
//!
//! `cargo run --example mutants` checks that the simulator catches the deliberate bugs listed in `mutants.toml`.

mod cluster;
pub mod disk;
mod faults;
mod groups;
mod load;
mod outcome;
mod scenarios;
pub mod seeds;
mod show;
mod violation;

pub use self::{
    cluster::{Cluster, Control, Options, event::ClusterEvent, network::NetworkConditions, placed::Work},
    outcome::{ANY_GROUPS, Counts, Outcome, SwarmOptions},
    scenarios::play::{PlayError, play, rewrite},
    seeds::{parallel::run_seeds, shrink::shrink, swarm::run_seed},
    show::{show_scenario, show_seed},
    violation::Violation,
};
