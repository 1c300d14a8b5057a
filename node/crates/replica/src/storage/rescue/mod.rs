//! Ways to get data back: repairing a record, salvaging corrupt files, recovering a group, and restoring a backup.

pub mod merge;
pub mod recovery;
pub mod repair;
pub mod restore;
pub mod salvage;
pub mod set_aside;
