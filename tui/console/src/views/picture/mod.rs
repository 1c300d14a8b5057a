//! The picture of the cluster: nodes in fixed places, the messages between them, and one sentence about what has just happened.
//!
//! It is a function of the world and its time, so the present, the past, recordings and lessons share it. Every message on it
//! was reported by its sender.

mod card;
mod geometry;
pub(super) mod message;
mod wires;

use std::collections::BTreeSet;

use raftdeck_shared::{
    ids::NodeId,
    wire::{MessageKind, Role},
};
use raftdeck_types::ordered::Order as _;
use ratatui::layout::{Margin, Rect};

use self::{
    card::Card,
    geometry::{Geometry, Point},
    wires::Wires,
};
use super::{canvas::Canvas, in_group};
use crate::{
    model::{Hit, Model},
    style::{
        text::{fit, width, wrap},
        theme::Tone,
    },
    world::{
        World,
        fact::Slot,
        fault,
        node::Node,
        overview::Overview,
        traffic::{CUT_AT, Flight, is_heartbeat},
    },
};

/// A narrower pane gives the sentence a second line.
const CAPTION_CELLS: u16 = 76;

const NAME_CELLS_MAX: usize = 14;

/// With more nodes, the picture leaves out former members, and the messages that a partition drops.
const ROOMY_NODES_MAX: usize = 5;

/// A link on which nothing travels has one dot in so many.
const IDLE_DOT_EVERY: usize = 3;

pub(super) struct Picture<'a> {
    model: &'a Model,
    overview: &'a Overview,
    nodes: Vec<(Slot, &'a Node)>,
    geometry: Geometry,
    caption: Rect,
}

