//! The lists of the console. Each file declares one: its columns, its source, its details and its actions ([`declaration`]).
//!
//! Cursor, filter, sort, marks, pages, refresh, copy, mouse, help and permissions are the same for all of them, and are in the layers
//! above. A new list is a file, its `mod` line, and its place in [`ALL`].

pub(crate) mod declaration;
pub(crate) mod row;
pub(crate) mod source;

pub(crate) mod audit;
pub(crate) mod backups;
pub(crate) mod certificates;
pub(crate) mod commands;
pub(crate) mod entries;
pub(crate) mod errors;
pub(crate) mod faults;
pub(crate) mod groups;
pub(crate) mod incidents;
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod limits;
pub(crate) mod locks;
pub(crate) mod nodes;
pub(crate) mod problems;
pub(crate) mod queues;
pub(crate) mod schedules;
pub(crate) mod throttled;
pub(crate) mod tokens;
pub(crate) mod users;
pub(crate) mod watches;
pub(crate) mod workers;

use self::declaration::List;

/// The lists of one view are in its order.
pub(crate) static ALL: &[&List] = &[
    &jobs::LIST,
    &queues::LIST,
    &faults::LIST,
    &incidents::LIST,
    &schedules::LIST,
    &limits::LIST,
    &throttled::LIST,
    &workers::LIST,
    &locks::LIST,
    &keys::LIST,
    &watches::LIST,
    &leases::LIST,
    &nodes::LIST,
    &groups::LIST,
    &entries::LIST,
    &users::LIST,
    &tokens::LIST,
    &certificates::LIST,
    &audit::LIST,
    &backups::LIST,
    &commands::LIST,
    &problems::LIST,
    &errors::LIST,
];

pub(crate) fn named(name: &str) -> Option<&'static List> {
    ALL.iter().copied().find(|list| list.name == name)
}
