//! Decisions that the leader makes outside the log: which waiting claims get jobs, what to read before proposing, and
//! what to send to other groups.

pub(crate) mod lookup;
pub(crate) mod outbox_sender;
mod room;
pub(crate) mod waiting;
