//! The Raft groups, the worst first.

use raftdeck_control::cluster::{
    groups::{Group, State},
    quorum::Nodes,
};
use raftdeck_types::JobState;

use super::{
    declaration::{Does, FormSpec, List, Word, on},
    row::Row,
    source::Known,
};
use crate::{
    style::theme::Tone,
    world::{World, groups::ONE_GROUP},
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

/// A group that works is not good if it could not spare a vote.
pub(crate) fn tone(group: &Group) -> Tone {
    match group.state {
        State::Ok if group.network.has_spare_vote() => Tone::Good,
        State::Moving => Tone::Focus,
        State::Ok | State::Degraded | State::Electing => Tone::Warn,
        State::NoQuorum | State::Lost => Tone::Bad,
    }
}

fn row(world: &World, group: &Group) -> Row {
    let names = |nodes: &Nodes| Vec::from_iter(nodes.iter().map(|node| world.name(*node))).join(" ");
    Row::new(&group.id)
        .toned("group", group.id.to_string(), Tone::Title)
        .toned("state", group.state.to_string(), tone(group))
        .field("leader", group.leader.map(|node| world.name(node)))
        .field("term", group.term)
        .field("commit", group.commit)
        .field("behind", group.behind)
        .field("waiting", world.jobs_of(group.id).map(|jobs| jobs.count(JobState::Available)))
        .field("jobs", group.live_jobs)
        .field("replicas", names(&group.replicas))
        .toned("missing", names(&group.missing), Tone::Bad)
        .field("moving", group.moving.map(|(from, to)| format!("{} -> {}", world.name(from), world.name(to))))
        .argument("group", Some(group.id.0))
}
