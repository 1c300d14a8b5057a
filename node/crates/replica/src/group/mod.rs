//! The replica of one Raft group: it serves clients and operators, and manages its own log.
//!
//! Start with `replica`, which turns inputs into effects. `state` holds the replicated jobs, keys, users and placement.

pub mod audited;
pub mod bootstrap;
mod compaction;
mod comparison;
mod disk_space;
mod effects;
mod formats;
mod guard;
mod input;
mod lag;
mod log_codec;
mod log_time;
mod long_poll;
mod membership;
mod memory;
mod outage;
pub mod placement;
pub mod progress;
mod quorum_guard;
mod reads;
pub mod recovery;
mod replica;
mod state;
#[cfg(test)]
mod tests;

/// The state machine that applies the log.
pub type Machine = raftdeck_state_machine::Machine<State>;
/// The contents of one log entry.
pub type Command = raftdeck_state_machine::Command<GroupOp>;
/// The changes to write to the state database.
pub type Changes = raftdeck_state_machine::Changes<State>;

/// A request in the log.
pub type Call = raftdeck_state_machine::Call<GroupOp>;
/// The reply to an operation, by default to one on jobs.
pub type Applied<R = raftdeck_jobs::Reply> = effects::Applied<R>;
pub type Outcome<R = raftdeck_jobs::Reply> = effects::Outcome<R>;

pub use self::{
    compaction::{LogCompaction, LogHold},
    effects::{Details, Effects, Event, Full, Refused, low_disks},
    formats::Support,
    guard::Guard,
    input::{Change, ChangeMode, Input, Ticket},
    memory::MemoryUse,
    replica::{Prediction, Replica},
    state::{GroupOp, Reply, State},
};
pub(crate) use replica::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES};
