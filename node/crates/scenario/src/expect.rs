//! Checks a scenario's expectations against what the nodes report about themselves, so that they mean the same on a
//! simulated and a real cluster.

use std::collections::BTreeSet;

use raftdeck_shared::{describe, wire};
use raftdeck_types::NodeId;

use crate::{
    group_rows,
    programs::Programs,
    statement::{Expect, RequestState},
    world::{Nodes, World},
};

/// Returns the leader with the highest term among the nodes that are up.
pub(crate) fn leader(nodes: &Nodes) -> Option<NodeId> {
    running_nodes(nodes).filter(|(_, status)| is_leader(status)).max_by_key(|(_, status)| status.term).map(|(id, _)| id)
}

fn running_nodes(nodes: &Nodes) -> impl Iterator<Item = (NodeId, &wire::NodeStatus)> {
    nodes.iter().filter_map(|(id, status)| Some((*id, status.as_ref()?)))
}

fn is_leader(status: &wire::NodeStatus) -> bool {
    status.role() == wire::Role::Leader
}

/// Checks a condition. The error describes what was found instead.
pub(crate) fn check(world: &mut impl World, programs: &Programs, expect: &Expect) -> Result<(), String> {
    // First handle the conditions that do not need the nodes' statuses.
    match expect {
        Expect::Client(client, state) => {
            let found = world.answer(*client).map_or(RequestState::Waiting, |answer| answer.state);
            return ensure(found == *state, || {
                format!("the request's outcome is {}", format!("{found:?}").to_lowercase())
            });
        }
        Expect::SameAnswer(client, other) => {
            let [one, two] = [client, other].map(|client| world.answer(*client));
            return ensure(one.is_some() && one == two, || "they have different answers".into());
        }
        Expect::Holders(recipe, names) => {
            let found = programs.holders(*recipe);
            return ensure(found == *names, || match found.is_empty() {
                true => "there is no holder".into(),
                false => format!("it is held by {}", found.join(" and ")),
            });
        }
        Expect::Metric(figure, name, count) => {
            let found = programs.figure(*figure, name)?;
            return ensure(count.admits(found), || format!("it is {found}"));
        }
        Expect::LeaderOf(group, node) => {
            let found = group_rows::leader(&world.groups(), *group)?;
            return ensure(found == *node, || format!("{found} leads"));
        }
        Expect::Groups(filter, count) => {
            let found = filter.count(&world.groups());
            return ensure(count.admits(found), || format!("there are {found}"));
        }
        _ => {}
    }
    let nodes = &world.nodes();
    let leader = leader(nodes);
    let found_leader = || leader.map_or("there is no leader".to_owned(), |node| format!("{node} leads"));
    match expect {
        Expect::Leader(node) => ensure(leader == Some(*node), found_leader),
        Expect::LeaderOtherThan(node) => ensure(leader.is_some_and(|leader| leader != *node), found_leader),
        Expect::ALeader => ensure(leader.is_some(), found_leader),
        Expect::NoLeader => ensure(leader.is_none(), found_leader),
        Expect::Leaders(count) => {
            let leaders: Vec<String> =
                running_nodes(nodes).filter(|(_, s)| is_leader(s)).map(|(id, _)| id.to_string()).collect();
            ensure(count.admits(leaders.len() as u64), || match leaders.len() {
                0 => "there is no leader".into(),
                _ => format!("those that lead are {}", leaders.join(" ")),
            })
        }
        Expect::Role(node, role) => {
            let found = status(nodes, *node)?.role();
            ensure(found == *role, || format!("it is a {}", describe::role(found)))
        }
        Expect::Up(node, is_up) => {
            let found = status(nodes, *node).is_ok();
            ensure(found == *is_up, || if found { "it is up".into() } else { "it is down".into() })
        }
        Expect::Jobs(_) | Expect::Equal(_) if running_nodes(nodes).next().is_none() => Err("no node is up".into()),
        Expect::Equal(wanted) => check_equal(nodes, wanted),
        Expect::Jobs(count) => match running_nodes(nodes).find(|(_, status)| !count.admits(status.live_jobs)) {
            Some((id, status)) => Err(format!("{id} has {}", status.live_jobs)),
            None => Ok(()),
        },
        Expect::Term(node, count) => {
            let found = status(nodes, *node)?.term;
            ensure(count.admits(found), || format!("it is in term {found}"))
        }
        Expect::Repaired(node, count) => {
            let found = status(nodes, *node)?.repaired_records;
            ensure(count.admits(found), || format!("it has repaired {found}"))
        }
        Expect::LogIndex(log_index, node, count) => {
            let found = log_index.read_from(status(nodes, *node)?);
            ensure(count.admits(found), || format!("it is {found}"))
        }
        Expect::Members(node, voters) => {
            let found = membership(nodes, *node)?;
            ensure(found.outgoing.is_empty() && same_nodes(found.voters.iter().copied(), voters), || {
                describe_membership(&found)
            })
        }
        Expect::Learners(node, learners) => {
            let found = membership(nodes, *node)?;
            ensure(same_nodes(found.learners.iter().map(|learner| learner.node), learners), || {
                describe_membership(&found)
            })
        }
        Expect::Joint(node) => {
            let found = membership(nodes, *node)?;
            ensure(!found.outgoing.is_empty(), || describe_membership(&found))
        }
        Expect::Client(..)
        | Expect::SameAnswer(..)
        | Expect::Holders(..)
        | Expect::Metric(..)
        | Expect::LeaderOf(..)
        | Expect::Groups(..) => Ok(()), // Checked above.
    }
}

fn ensure(condition: bool, found: impl FnOnce() -> String) -> Result<(), String> {
    if condition { Ok(()) } else { Err(found()) }
}

fn status(nodes: &Nodes, node: NodeId) -> Result<&wire::NodeStatus, String> {
    nodes.get(&node).and_then(Option::as_ref).ok_or_else(|| format!("{node} is down"))
}

fn membership(nodes: &Nodes, node: NodeId) -> Result<wire::Membership, String> {
    Ok(status(nodes, node)?.membership.clone().unwrap_or_default())
}

fn describe_membership(membership: &wire::Membership) -> String {
    describe::membership(membership, &|node| node.to_string())
}

fn same_nodes(found: impl Iterator<Item = u64>, wanted: &[NodeId]) -> bool {
    found.collect::<BTreeSet<_>>() == wanted.iter().map(|node| node.0).collect()
}

/// Checks that the nodes have the same log, commit index and state. An empty `wanted` means all nodes that are up.
fn check_equal(nodes: &Nodes, wanted: &[NodeId]) -> Result<(), String> {
    let all = match wanted {
        [] => running_nodes(nodes).collect(),
        wanted => wanted.iter().map(|id| Ok((*id, status(nodes, *id)?))).collect::<Result<Vec<_>, String>>()?,
    };
    for pair in all.windows(2) {
        let [(a, one), (b, other)] = [pair[0], pair[1]];
        // Two logs with the same last entry are equal (paper 5.3). A log that was compacted to its end has no entry.
        let last_term = |status: &wire::NodeStatus| status.log_tail.last().map(|entry| entry.term);
        let terms_differ = last_term(one).zip(last_term(other)).is_some_and(|(one, other)| one != other);
        let what = if one.last != other.last || terms_differ {
            "logs"
        } else if one.commit != other.commit {
            "commit indexes"
        } else if one.state_hash != other.state_hash {
            "states"
        } else {
            continue;
        };
        return Err(format!("the {what} of {a} and {b} differ"));
    }
    Ok(())
}
