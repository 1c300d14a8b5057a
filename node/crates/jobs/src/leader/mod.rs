//! What a leader decides outside the log: which claims get jobs, what it reads before it proposes, and what it sends to other groups.

pub(crate) mod lookup;
pub(crate) mod outbox_sender;
mod room;
pub(crate) mod waiting;
