//! The Raft groups.

use raftdeck_cluster::health::{
    groups::{Group, State},
    quorum::Nodes,
};
use raftdeck_text::tone::Tone;
use serde_json::{Value, json};

use crate::list::{reader::NameOf, row::Row};

fn names(name: NameOf<'_>, nodes: &Nodes) -> Vec<String> {
    nodes.iter().map(|node| name(*node)).collect()
}

pub fn to_json(name: NameOf<'_>, group: &Group) -> Value {
    json!({
        "id": group.id.0,
        "leader": group.leader.map(name),
        "term": group.term,
        "replicas": names(name, &group.replicas),
        "state": group.state.to_string(),
        "missing": names(name, &group.missing),
        "moving": group.moving.map(|(from, to)| json!({ "from": name(from), "to": name(to) })),
        "commit": group.commit,
        "live_jobs": group.live_jobs,
    })
}

/// The state with its reasons: `degraded, n3 missing, moving from n3 to n5`.
pub fn state(name: NameOf<'_>, group: &Group) -> String {
    let parts = [
        (group.state != State::Moving).then(|| group.state.to_string()),
        (!group.missing.is_empty()).then(|| format!("{} missing", names(name, &group.missing).join(" "))),
        group.moving.map(|(from, to)| format!("moving from {} to {}", name(from), name(to))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// A group that works is not good if it could not spare a vote.
pub fn tone(group: &Group) -> Tone {
    match group.state {
        State::Ok if group.network.has_spare_vote() => Tone::Good,
        State::Moving => Tone::Focus,
        State::Ok | State::Degraded | State::Electing => Tone::Warn,
        State::Stalled | State::NoQuorum | State::Lost => Tone::Bad,
    }
}

pub fn row(name: NameOf<'_>, group: &Group) -> Row {
    let names = |nodes| names(name, nodes).join(" ");
    Row::new(&group.id)
        .toned("group", group.id.to_string(), Tone::Title)
        .toned("state", group.state.to_string(), tone(group))
        .field("leader", group.leader.map(name))
        .field("term", group.term)
        .field("commit", group.commit)
        .field("behind", group.behind)
        .field("jobs", group.live_jobs)
        .field("replicas", names(&group.replicas))
        .toned("missing", names(&group.missing), Tone::Bad)
        .field("moving", group.moving.map(|(from, to)| format!("{} -> {}", name(from), name(to))))
        .argument("group", Some(group.id.0))
}
