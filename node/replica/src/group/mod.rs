//! The replica of one Raft group, and what it does for clients, operators and its own log.
//!
//! | file | content |
//! |---|---|
//! | `replica` | the consensus core and the state machine in one value: inputs in, effects out |
//! | `input`, `effects` | what arrives at a replica, and what it wants done |
//! | `log_time` | the time that a leader stamps into its entries, and the clocks of the nodes |
//! | `disk_space` | whether the disks of the members have room for more data |
//! | `memory` | whether the members have memory for more jobs and keys |
//! | `formats` | which formats of entries the members read |
//! | `long_poll` | requests that wait at the leader, such as claims without a job |
//! | `reads` | linearizable reads |
//! | `membership` | membership changes and transfers of leadership |
//! | `comparison` | whether this replica has the same state as the others |
//! | `compaction` | how much of the log is kept, and snapshots |
//! | `state` | the service that the nodes run: jobs, keys, users and placement |
//! | `guard` | which requests of clients a replica gets |
//! | `placement` | what the placement table means for a replica, in a cluster with several groups |
//! | `founding`, `recovery` | which node may found a group; how a group continues after the loss of its quorum |
//!
//! All files but the last five work for any [`Service`](raftdeck_machine::Service).

mod compaction;
mod comparison;
mod disk_space;
mod effects;
mod formats;
pub mod founding;
mod guard;
mod input;
mod log_time;
mod long_poll;
mod membership;
mod memory;
pub mod placement;
mod reads;
pub mod recovery;
mod replica;
mod state;
#[cfg(test)]
mod tests;

/// The service behind the log.
pub type Machine = raftdeck_machine::Machine<State>;
/// One log entry.
pub type Command = raftdeck_machine::Command<Op>;
/// What must be written to the state database.
pub type Changes = raftdeck_machine::Changes<State>;

pub type Replica = replica::Replica<State>;
pub type Input = input::Input<State>;
pub type Effects = effects::Effects<State>;
/// The reply to an operation, by default to one on jobs.
pub type Applied<R = raftdeck_jobs::Reply> = effects::Applied<R>;
pub type Outcome<R = raftdeck_jobs::Reply> = effects::Outcome<R>;
pub type Event = effects::Event<raftdeck_jobs::JobEvent>;

pub use self::{
    compaction::Retention,
    effects::{Details, Refused, low_disks},
    guard::Guard,
    input::{Change, Ticket},
    memory::MemoryUse,
    state::{LOG_FORMAT, Op, Reply, State},
};
