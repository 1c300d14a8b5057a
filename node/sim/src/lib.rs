//! A simulator: a whole cluster on one thread, with clock, network and disk under one seed.
//!
//! It runs the node's own [`Replica`](raftdeck_node::group::Replica) and storage functions, on real SQLite. Only their
//! surroundings are simulated: time is a number, the network is a queue of messages with arrival times, and the disk is
//! a drive in memory. A write completes when its time has come, or partly or not at all if the node crashes before. The
//! same seed gives the same run, event for event.
//!
//! | file | content |
//! |---|---|
//! | `cluster` | nodes and events in the order of virtual time |
//! | `network` | messages that are lost, delayed, duplicated, or delivered again |
//! | `disk` | a node's disk, and what a crash leaves of a write that was under way |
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

mod action;
mod checks;
mod cluster;
mod disk;
mod event;
mod expect;
mod forgery;
mod group_words;
mod groups;
mod inject;
mod lesson;
mod network;
mod operator;
mod outcome;
mod parallel;
mod parse;
mod part;
mod plan;
mod play;
mod programs;
mod scenario;
mod show;
mod shrink;
mod simulated;
mod swarm;
mod token;
mod value;
pub mod vfs;
mod violation;
mod watchers;
mod words;
mod workload;
mod world;

pub use action::ActionKind;
pub use cluster::{
    Cluster, Options, Steer,
    observer::{Frame, NodeView, Observer, Update},
};
pub use event::ClusterEvent;
pub use forgery::Forgery;
pub use group_words::{GroupFilter, GroupRow, GroupRows};
pub use lesson::{Lesson, Step};
pub use network::{Arrival, NetworkConditions, Traffic};
pub use outcome::{ANY_GROUPS, Counts, Outcome, SwarmOptions};
pub use parallel::run_seeds;
pub use part::{PANES, Part, VIEWS};
pub use play::{Mark, PlayError, Player, play, rewrite};
pub use programs::{Changes, Figure, Host, Program, Recipe};
pub use scenario::{
    ClockSetting, Command, Condition, Count, Expect, Line, LogIndex, NodeAction, ParseError, Request, RequestState,
    Scenario, View,
};
pub use show::{Ending, show_scenario, show_seed};
pub use shrink::shrink;
pub use swarm::run_seed;
pub use violation::Violation;
pub use world::{Answer, Nodes, Stop, World};
