//! The job service.

mod across;
mod awaiting;
mod convert;
mod lookups;
mod operations;
mod options;
mod peers;
mod queue_limits;
pub(super) mod reads;
mod routing;
mod rpc;
mod schedules;
pub(super) mod service;
mod stream;
mod workers;
