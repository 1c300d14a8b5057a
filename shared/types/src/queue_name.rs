//! Queue names: plain (`mail`), with a tag (`{shop}.mail`) or with partitions (`mail@8`). The tag and the partitions
//! determine which Raft groups hold the queue.

use crate::{
    Subject,
    limits::NAME_BYTES_MAX,
    validation::{Invalid, at_most, between, name},
};

/// Equal to the maximum number of groups that can hold queues.
const PARTITIONS_MAX: usize = 63;

/// Splits a queue name into the part before `@` and the number of partitions.
pub fn partitions(queue: &str) -> (&str, usize) {
    // A count such as `02` or `+2` would parse, but would give one queue several spellings.
    let parts = queue.split_once('@').filter(|(_, count)| !count.starts_with(['0', '+']));
    parts.and_then(|(base, count)| Some((base, count.parse().ok()?))).unwrap_or((queue, 1))
}

/// Returns the part of a name inside its first pair of braces, or the whole name if there is none.
pub fn tag(name: &str) -> &str {
    let inside = name.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    inside.map(|(tag, _)| tag).filter(|tag| !tag.is_empty()).unwrap_or(name)
}

/// Checks the name of a queue.
pub fn check_queue_name(queue: &str) -> Result<(), Invalid> {
    queue_name(Subject::Queue, queue)
}

/// Like [`check_queue_name`]. `what` names the value in the error.
pub fn queue_name(what: Subject, queue: &str) -> Result<(), Invalid> {
    let plain = name(what, queue);
    if plain.is_ok() || !queue.contains(['{', '}', '@']) {
        return plain;
    }
    at_most(what, queue.len(), NAME_BYTES_MAX, " bytes")?;
    let (base, count) = partitions(queue);
    between(Subject::NumberOfPartitions, count, 1, PARTITIONS_MAX, "")?;
    // Remove the braces around the tag. What remains must be a valid plain name.
    name(what, &base.replacen(&format!("{{{}}}", tag(base)), tag(base), 1)).map_err(|_| Invalid {
        what,
        value: format!("{queue:?}"),
        limit: "expected a name such as mail, {shop}.mail or mail@8".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_queue_name_has_at_most_one_tag_and_one_number_of_partitions() {
        for good in ["a", "{a}", "x.{a}.y", "a@2", "{a}b@63"] {
            assert_eq!(check_queue_name(good), Ok(()));
        }
        for bad in ["{}", "{a", "}a{", "{a}{b}", "{a b}", "a@", "@2", "a@0", "a@02", "a@+2", "a@64", "a@2@2"] {
            assert!(check_queue_name(bad).is_err(), "{bad}");
        }
    }
}
