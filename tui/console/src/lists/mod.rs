//! The lists of the console. Each file declares one: its columns, its source, its details and its actions ([`declaration`]).
//!
//! Cursor, filter, sort, marks, pages, refresh, copy, mouse, help and permissions are the same for all of them, and are in the layers
//! above. A new list is a file, and a line below.

pub(crate) mod declaration;
pub(crate) mod row;
pub(crate) mod source;

use self::declaration::List;

macro_rules! lists {
    ($($name:ident,)*) => {
        $(pub(crate) mod $name;)*

        /// The lists of one view are in its order.
        pub(crate) const ALL: &[&List] = &[$(&$name::LIST),*];
    };
}

lists! {
    jobs,
    queues,
    faults,
    incidents,
    schedules,
    limits,
    waits,
    workers,
    locks,
    keys,
    watches,
    leases,
    nodes,
    groups,
    entries,
    users,
    tokens,
    certificates,
    audit,
    backups,
    commands,
}

pub(crate) fn named(name: &str) -> Option<&'static List> {
    ALL.iter().copied().find(|list| list.name == name)
}
