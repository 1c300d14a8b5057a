//! Draws the picture of the cluster: a box (*card*) for each node, the messages between them, and a sentence below (the
//! *caption*) that says what is happening. During a partition, a zigzag *tear* separates the sides. During the repair of
//! a log, the leader faces the follower across two *lanes*. While the membership is joint, the old and the new
//! voters flank the leader. Above the cluster is the client with its calls, or the job that the picture follows.
//!
//! The picture depends only on the cluster state being shown and its time, so the same code draws the present, the
//! past, recordings and lessons. Every message in it was reported by its sender.

mod card;
mod card_notes;
mod client;
mod geometry;
mod job;
mod job_timeline;
mod lanes;
mod links;
mod majorities;
pub(super) mod message;
mod routes;
mod tear;
mod wires;

use raftdeck_cluster::world::{
    World, events::caption::Caption, fact::Slot, joint::Joint, log::repair::Repair, node::Node, overview::Overview,
    partition_layout::Sides, work::story::Story,
};
use raftdeck_shared::ids::NodeId;
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::{Margin, Rect};

use self::{card::Card, client::Client, geometry::Geometry};
pub(super) use self::{
    client::{CLIENT_ROWS, CLIENT_ROWS_TALL},
    job::{JOB_ROWS, JOB_ROWS_TALL},
};
use super::{
    in_group,
    widgets::{canvas::Canvas, phrase::sentence},
};
use crate::{
    model::{Model, picture::SLIDE_MS},
    style::text::{fit, wrap},
};

/// Below this width, the caption gets a second line.
const CAPTION_CELLS: u16 = 76;

/// From this height on, there is an empty row below the caption.
const MARGIN_FROM_ROWS: u16 = 21;

const NAME_CELLS_MAX: usize = 14;

/// If there are more nodes than this, the picture leaves out former members.
const NODES_WITH_FORMER_MEMBERS_MAX: usize = 5;

