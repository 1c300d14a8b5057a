//! The server of Raftdeck. It gives the replica of each Raft group (`raftdeck_replica`) a disk, a network and an api.
//!
//! From the bottom up; each part imports only those before it:
//!
//! - [`handle`]: how the rest of the process reaches a replica; [`clock`], [`address_book`];
//! - [`telemetry`]: what a node records about itself; [`faults`]: faults that are injected on purpose;
//! - [`resources`]: memory and disk space; [`access`]: who calls, and what it may do;
//! - [`net`]: listeners, and the transport between nodes;
//! - [`context`]: all of the above in one value; [`status`]: status, health and metrics;
//! - [`runtime`]: the task that owns a replica; [`api`]: the services; [`executor`]: the worker in every node;
//! - [`process`]: the command line, the start and the stop.

pub mod access;
pub mod address_book;
pub mod api;
pub mod clock;
pub mod context;
pub mod executor;
pub mod faults;
pub mod handle;
pub(crate) mod legacy;
pub mod net;
pub mod process;
pub mod resources;
pub mod runtime;
pub mod status;
pub mod telemetry;
