//! The names of the scratch files in which a salvage builds the database `output`.

use super::{
    damaged_files::{exists, remove},
    error::StorageError,
    files::Files,
};

/// Removes the scratch files of a salvage, including one that a crash interrupted.
pub(super) fn sweep(scratch: &dyn Files, output: &str) -> Result<(), StorageError> {
    let mut names = vec![draft_of(output)];
    for name in (0..).map(|number| copy_name(output, number)) {
        if !exists(scratch, &name)? {
            break;
        }
        names.push(name);
    }
    names.iter().rev().try_for_each(|name| remove(scratch, name))
}

/// Returns the name of the *draft*: the scratch file in which we build a candidate or read a log.
pub(super) fn draft_of(output: &str) -> String {
    format!("{output}.draft")
}

pub(super) fn copy_name(output: &str, number: usize) -> String {
    format!("{output}.{number}")
}
