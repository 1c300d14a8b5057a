//! The job service. A request comes on its own (`rpc`) or on a stream (`stream`), finds its group (`routing`), and is converted
//! (`operations`). The other files have the conversions and reads of one topic each.

mod across;
mod awaiting;
mod convert;
pub(super) mod http;
mod lookups;
mod operations;
mod options;
pub(crate) mod payloads;
mod peers;
mod queue_limits;
pub(super) mod reads;
mod routing;
mod rpc;
mod schedules;
pub(super) mod service;
pub(super) mod stream;
mod workers;
