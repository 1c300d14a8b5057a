//! A node of Raftdeck: a replica of each Raft group, with its disk, its network and its api.
//!
//! Start reading at [`group`]: its replica is the consensus core and the job machine in one plain value. Around it,
//! from the inside out:
//!
//! - [`group`]: the replica, and what it does for clients, operators and its own log;
//! - [`runtime`]: the task that owns the replica, and the [`handle`] by which the rest of the process reaches it;
//! - [`storage`]: log, mark and state database on disk;
//! - [`transport`]: messages between nodes; [`codec`]: their conversion to the wire;
//! - [`access`]: authentication and authorization; `operator` records what operators ask for;
//! - [`address_book`]: the names and addresses of nodes;
//! - [`ports`] opens the listeners, and `listener` serves the connections of both listeners;
//! - [`free_space`]: how much disk space is free; [`memory`]: the memory budget;
//! - [`observe`], [`status`], [`latency`], [`metrics`], `counters`, `traces`, [`health`], [`problems`]: what a node reports about itself; `service_manager` tells systemd;
//! - [`faults`]: faults that are injected on purpose;
//! - [`api`]: the services for clients, workers and the console;
//! - `etcd`: the services for clients of etcd;
//! - [`executor`]: the worker in every node, which runs jobs;
//! - `controller`: moves the replicas of several groups between nodes;
//! - `legacy`: what programs written for release 0.1.0 expect;
//! - [`node`] and `setup` put all of it together, and `planned_stop` takes it apart;
//! - [`cli`]: the command line of the program; `check`: its check of a cluster file.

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
