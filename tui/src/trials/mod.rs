//! Verbs that try a cluster: under load, under faults, in a lesson or in the simulator.

pub mod bench;
pub mod chaos;
pub mod demo;
pub mod handout;
pub mod learn;
pub mod scenario;
mod scenario_file;
mod shop;
mod showcase;
pub mod sim;
mod simulation;
