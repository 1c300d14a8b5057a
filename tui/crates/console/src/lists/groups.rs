//! The Raft groups, least healthy first.

use raftdeck_admin::groups;
use raftdeck_cluster::{
    health::groups::Group,
    world::{World, groups::ONE_GROUP},
};

use super::{
    declaration::{FieldKind, FormSpec, List, ListAction, bind, column},
    row::Row,
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "groups",
    about: "Raft groups with their leaders and replicas",
    columns: &[
        column("group", 0),
        column("state", 0),
        column("leader", 0),
        column("term", 3),
        column("commit", 4),
        column("behind", 5),
        column("waiting", 1),
        column("jobs", 2),
        column("replicas", 0),
        column("missing", 1),
        column("moving", 1),
    ],
    local_rows: Some(|LocalData { world, .. }| {
        world.worst_groups_first().iter().map(|group| row(world, group)).collect()
    }),
    empty: ONE_GROUP,
    actions: &[
        bind(
            &["T"],
            "transfer",
            "give the group another leader",
            ListAction::Form(&FormSpec { edits: true, ..TRANSFER }),
        ),
        bind(&["m"], "move", "move a replica of the group", ListAction::Form(&FormSpec { edits: true, ..MOVE })),
    ],
    ..List::DEFAULT
};

const TRANSFER: FormSpec = FormSpec::new("Another leader", "transfer _", &[("node", FieldKind::Name)]);
/// The index `usize::MAX` matches no marked node, so the two node fields start empty.
const MOVE: FormSpec = FormSpec::new(
    "Move a replica",
    "move _ _ _",
    &[("group", FieldKind::Text("")), ("from", FieldKind::Node(usize::MAX)), ("to", FieldKind::Node(usize::MAX))],
);

fn row(world: &World, group: &Group) -> Row {
    groups::list::row(&|id| world.name(id), group).field("waiting", world.jobs_of(group.id).map(|jobs| jobs.waiting()))
}
