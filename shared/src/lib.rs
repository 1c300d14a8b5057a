//! Raftdeck's Rust library: clients for jobs, keys and locks, and a worker.
//!
//! - [`client`]: [`client::Client`] manages jobs and members. [`client::Keys`] and [`client::Lock`] use the key-value
//!   store.
//! - [`query`] selects jobs for lists, counts and bulk actions.
//! - [`worker`] claims jobs and runs them, in a node or in your own program.
//! - [`wire`] and [`etcd`] hold the messages generated from `proto/`, the only contract between processes. [`ids`]
//!   gives types to the numbers in those messages.
//! - [`certificate`] names the files of a client's certificate, and [`cluster`] reads the cluster file.
//!
//! Whatever this documentation hides is public only for Raftdeck's own programs, and may change in any release.

#[doc(hidden)]
pub mod audit;
#[doc(hidden)]
pub mod calls;
mod causes;
pub mod certificate;
pub mod client;
pub mod cluster;
mod cluster_clock;
#[doc(hidden)]
pub mod cluster_time;
mod codec;
#[doc(hidden)]
pub mod decoding;
#[doc(hidden)]
pub mod describe;
pub mod etcd;
#[doc(hidden)]
pub mod faults;
mod group_replies;
#[doc(hidden)]
pub mod groups;
#[doc(hidden)]
pub mod identity;
pub mod ids;
#[doc(hidden)]
pub mod issuer;
#[doc(hidden)]
pub mod job_events;
#[doc(hidden)]
pub mod moment;
#[doc(hidden)]
pub mod operations;
#[doc(hidden)]
pub mod parse_errors;
#[doc(hidden)]
pub mod plain;
#[doc(hidden)]
pub mod states;
#[doc(hidden)]
pub mod summary;

#[doc(hidden)]
pub mod system;
#[doc(hidden)]
pub mod task;
#[doc(hidden)]
pub mod tasks;
#[doc(hidden)]
pub mod text_file;
mod unary;
#[doc(hidden)]
pub mod version;
pub mod wire;
pub mod worker;

pub use raftdeck_types::query;

/// Compiles the examples in the Rust guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/guides/rust.md")]
struct Guide;
