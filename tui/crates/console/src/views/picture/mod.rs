//! Draws the picture of the cluster: a box (*card*) for each node, the messages between them, and a sentence below (the
//! *caption*) that says what just happened. During a partition, a zigzag *tear* separates the sides.
//!
//! The picture depends only on the cluster state being shown and its time, so the same code draws the present, the
//! past, recordings and lessons. Every message in it was reported by its sender.

mod card;
mod geometry;
mod links;
pub(super) mod message;
mod routes;
mod tear;
mod wires;

use raftdeck_cluster::world::{World, fact::Slot, node::Node, overview::Overview, partition_layout::Sides};
use raftdeck_shared::ids::NodeId;
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::layout::{Margin, Rect};

use self::{card::Card, geometry::Geometry};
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
    geometry: Geometry,
    caption: Rect,
}

impl<'a> Picture<'a> {
    /// Lays out the picture. Returns `None` if the nodes do not fit in the pane.
    pub(super) fn new(model: &'a Model, overview: &'a Overview, pane: Rect) -> Option<Picture<'a>> {
        let nodes = nodes(model.shown());
        let inside = pane.inner(Margin::new(1, 1));
        let caption_rows = if inside.width >= CAPTION_CELLS { 1 } else { 2 };
        let bounds = Rect { height: inside.height.checked_sub(caption_rows)?, ..inside };
        let caption = Rect { y: bounds.bottom(), height: caption_rows, ..inside };
        let (sides, geometry) = lay_out(&nodes, &model.shown().partition_layout.sides, bounds)?;
        Some(Picture { model, overview, nodes, sides, bounds, geometry, caption })
    }

    /// Draws the picture, with `state` as the note to the right of the title.
    pub(super) fn draw(&self, (tone, state): (Tone, String), mut canvas: Canvas<'_>) {
        let Picture { model, overview, .. } = *self;
        let mut canvas = canvas.frame(&in_group(model, "Cluster"), tone, &state);
        let partition_layout = &model.shown().partition_layout;
        let progress = partition_layout.changed_run_ms.map_or(1.0, |at_ms| model.animation_progress(at_ms, SLIDE_MS));
        // When a partition starts or ends, the cards slide to their new places. `before` is the layout that they left.
        let before = if progress < 1.0 { lay_out(&self.nodes, &partition_layout.before, self.bounds) } else { None };
        let before = before.map(|(_, geometry)| geometry).filter(|before| *before != self.geometry);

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
            links::draw(self, &mut canvas);
        }
        for (index, &(slot, node)) in self.nodes.iter().enumerate() {
            let target = self.geometry.cards[index];
            let area = before.as_ref().map_or(target, |before| interpolate(before.cards[index], target, progress));
            Card { model, overview, slot, node }.draw(canvas.region(area));
        }
        self.draw_caption(canvas.region(self.caption));
    }

    fn draw_caption(&self, mut canvas: Canvas<'_>) {
        let (tone, text) = self.model.caption(self.overview);
        let tone = if tone == Tone::Bad { tone } else { Tone::Plain };
        let mut lines = wrap(&text, canvas.width());
        // If the caption needs more lines than we have, join the rest into the last line and truncate that.
        let rest = lines.split_off(lines.len().min(canvas.height()) - 1).join(" ");
        lines.push(fit(&rest, width(&rest).min(canvas.width()), false));
        let top = canvas.height() - lines.len();
        for (index, line) in lines.iter().enumerate() {
            canvas.overlay_centred(top + index, sentence(&self.model.skin, tone, line));
        }
    }

    /// Returns where to draw the cursor, which is to the left of the selected card.
    fn cursor(&self) -> Option<Rect> {
        let card = self.geometry.cards[self.nodes.iter().position(|(slot, _)| slot.0 == self.model.cursor)?];
        Some(Rect::new(card.x.saturating_sub(2).max(self.bounds.x), card.y, 1, 1))
    }

    fn card_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|(_, node)| node.id == Some(id))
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
    // Card sizes assume a two-letter name, so this is the extra width that the longest name needs.
    let name_cells = (nodes.iter().map(|(_, node)| width(&node.name)).max()?.clamp(2, NAME_CELLS_MAX) - 2) as u16;
    let ring = Geometry::ring(bounds, nodes.len(), name_cells)?;
    let card_of = |id: &NodeId| nodes.iter().position(|(_, node)| node.id == Some(*id));
    let mut sides = Vec::from_iter(partition_layout.iter().map(|side| Vec::from_iter(side.iter().filter_map(card_of))));
    sides.retain(|side| !side.is_empty());
    let is_partition = sides.len() > 1 && sides.iter().map(Vec::len).sum::<usize>() == nodes.len();
    let split = if is_partition { Geometry::split(bounds, &sides, name_cells) } else { None };
    Some(split.map_or((Vec::new(), ring), |geometry| (sides, geometry)))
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
