//! The Raftdeck server. It connects each Raft group's replica (`raftdeck_replica`) to the disk, network and API.
//!
//! The clock, memory and disk monitoring, telemetry and fault injection live in `raftdeck_platform`. The worker built
//! into every node is `raftdeck_executor`. The modules of this crate, from the lowest layer to the highest:
//!
//! - `state_thread` owns the connection to a group's state database.
//! - [`handle`] lets the rest of the process send requests to a replica.
//! - [`access`] authenticates callers and checks their permissions.
//! - [`journal`] records the last day's events and statistics, and [`last_backup`] the time of the last backup.
//! - [`net`] has the listeners and the transport between nodes.
//! - [`reload`] reloads the cluster file and the certificates.
//! - [`context`] bundles all of the above, and [`status`] reports status, health and metrics.
//! - [`runtime`] has the task that owns a replica, and [`api`] has the gRPC and HTTP services.
//! - [`process`] has the command line, startup and shutdown.

pub mod access;
pub mod api;
pub mod context;
pub mod handle;
pub mod journal;
pub mod last_backup;
pub mod net;
pub mod process;
pub mod reload;
pub mod runtime;
mod state_thread;
pub mod status;
