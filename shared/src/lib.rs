//! The Rust library of Raftdeck: clients, a worker, and what they and the nodes must agree on.
//!
//! - [`client`]: [`client::Client`] for jobs and members, [`client::Keys`] and [`client::Lock`] for coordination;
//! - [`query`]: selects jobs for lists, counts and bulk actions;
//! - [`worker`]: claims jobs and runs them, in a node or in a program of your own;
//! - [`wire`], [`etcd`]: the generated messages of `proto/`, the only contract between processes; [`ids`], [`states`]: their numbers as types;
//! - [`mod@operations`]: each operation on jobs with its roles and groups; [`groups`]: which Raft group has a queue or a job;
//! - [`cluster`]: the cluster file; [`identity`], [`certificate`]: who a caller is, and the files that prove it;
//! - [`describe`], [`job_events`], [`faults`], [`summary`]: messages as text; [`plain`] makes text safe to print.

#[doc(hidden)]
pub mod audit;
pub mod calls;
mod causes;
pub mod certificate;
pub mod client;
pub mod cluster;
mod cluster_clock;
mod codec;
#[doc(hidden)]
pub mod decoding;
pub mod describe;
pub mod etcd;
pub mod faults;
mod group_replies;
pub mod groups;
pub mod identity;
pub mod ids;
#[doc(hidden)]
pub mod issuer;
pub mod job_events;
pub mod legacy;
pub mod moment;
pub mod operations;
#[doc(hidden)]
pub mod parse_errors;
pub mod plain;
pub mod states;
pub mod summary;

#[doc(hidden)]
pub mod system;
#[doc(hidden)]
pub mod task;
pub mod text_file;
mod unary;
pub mod version;
pub mod wire;
pub mod worker;

pub use raftdeck_types::query;

/// Compiles the programs of the guide.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/rust.md")]
struct Guide;
