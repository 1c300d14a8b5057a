//! A simulator: a whole cluster on one thread, with clock, network and disk under one seed.
//!
//! It runs the node's own [`Replica`](raftdeck_replica::group::Replica) and storage functions, on real SQLite. Only their
//! surroundings are simulated: time is a number, the network is a queue of messages with arrival times, and the disk is
//! a drive in memory. A write completes when its time has come, or partly or not at all if the node crashes before. The
//! same seed gives the same run, event for event.
//!
//! From the bottom up: `disk` is the drive under SQLite, and `cluster` has the nodes, the network and the invariants that hold after each
//! event. `load` is what clients do, and `faults` what goes wrong. `groups` joins several clusters to one with several Raft groups.
//! `seeds` and `scenarios` run all that, and `show` does so for an observer.
//!
//! That the simulator notices a broken invariant is proven with deliberate bugs (`mutants.toml` beside this crate):
//! `cargo run --example mutants`.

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
    cluster::{Cluster, Options, Steer, event::ClusterEvent, network::NetworkConditions, placed::Work},
    outcome::{ANY_GROUPS, Counts, Outcome, SwarmOptions},
    scenarios::play::{PlayError, play, rewrite},
    seeds::{parallel::run_seeds, shrink::shrink, swarm::run_seed},
    show::{show_scenario, show_seed},
    violation::Violation,
};
