//! The console's lists. Each file declares one list: its columns, data source, details and actions (see
//! [`declaration`]).
//!
//! The layers above implement everything that lists share: cursor, filtering, sorting, marks, paging, refresh, copying,
//! mouse, help and permissions. To add a list, create a file, declare its `mod` here, and add it to [`ALL`].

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
pub(crate) mod jobs;
pub(crate) mod keys;
pub(crate) mod leases;
pub(crate) mod limits;
pub(crate) mod locks;
pub(crate) mod nodes;
pub(crate) mod problems;
pub(crate) mod queues;
pub(crate) mod schedules;
pub(crate) mod tasks;
pub(crate) mod throttled;
pub(crate) mod tokens;
pub(crate) mod users;
pub(crate) mod watches;
pub(crate) mod workers;

use self::declaration::List;

/// All lists. A view shows its lists in this order.
pub(crate) static ALL: &[&List] = &[
    &jobs::LIST,
    &queues::LIST,
    &faults::LIST,
    &schedules::LIST,
    &limits::LIST,
    &throttled::LIST,
    &workers::LIST,
    &tasks::LIST,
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
