//! Describes a node's role, its side of a partition and its election timer. The nodes table, the logs pane and the
//! picture all use these descriptions.

use raftdeck_cluster::{
    health::quorum::is_frozen,
    snapshot::status::Status,
    world::{
        fact::Slot,
        node::{Conn, Disconnect, Node},
        overview::Overview,
    },
};
use raftdeck_shared::wire::Role;
use raftdeck_text::tone::Tone;

use crate::model::Model;

/// Returns the tone of a node's side in a partition: good if that side can elect a leader, otherwise bad.
pub(super) fn side(overview: &Overview, node: &Node) -> Option<Tone> {
    let has_quorum = overview.sides[overview.side(node)?].iter().any(|node| overview.network.can_lead(*node));
    Some(if has_quorum { Tone::Good } else { Tone::Bad })
}

/// Returns the symbol to show beside a node that is the leader, is down, is cut off from the majority or has a fault.
pub(super) fn mark(model: &Model, overview: &Overview, node: &Node) -> Option<(&'static str, Tone)> {
    let world = model.shown();
    let glyphs = &model.skin.glyphs;
    if overview.leader.and_then(|slot| world.node(slot)).is_some_and(|leader| leader.id == node.id) {
        Some((glyphs.leader, Tone::Good))
    } else if node.failed && !world.has_left(node) && !world.snapshot().is_drained(node.id) {
        Some((glyphs.down, Tone::Bad))
    } else if let Some(tone) = side(overview, node) {
        (tone == Tone::Bad).then_some((glyphs.cut, tone))
    } else if node.last_status().is_some_and(|status| !status.faults.is_empty()) {
        Some((glyphs.cut, Tone::Bad))
    } else {
        None
    }
}

/// Returns the word for a node's role. If we have no working connection to the node, describes that problem instead.
pub(super) fn role(model: &Model, overview: &Overview, slot: Slot) -> (String, Tone) {
    let node = &model.shown().nodes[slot.0];
    let glyphs = &model.skin.glyphs;
    let group = model.shown().snapshot().selected_group();
    let is_connected_to_others = node.id.is_some_and(|id| overview.up(id));
    let (text, tone) = match (&node.conn, node.last_status()) {
        _ if model.shown().has_left(node) => ("gone", Tone::Dim),
        (Conn::Live, Some(_)) if model.shown().removed(node) => ("removed", Tone::Dim),
        (Conn::Live, Some(status)) if is_frozen(status) => ("FROZEN", Tone::Bad),
        (Conn::Live, Some(_)) if !model.shown().has_replica(node) => ("no replica", Tone::Dim),
        // An audience knows a new member as a learner, also while its log is still empty.
        (Conn::Live, Some(status)) if model.is_picture_layout() && is_learner(model, overview, status) => {
            ("learner", Tone::Warn)
        }
        (Conn::Live, Some(status)) if group.lacking_standing(status.id()).is_some() => {
            (group.role_of(status), Tone::Warn)
        }
        (Conn::Live, Some(status)) => match status.role() {
            Role::Leader if overview.stale.contains(&slot) => ("stale leader", Tone::Warn),
            Role::Leader => return (format!("LEADER {}", glyphs.leader), Tone::Good),
            Role::Candidate => ("CANDIDATE", Tone::Warn),
            Role::PreCandidate => ("pre-candidate", Tone::Warn),
            Role::Follower | Role::Unspecified => (group.role_of(status), Tone::Plain),
        },
        (Conn::Foreign(_) | Conn::Retrying { cause: Some(Disconnect::OtherCluster), .. }, _) => ("foreign", Tone::Bad),
        (Conn::Retrying { cause: Some(Disconnect::AccessRefused | Disconnect::CertificateExpired), .. }, _) => {
            ("unknown", Tone::Warn)
        }
        _ if model.shown().snapshot().is_drained(node.id) => ("drained", Tone::Dim),
        (Conn::Silent { .. }, _) => ("no answer", Tone::Warn),
        (Conn::Connecting | Conn::Live, None) if !node.failed => ("waiting", Tone::Warn),
        (Conn::Connecting | Conn::Live | Conn::Retrying { .. }, _) if is_connected_to_others => {
            ("unreachable", Tone::Warn)
        }
        (Conn::Connecting | Conn::Live | Conn::Retrying { .. }, _) => {
            return (format!("DOWN {}", glyphs.down), Tone::Bad);
        }
    };
    (text.to_owned(), tone)
}

/// Returns true until the node has the entry that gives it a vote.
fn is_learner(model: &Model, overview: &Overview, status: &Status) -> bool {
    let is_learner_for = |log: &Status| {
        log.membership
            .as_ref()
            .is_some_and(|members| members.learners.iter().any(|learner| learner.node == status.node))
    };
    let leader = overview.leader.and_then(|slot| model.shown().node(slot)?.last_status());
    let is_new =
        !overview.network.voters.outgoing.is_empty() && !overview.network.voters.outgoing.contains(&status.id());
    if overview.network.voters.contains(status.id()) {
        is_new && is_learner_for(status)
    } else {
        leader.is_some_and(is_learner_for)
    }
}

/// Returns the time left on a node's election timer, and the full timeout. Returns `None` if no timer is running.
pub(super) fn until_election(status: &Status) -> Option<(u64, u64)> {
    let timeout = status.election_timeout_ms;
    (timeout > 0 && status.role() != Role::Leader).then(|| (status.election_left_ms.min(timeout), timeout))
}

/// Returns how many of `cells` cells to fill in the bar that shows a node's election timer, and the bar's tone.
pub(super) fn election_bar(model: &Model, status: &Status, cells: usize) -> Option<(usize, Tone)> {
    let (left, timeout) = until_election(status)?;
    // In the picture layout all bars share one scale, so the shortest bar is the one that expires first.
    let timeouts = model.shown().nodes.iter().filter_map(Node::last_status).map(|status| status.election_timeout_ms);
    let scale = if model.is_picture_layout() { timeouts.fold(timeout, u64::max) } else { timeout };
    let filled = (left.saturating_mul(cells as u64).div_ceil(scale) as usize).min(cells);
    // Warn when less than a quarter of the timeout is left.
    Some((filled, if left < timeout / 4 { Tone::Warn } else { Tone::Plain }))
}
