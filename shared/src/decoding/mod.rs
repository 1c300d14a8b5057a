//! The limits that apply before a request is decoded.
//!
//! Two bytes on the wire can become hundreds in memory, so the size of a request does not bound its cost. A large request is first
//! measured where it lies. That follows the descriptors, so a new list is bounded without a line here.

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

/// A request up to this size takes at most a few megabytes, whatever it holds.
pub const UNCHECKED_BYTES_MAX: usize = 8 << 10;

/// A list up to this length is decoded. Its operation then checks the exact limit, and can say more about the place.
const UNCHECKED_ITEMS_MAX: usize = CALLS_MAX;

/// Checks the length of a list by the name of its field, which is the same in protobuf and in JSON.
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
