//! A simulator: a whole cluster on one thread, with clock, network and disk under one seed.
//!
//! It runs the node's own [`Replica`](raftdeck_replica::group::Replica) and storage functions, on real SQLite. Only their
//! surroundings are simulated: time is a number, the network is a queue of messages with arrival times, and the disk is
//! a drive in memory. A write completes when its time has come, or partly or not at all if the node crashes before. The
//! same seed gives the same run, event for event.
//!
//! | file | content |
//! |---|---|
//! | `cluster` | nodes and events in the order of virtual time |
//! | `network` | messages that are lost, delayed, duplicated, or delivered again |
//! | `disk` | a node's disk, and what a crash leaves of a write that was in flight |
//! | `vfs` | the drive under SQLite: syncs, torn writes, corrupt bits |
//! | `checks`, `violation` | the laws that must hold after every event |
//! | `scenario`, `parse`, `token` | the scenario language, which `docs/reference/scenarios.md` describes |
//! | `value`, `lesson`, `part` | values in the lines of a scenario; texts and questions for its reader |
//! | `play`, `expect` | runs a scenario on a cluster, simulated or real, and checks its expectations |
//! | `programs` | clients that run in the background of a scenario: locks, elections, a master and its workers |
//! | `world`, `simulated` | what a scenario needs from a cluster, and the simulated one |
//! | `swarm` | runs a seed: random faults, then a healed majority, then recovery |
//! | `groups` | runs a seed with several groups, whose replicas move |
//! | `outcome` | the options and the outcome of both |
//! | `parallel` | runs many seeds on all cores |
//! | `plan`, `inject`, `workload`, `operator` | the faults of a seed; what clients and an operator do meanwhile |
//! | `watchers` | clients that write and watch keys, and the laws of watches |
//! | `shrink` | reduces a failing seed to the faults that it needs |
//! | `event`, `words` | what happened, and its line in a transcript |
//! | `cluster/watch`, `show`, `action` | runs for an observer, such as the console |
//!
//! That the simulator notices a broken law is proven with deliberate bugs (`mutants.toml` beside this crate):
//! `cargo run --release --example mutants`.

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
    cluster::{Cluster, Options, Steer, event::ClusterEvent, network::NetworkConditions},
    outcome::{ANY_GROUPS, Counts, Outcome, SwarmOptions},
    scenarios::play::{PlayError, play, rewrite},
    seeds::{parallel::run_seeds, shrink::shrink, swarm::run_seed},
    show::{show_scenario, show_seed},
    violation::Violation,
};
