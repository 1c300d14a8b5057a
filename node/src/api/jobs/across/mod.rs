//! Makes several groups behave as one: for callers that name no group, and for jobs that wait for those of another group.

mod claims;
mod dependencies;
mod fan_out;
pub(super) mod forward;
pub(super) mod inquiry;
mod outbox;
pub(super) mod reads;
mod schedule_names;
mod trim;
