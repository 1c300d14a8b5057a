//! Makes several groups look like one, for callers that do not name a group and for dependencies across groups.

mod depths;
pub(super) mod diagnosis;
mod encoding;
pub(super) mod fan_out;
pub(super) mod forward;
mod host;
mod lists;
pub(super) mod outbox;
mod reads;
mod serve;
pub(super) mod trim;
