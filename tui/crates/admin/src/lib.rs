//! What the command line and the console share.
//!
//! - [`commands`]: what an operator can do to a cluster;
//! - [`verbs`]: the parser of a list of commands, and its completion;
//! - [`cluster`]: a running cluster as seen from outside: its nodes, members and quorum;
//! - [`read`]: one read model for each kind of [`object`], for the console, tables and JSON;
//! - [`launch`]: nodes as processes of this machine: in tabs, in panes, in the background;
//! - [`scenario`]: runs scenarios and lessons on a real cluster;
//! - [`load`]: jobs that are submitted and followed to their end;
//! - [`ledger`]: the demo's check that no job is lost or completes twice;
//! - [`register`]: the key `x` that the slow demo writes and reads;
//! - [`submission`]: an operator's submit, with each of its attempts;
//! - [`text`]: what people type and read;
//! - [`caller`], [`out`], [`progress`]: where the output of a command goes;
//! - [`failure`], [`signals`]: how a command ends.

pub mod caller;
pub mod cluster;
pub mod commands;
pub mod failure;
pub mod launch;
pub mod ledger;
pub mod legacy;
pub mod load;
pub mod node_names;
pub mod object;
pub mod out;
pub mod progress;
pub mod read;
pub mod register;
pub mod scenario;
pub mod signals;
pub mod submission;
pub mod terminal_input;
pub mod text;
pub mod verbs;
