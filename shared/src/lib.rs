//! Raftdeck's Rust library: the clients, a worker, and the definitions that they share with the nodes.
//!
//! - [`client`]: [`client::Client`] manages jobs and members. [`client::Keys`] and [`client::Lock`] use the key-value
//!   store.
//! - [`query`] selects jobs for lists, counts and bulk actions.
//! - [`worker`] claims jobs and runs them, in a node or in your own program.
//! - [`wire`] and [`etcd`] hold the messages generated from `proto/`, the only contract between processes. [`ids`] and
//!   [`states`] give types to the numbers in those messages.
//! - [`mod@operations`] lists the job operations with their roles and groups. [`groups`] maps queues and jobs to Raft
//!   groups.
//! - [`cluster`] reads the cluster file. [`identity`] and [`certificate`] identify and authenticate callers.
//! - [`describe`], [`job_events`], [`faults`] and [`summary`] format messages as text. [`plain`] makes text safe to
//!   print.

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

/// Compiles the examples in the Rust guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/rust.md")]
struct Guide;
