//! Makes several groups behave as one: for callers that name no group, and for jobs that wait for those of another group.

mod depths;
pub(super) mod diagnosis;
mod encoding;
pub(super) mod fan_out;
pub(super) mod forward;
mod host;
mod lists;
pub(super) mod older_peers;
pub(super) mod outbox;
mod reads;
mod serve;
pub(super) mod trim;
