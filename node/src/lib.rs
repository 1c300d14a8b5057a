//! The server of Raftdeck. It gives the replica of each Raft group (`raftdeck_replica`) a disk, a network and an api.
//!
//! The clock, memory, disk space, telemetry and injected faults are in `raftdeck_platform`; the worker in every node is
//! `raftdeck_executor`. From the bottom up; each part imports only those before it:
//!
//! - [`handle`]: how the rest of the process reaches a replica; [`access`]: who calls, and what it may do;
//! - [`journal`]: the events and figures of the last day;
//! - [`net`]: listeners, and the transport between nodes;
//! - [`reload`]: reads the cluster file and the certificates again;
//! - [`context`]: all of the above in one value; [`status`]: status, health and metrics;
//! - [`runtime`]: the task that owns a replica; [`api`]: the services;
//! - [`process`]: the command line, the start and the stop.

pub mod access;
pub mod api;
pub mod context;
pub mod handle;
pub mod journal;
pub mod net;
pub mod process;
pub mod reload;
pub mod runtime;
pub mod status;
