//! The console and the command line of Raftdeck.
//!
//! - [`cli`]: the verbs; each prints text, or JSON with `--json`;
//! - [`commands`]: everything that changes a cluster, for both;
//! - [`console`]: the live view of a cluster, and the keys that act on it;
//! - [`scenario`]: scenarios and lessons;
//! - [`launch`]: nodes as processes of this machine: in tabs, in panes, in the background;
//! - [`cluster`]: a running cluster as seen from outside: its nodes, members and quorum;
//! - [`load`]: jobs that are submitted and followed to their end;
//! - `legacy`: what scripts written for release 0.1.0 expect;
//! - [`text`]: what people type and read;
//! - [`failure`], [`signals`]: how a command ends.

pub mod cli;
pub mod cluster;
pub mod commands;
pub mod console;
pub mod failure;
pub mod launch;
mod legacy;
pub mod load;
pub mod scenario;
pub mod signals;
pub mod text;

use raftdeck_shared::plain;