pub(super) struct Picture<'a> {
    model: &'a Model,
    overview: &'a Overview,
    /// A node's index in this list is also the index of its card.
    nodes: Vec<(Slot, &'a Node)>,
    /// The cards on each side of a partition. Empty while the nodes form a ring.
    sides: Vec<Vec<usize>>,
    bounds: Rect,
    /// If there is a client, its card follows those of the nodes.
    geometry: Geometry,
    /// The repair that has lanes, with the cards of its leader and its follower.
    repair: Option<(&'a Repair, [usize; 2])>,
    /// The joint membership whose two groups are in the areas that the geometry reserves.
    joint: Option<Joint>,
    client: Option<Client>,
    story: Option<Story<'a>>,
    /// The pane of the cluster, with its borders. A client or a job has the rows above it.
    pane: Rect,
    caption_area: Rect,
}

impl<'a> Picture<'a> {
    /// Lays out the picture. Returns `None` if the nodes do not fit in the pane.
    pub(super) fn new(model: &'a Model, overview: &'a Overview, pane: Rect) -> Option<Picture<'a>> {
        let with_job =
            model.followed_job().and_then(|_| Picture::below(None, model, overview, job::cluster_pane(pane)));
        if with_job.is_some() {
            return with_job;
        }
        let client = model.has_client().then(|| Client::new(pane));
        let with_client = client.and_then(|client| Picture::below(Some(client), model, overview, client.cluster));
        with_client.or_else(|| Picture::below(None, model, overview, pane))
    }

    fn below(client: Option<Client>, model: &'a Model, overview: &'a Overview, pane: Rect) -> Option<Picture<'a>> {
        let world = model.shown();
        let nodes = nodes(world);
        let inside = pane.inner(Margin::new(1, 1));
        let caption_rows = if inside.width >= CAPTION_CELLS { 1 } else { 2 };
        let margin = u16::from(inside.height >= MARGIN_FROM_ROWS);
        let bounds = Rect { height: inside.height.checked_sub(caption_rows + margin)?, ..inside };
        let caption_area = Rect { y: bounds.bottom(), height: caption_rows, ..inside };
        let (sides, geometry) = lay_out(&nodes, &world.partition_layout.sides, bounds)?;
        let story = model.story();
        let mut picture = Picture {
            model,
            overview,
            nodes,
            sides,
            bounds,
            geometry,
            repair: None,
            joint: None,
            client,
            story,
            pane,
            caption_area,
        };
        if let Some(joint) = world.joint().filter(|_| model.is_picture_layout() && picture.sides.is_empty())
            && let Some(leader) = picture.card_of(joint.leader)
            && let Some(flanked) = Geometry::flanked(bounds, picture.nodes.len(), leader)
        {
            picture.geometry = flanked;
            picture.joint = Some(joint);
        }
        if let Some(repair) = world.repair().filter(|_| model.is_picture_layout() && picture.sides.is_empty())
            && let [Some(leader), Some(follower)] = [repair.leader(), repair.follower()].map(|id| picture.card_of(id))
            && let Some(facing) =
                Geometry::facing(bounds, picture.nodes.len(), [leader, follower], name_cells(&picture.nodes))
        {
            picture.geometry = facing;
            picture.repair = Some((repair, [leader, follower]));
        }
        if let Some(client) = &mut picture.client {
            let called = world.calls.newest().map(|call| call.node);
            let callee = picture.nodes.iter().position(|(slot, _)| Some(*slot) == called);
            let callee = callee.map(|card| picture.geometry.cards[card]);
            client.add_to(&mut picture.geometry, callee);
        }
        Some(picture)
    }

    /// Draws the picture, with `state` as the note to the right of the title.
    pub(super) fn draw(&self, (tone, state): (Tone, String), mut canvas: Canvas<'_>) {
        let Picture { model, overview, .. } = *self;
        let title = in_group(model, "Cluster");
        let has_pane_above = self.pane.y > canvas.area.y;
        if let Some(client) = &self.client {
            client.draw(model, canvas.below(0));
        } else if has_pane_above {
            job::draw(model, self.story.as_ref(), canvas.above(usize::from(self.pane.height) - 1));
        }
        canvas.region(self.pane).frame(&title, tone, &state);
        if has_pane_above {
            canvas.region(self.pane).join_to_frame_above();
        }
        let mut canvas = canvas.region(canvas.area.inner(Margin::new(1, 1)));
        let caption = model.caption(overview);
        let partition_layout = &model.shown().partition_layout;
        // When a partition or a repair starts, or a partition ends, the cards slide to their new places. `before` is the
        // layout that they left.
        let (changed_run_ms, sides_before) = match self.repair {
            Some((repair, _)) => (Some(repair.began_run_ms), &partition_layout.sides),
            None => (partition_layout.changed_run_ms, &partition_layout.before),
        };
        let progress = changed_run_ms.map_or(1.0, |at_ms| model.animation_progress(at_ms, SLIDE_MS));
        let before = if progress < 1.0 { lay_out(&self.nodes, sides_before, self.bounds) } else { None };
        let before =
            before.map(|(_, geometry)| geometry).filter(|before| !self.geometry.cards.starts_with(&before.cards));

        // Old tears close during the first half of the animation, and new tears open during the second.
        tear::draw_sides(self, &mut canvas);
        let old_tears = before.as_ref().map_or(&self.geometry.tears, |before| &before.tears);
        let (tears, opened) = if *old_tears == self.geometry.tears {
            (old_tears, 1.0)
        } else if progress < 0.5 {
            (old_tears, 1.0 - 2.0 * progress)
        } else {
            (&self.geometry.tears, 2.0 * progress - 1.0)
        };
        for tear in tears {
            tear::draw_tear(*tear, opened, &mut canvas);
        }
        // Links are routed for the final layout, so hide them while the cards are moving.
        if before.is_none() {
            links::draw(self, caption.subject, &mut canvas);
        }
        for (index, &(slot, node)) in self.nodes.iter().enumerate() {
            let target = self.geometry.cards[index];
            let area = before.as_ref().map_or(target, |before| interpolate(before.cards[index], target, progress));
            let (joint, story) = (self.joint.as_ref(), self.story.as_ref());
            Card { model, overview, slot, node, joint, story }.draw(canvas.region(area));
        }
        if let Some(joint) = &self.joint {
            majorities::draw(model, joint, &self.geometry.reserved, &mut canvas);
        }
        self.draw_caption(&caption, canvas.region(self.caption_area));
    }

    fn draw_caption(&self, caption: &Caption, mut canvas: Canvas<'_>) {
        let tone = if caption.tone == Tone::Bad { Tone::Bad } else { Tone::Plain };
        // Leave out the last sentences if there is no room for them.
        let mut text = &*caption.text;
        while wrap(text, canvas.width() - 2).len() > canvas.height()
            && let Some(end) = text.rfind(". ")
        {
            text = &text[..=end];
        }
        let mut lines = wrap(text, canvas.width());
        // If the caption needs more lines than we have, join the rest into the last line and truncate that.
        let rest = lines.split_off(lines.len().min(canvas.height()) - 1).join(" ");
        lines.push(fit(&rest, width(&rest).min(canvas.width()), false));
        let top = canvas.height() - lines.len();
        for (index, line) in lines.iter().enumerate() {
            canvas.overlay_centred(top + index, sentence(&self.model.skin, tone, line));
        }
    }

    fn card_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|(_, node)| node.id == Some(id))
    }

    /// Returns true if the lanes of a repair join these two cards, in place of a link.
    fn has_lanes(&self, one: usize, other: usize) -> bool {
        self.repair.is_some_and(|(_, cards)| cards.contains(&one) && cards.contains(&other))
    }

    /// Returns the first tear on the way from one card to another.
    fn tear_between(&self, from: usize, to: usize) -> Option<usize> {
        let side_of = |card: usize| self.sides.iter().position(|side| side.contains(&card));
        let from = side_of(from)?;
        let to = side_of(to)?;
        // Tear `i` lies between side `i` and side `i + 1`.
        (from != to).then(|| if to > from { from } else { from - 1 })
    }
}

