//! The Raft groups, the worst first.

use raftdeck_admin::groups;
use raftdeck_cluster::{
    health::groups::Group,
    world::{World, groups::ONE_GROUP},
};
use raftdeck_types::JobState;

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::Row,
    source::Known,
};

pub(crate) const LIST: List = List {
    name: "groups",
    about: "Raft groups with their leaders and replicas",
    columns: &[
        ("group", 0),
        ("state", 0),
        ("leader", 0),
        ("term", 3),
        ("commit", 4),
        ("behind", 5),
        ("waiting", 1),
        ("jobs", 2),
        ("replicas", 0),
        ("missing", 1),
        ("moving", 1),
    ],
    known: Some(|Known { world, .. }| world.worst_groups_first().iter().map(|group| row(world, group)).collect()),
    empty: ONE_GROUP,
    actions: &[
        on(&["T"], "transfer", "give the group another leader", Does::Form(&FormSpec { edits: true, ..TRANSFER })),
        on(&["m"], "move", "move a replica of the group", Does::Form(&FormSpec { edits: true, ..MOVE })),
    ],
    ..List::PLAIN
};

const TRANSFER: FormSpec = FormSpec::new("Another leader", "transfer _", &[("node", Word::Name)]);
const MOVE: FormSpec = FormSpec::new(
    "Move a replica",
    "move _ _ _",
    &[("group", Word::Text("")), ("from", Word::Node(usize::MAX)), ("to", Word::Node(usize::MAX))],
);

fn row(world: &World, group: &Group) -> Row {
    groups::rows::row(&|id| world.name(id), group)
        .field("waiting", world.jobs_of(group.id).map(|jobs| jobs.count(JobState::Available)))
}
