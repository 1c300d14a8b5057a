//! The commands and lists that the command line and the console share.
//!
//! Each kind of object has a module with its list and its commands: [`jobs`], [`queues`], [`schedules`], [`workers`],
//! [`keys`], [`cluster`], [`nodes`], [`members`], [`groups`], [`faults`], [`problems`], [`config`], [`users`],
//! [`certificates`] and [`audit`]. [`basic_verbs`] lists the commands that scenarios can run.
//!
//! They are built on these modules:
//!
//! - [`command`]: how a command is declared, parsed, previewed and run;
//! - [`list`]: how a list is declared, read and printed;
//! - [`connect`]: finds the cluster and queries its nodes;
//! - [`launch`]: starts and stops nodes on this machine, in the background or in tabs;
//! - [`caller`], [`out`], [`progress`]: where the output of a command goes;
//! - [`failure`], [`signals`]: how a command ends.
//!
//! [`scenario`] runs scenarios and lessons on a real cluster, and [`load`] submits jobs and checks that none is lost.

pub mod audit;
pub mod basic_verbs;
pub mod caller;
pub mod certificates;
pub mod cluster;
pub mod command;
pub mod config;
pub mod connect;
pub mod failure;
pub mod faults;
pub mod groups;
pub mod jobs;
pub mod keys;
pub mod launch;
pub mod list;
pub mod load;
pub mod members;
pub mod nodes;
pub mod out;
pub mod problems;
pub mod progress;
pub mod queues;
pub mod scenario;
pub mod schedules;
pub mod signals;
pub mod terminal_input;
pub mod users;
pub mod workers;

#[cfg(test)]
mod tests;
