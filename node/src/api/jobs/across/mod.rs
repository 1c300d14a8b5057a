//! Makes several groups behave as one: for callers that name no group, and for jobs that wait for those of another group.

mod claims;
mod dependencies;
mod depths;
pub(super) mod fan_out;
pub(super) mod forward;
pub(super) mod inquiry;
mod lists;
pub(super) mod outbox;
mod reads;
mod schedule_names;
pub(super) mod trim;
