//! The replica of one Raft group, and what it does for clients, operators and its own log.
//!
//! Start at `replica`: inputs in, effects out. It works for any [`Service`](raftdeck_machine::Service); `state` is the one that
//! nodes run, with jobs, keys, users and placement.

pub mod audited;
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
mod outage;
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
    compaction::{LogHold, Retention},
    effects::{Details, Refused, low_disks},
    guard::Guard,
    input::{Change, Ticket},
    memory::MemoryUse,
    state::{Op, Reply, State},
};
pub(crate) use replica::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES};
