//! Limits that are enforced before a request is decoded.
//!
//! Two bytes on the wire can become hundreds in memory, so a request's size does not bound its cost. We therefore
//! measure a large request in its encoded form first. The measurement is driven by the protobuf descriptors, so new
//! list fields are covered automatically.

mod measure;
mod schema;
#[cfg(test)]
mod tests;

use raftdeck_types::{
    Subject,
    limits::{BULK_JOBS_MAX, LABELS_MAX, LEASES_MAX, LOG_LINES_MAX, NAMES_MAX, OPTIONS_MAX, STEPS_MAX},
    validation::{Invalid, at_most},
};

pub(crate) use self::measure::{decode, malformed};
use crate::calls::CALLS_MAX;

/// Requests up to this size are not measured, since they take at most a few megabytes when decoded.
pub const UNCHECKED_BYTES_MAX: usize = 8 << 10;

/// Lists up to this length are decoded. The operation then checks the exact limit and can give a more specific error.
const UNCHECKED_ITEMS_MAX: usize = CALLS_MAX;

/// Checks the length of a list, given its field name. The names are the same in protobuf and JSON.
///
/// # Errors
/// The list is too long to be decoded.
pub fn check_list(field: &str, items: usize) -> Result<(), Invalid> {
    if items <= UNCHECKED_ITEMS_MAX {
        return Ok(());
    }
    match field {
        "jobs" => at_most(Subject::Bulk, items, BULK_JOBS_MAX, " jobs"),
        "ids" => at_most(Subject::ListOfIds, items, BULK_JOBS_MAX, " ids"),
        "after" | "events" => at_most(Subject::NumberOfConditionsOfJob, items, OPTIONS_MAX, ""),
        "needs" | "labels" => at_most(Subject::ListOfLabels, items, LABELS_MAX, " labels"),
        "queues" => at_most(Subject::ListOfQueues, items, NAMES_MAX, " names"),
        "handlers" => at_most(Subject::ListOfHandlers, items, NAMES_MAX, " names"),
        "leases" | "acks" | "failures" => at_most(Subject::ListOfLeases, items, LEASES_MAX, " leases"),
        "steps" => at_most(Subject::NumberOfSteps, items, STEPS_MAX, ""),
        "log" => at_most(Subject::Log, items, LOG_LINES_MAX, " lines"),
        "calls" => at_most(Subject::Frame, items, CALLS_MAX, " calls"),
        _ => Ok(()),
    }
}