impl<'a> Picture<'a> {
    /// Returns `None` if the nodes are too many for a pane of this size.
    pub(super) fn new(model: &'a Model, overview: &'a Overview, pane: Rect) -> Option<Picture<'a>> {
        let nodes = nodes(model.shown());
        let inside = pane.inner(Margin::new(2, 1));
        let caption_rows = if inside.width >= CAPTION_CELLS { 1 } else { 2 };
        let stage = Rect { height: inside.height.checked_sub(caption_rows)?, ..inside };
        let name_cells = nodes.iter().map(|(_, node)| width(&node.name)).max()?.clamp(2, NAME_CELLS_MAX) - 2;
        let geometry = Geometry::new(stage, nodes.len(), name_cells as u16)?;
        Some(Picture {
            model,
            overview,
            nodes,
            geometry,
            caption: Rect { y: stage.bottom(), height: caption_rows, ..inside },
        })
    }

    /// `state` stands at the right of the title.
    pub(super) fn draw(&self, (tone, state): (Tone, String), mut canvas: Canvas<'_>) {
        let Picture { model, overview, .. } = *self;
        let mut canvas = canvas.frame(&in_group(model, "Cluster"), tone, &state);
        let mut wires = Wires::new(&self.geometry, &model.skin.glyphs);
        self.add_links(&mut wires);
        self.add_flights(&mut wires, &mut canvas);
        wires.draw(&mut canvas);
        for (&(slot, node), area) in self.nodes.iter().zip(&self.geometry.cards) {
            Card { model, overview, slot, node }.draw(canvas.part(*area));
        }
        // The overview has its events, and needs no explanation of Raft.
        if !model.is_stage() {
            return;
        }
        let (tone, sentence) = model.caption(overview);
        let mut below = canvas.part(self.caption);
        let lines = if below.height() > 1 {
            wrap(&sentence, below.width())
        } else {
            vec![fit(&sentence, below.width(), false)]
        };
        below.lines(lines.into_iter().map(|line| model.skin.span(tone, line).into()));
    }

    fn path(&self, from: NodeId, to: NodeId) -> Option<Vec<Point>> {
        let place = |id| self.nodes.iter().position(|(_, node)| node.id == Some(id));
        Some(self.geometry.path(place(from)?, place(to)?)).filter(|path| !path.is_empty())
    }

    /// Whether two nodes are on different sides, and nothing passes either way. No link is drawn between them.
    fn are_partitioned(&self, a: NodeId, b: NodeId) -> bool {
        let world = self.model.shown();
        let are_apart = self.overview.sides.iter().any(|side| side.contains(&a) != side.contains(&b));
        are_apart && world.is_cut(a, b) && world.is_cut(b, a)
    }

    /// Adds the links between leaders and their followers, and those that have a fault.
    fn add_links(&self, wires: &mut Wires<'_>) {
        let world = self.model.shown();
        let glyphs = &self.model.skin.glyphs;
        let live = Vec::from_iter(self.nodes.iter().filter_map(|(_, node)| node.live_status()));
        let pairs = || live.iter().enumerate().flat_map(|(at, a)| live[at + 1..].iter().map(move |b| (*a, *b)));
        for (a, b) in pairs() {
            // If the link is cut one way, that is from `a` to `b`.
            let (a, b) = if world.is_cut(b.id(), a.id()) { (b, a) } else { (a, b) };
            let ends = [(a, b), (b, a)];
            let is_cut = world.is_cut(a.id(), b.id());
            let has_fault = ends.iter().any(|(at, to)| at.faults.iter().any(|own| fault::peer(own) == Some(to.id())));
            let is_used = ends.iter().any(|(at, to)| at.role() == Role::Leader && (is_cut || to.leader == at.node));
            if !(is_used || has_fault) || self.are_partitioned(a.id(), b.id()) {
                continue;
            }
            let Some(path) = self.path(a.id(), b.id()) else { continue };
            wires.line(path.iter().copied().step_by(IDLE_DOT_EVERY), Tone::Dim);
            let (before, middle) = until_cut(&path, a.id() < b.id());
            if is_cut {
                wires.mark(middle.cell(), Tone::Bad, glyphs.cut);
                if let Some(last) = before.last().filter(|_| !world.is_cut(b.id(), a.id())) {
                    wires.mark(last.cell(), Tone::Bad, wires.arrow(&path));
                }
            } else if has_fault {
                wires.mark(middle.cell(), Tone::Warn, "~");
            }
        }
    }

    fn add_flights(&self, wires: &mut Wires<'_>, canvas: &mut Canvas<'_>) {
        let model = self.model;
        let opened = model.opened_flight().map(|flight| flight.message);
        let mut labels = Vec::new();
        let mut senders_of_lost = BTreeSet::new();
        for flight in model.flights() {
            let Flight { message, progress, is_lost } = flight;
            let (from, to) = (NodeId(message.from), NodeId(message.to));
            if self.nodes.len() > ROOMY_NODES_MAX && self.are_partitioned(from, to) {
                continue;
            }
            let is_for_nobody = model.shown().by_id(to).is_some_and(|node| model.shown().is_down(self.overview, node));
            let Some(path) = self.path(from, to).filter(|_| !is_for_nobody) else { continue };
            let mut travelled = &path[..=((path.len() - 1) as f32 * progress) as usize];
            if is_lost {
                let (before, middle) = until_cut(&path, from < to);
                travelled = &travelled[..travelled.len().min(before.len())];
                wires.mark(middle.cell(), Tone::Bad, model.skin.glyphs.cut);
            }
            let Some(head) = travelled.last().map(|point| point.cell()) else { continue };
            let (tone, label) = message::label(model, &message);
            let text_tone = if opened == Some(message) { Tone::Cursor } else { tone };
            // What is lost has a thin trail and one label for each sender, so that it does not hide what arrives.
            if !is_heartbeat(&message) {
                wires.line(travelled.iter().copied().step_by(if is_lost { IDLE_DOT_EVERY } else { 1 }), tone);
            }
            wires.mark(head, text_tone, wires.arrow(&path));
            canvas.drawn.hits.push((Rect::new(head.x, head.y, 1, 1), Hit::Message(message)));
            canvas.drawn.flights.push(flight);
            if !is_lost || senders_of_lost.insert(from) {
                labels.push((message, travelled.to_vec(), text_tone, label));
            }
        }
        // All heads have their places by now. Votes are labelled first, and heartbeats get the room that is left.
        labels.order_by_key(|(message, ..)| (message.kind() != MessageKind::Vote, is_heartbeat(message)));
        for (message, travelled, tone, label) in labels.into_iter().filter(|(.., label)| !label.is_empty()) {
            canvas.drawn.hits.extend(wires.label(&travelled, tone, &label).map(|place| (place, Hit::Message(message))));
        }
    }
}

/// The part of a path before the cell of a cut, and the point of the cut. That is the same in both directions.
fn until_cut(path: &[Point], is_forward: bool) -> (&[Point], Point) {
    let from_start = ((path.len() - 1) as f32 * CUT_AT) as usize;
    let middle = path[if is_forward { from_start } else { path.len() - 1 - from_start }];
    (&path[..path.iter().take_while(|point| point.cell() != middle.cell()).count()], middle)
}

/// The nodes with a replica. One that has left keeps its place for as long as there is room.
fn nodes(world: &World) -> Vec<(Slot, &Node)> {
    let mut nodes = Vec::from_iter(world.slots().filter(|(_, node)| world.has_replica(node)));
    if nodes.len() > ROOMY_NODES_MAX {
        nodes.retain(|(_, node)| !world.gone(node));
    }
    nodes
}