/// Arranges the nodes by their sides of a partition. Falls back to a ring if there is no partition or no room for one.
fn lay_out(nodes: &[(Slot, &Node)], partition_layout: &Sides, bounds: Rect) -> Option<(Vec<Vec<usize>>, Geometry)> {
    let name_cells = name_cells(nodes);
    let ring = Geometry::ring(bounds, nodes.len(), name_cells)?;
    let card_of = |id: &NodeId| nodes.iter().position(|(_, node)| node.id == Some(*id));
    let mut sides = Vec::from_iter(partition_layout.iter().map(|side| Vec::from_iter(side.iter().filter_map(card_of))));
    sides.retain(|side| !side.is_empty());
    let is_partition = sides.len() > 1 && sides.iter().map(Vec::len).sum::<usize>() == nodes.len();
    let split = if is_partition { Geometry::split(bounds, &sides, name_cells) } else { None };
    Some(split.map_or((Vec::new(), ring), |geometry| (sides, geometry)))
}

/// Card sizes assume a two-letter name. Returns the extra width that the longest name needs.
fn name_cells(nodes: &[(Slot, &Node)]) -> u16 {
    let longest = nodes.iter().map(|(_, node)| width(&node.name)).max().unwrap_or_default();
    (longest.clamp(2, NAME_CELLS_MAX) - 2) as u16
}

/// Returns the position of a card that is sliding from `from` to `to`, easing in and out.
fn interpolate(from: Rect, to: Rect, progress: f32) -> Rect {
    let eased = progress * progress * (3.0 - 2.0 * progress);
    let between = |from: u16, to: u16| (f32::from(from) + (f32::from(to) - f32::from(from)) * eased).round() as u16;
    Rect { x: between(from.x, to.x), y: between(from.y, to.y), ..to }
}

/// Returns the nodes that have a replica. Former members keep their cards as long as there is room.
fn nodes(world: &World) -> Vec<(Slot, &Node)> {
    let mut nodes = Vec::from_iter(world.slots().filter(|(_, node)| world.has_replica(node)));
    if nodes.len() > NODES_WITH_FORMER_MEMBERS_MAX {
        nodes.retain(|(_, node)| !world.has_left(node));
    }
    nodes
}
