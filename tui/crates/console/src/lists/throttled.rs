//! The jobs held back by limits and ordering keys, and the jobs that they wait for.

use raftdeck_admin::queues::throttled::Throttled;

use super::{
    declaration::{List, ListAction},
    source::read_resource,
};

pub(crate) const LIST: List = List {
    name: "throttled",
    about: "jobs that limits and keys hold back",
    view: "flow",
    read: Some(|reader, _| Box::pin(read_resource(Throttled {}, reader))),
    empty: "no limit holds a job back",
    open: Some(ListAction::JobsOfRow),
    ..List::for_resource::<Throttled>()
};
