//! Draws the messages of an election as a sequence chart. Each node has a *lane* (a vertical line), and each event has
//! a row. Rows are ordered by hybrid logical time, so a cause is always above its effect.
//!
//! An arrow runs from sender to receiver, in the row where the message was received. For a vote, we show the voter's
//! reply rather than the request that it received. Acknowledgements share one row, above the commit that they enable.

use std::collections::BTreeSet;

use raftdeck_cluster::{
    health::quorum::Voters,
    world::{
        fact::Slot,
        messages::trace::{TraceStep, acks},
        node::Node,
        overview::Overview,
    },
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{self, Role, VoteRefusal, observation::What},
};
use raftdeck_text::{cells::width, tone::Tone};

use super::{
    node_state::mark,
    widgets::{
        canvas::{Canvas, Line},
        phrase::sentence,
    },
};
use crate::{model::Model, style::text::fit};

const TIMESTAMP_CELLS: usize = 13;

const LANE_MIN: usize = 8;

pub(super) struct Chart<'a> {
    nodes: Vec<&'a Node>,
    lane_width: usize,
    voters: &'a Voters,
}

impl<'a> Chart<'a> {
    /// Gives each node a lane. If not all fit, prefers the leader, then nodes that are down, then nodes that the rows
    /// mention.
    pub(super) fn new(model: &'a Model, overview: &'a Overview, rows: &[TraceStep<'_>], width: usize) -> Self {
        let lanes_width = width.saturating_sub(TIMESTAMP_CELLS + 2);
        let world = model.shown();
        let ends =
            |row: &TraceStep<'_>| [Some(NodeId(row.observation().node)), world.trace().sender(row.observation())];
        let mut nodes: Vec<(usize, &Node)> = world.nodes.iter().enumerate().collect();
        let lanes = (lanes_width / LANE_MIN).max(1);
        if nodes.len() > lanes {
            let mentioned: BTreeSet<NodeId> = rows.iter().flat_map(ends).flatten().collect();
            nodes.sort_by_key(|(index, n)| {
                (
                    overview.leader != Some(Slot(*index)),
                    n.live(),
                    !n.id.is_some_and(|id| mentioned.contains(&id)),
                    *index,
                )
            });
            nodes.truncate(lanes);
            nodes.sort_by_key(|(index, _)| *index);
        }
        let nodes: Vec<&Node> = nodes.into_iter().map(|(_, node)| node).collect();
        Chart { lane_width: lanes_width / nodes.len().max(1), nodes, voters: &overview.network.voters }
    }

    fn lane_column(&self, lane: usize) -> usize {
        TIMESTAMP_CELLS + lane * self.lane_width + self.lane_width / 2
    }

    fn lane_of(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == Some(id))
    }

    /// Returns the header row, with each node's name and term centred above its lane.
    pub(super) fn head(&self, model: &Model, overview: &Overview) -> Line<'static> {
        let skin = &model.skin;
        let centred = |text: &str| {
            let indent = (self.lane_width / 2).saturating_sub(width(text) / 2);
            fit(&(" ".repeat(indent) + text), self.lane_width, false)
        };
        let nodes = self.nodes.iter().map(|node| {
            let (mark, tone) = mark(model, overview, node).unwrap_or(("", Tone::Title));
            let term = node.last_status().map_or(String::new(), |status| format!("term {}", status.term));
            let term = if term.len() + 5 <= self.lane_width { term } else { String::new() };
            skin.span(
                tone,
                centred(&format!(
                    "{}{mark} {term}",
                    model.shown().short_name(&node.name, self.lane_width.saturating_sub(term.len() + 3).max(3))
                )),
            )
        });
        Line::from_iter(std::iter::once(skin.span(Tone::Dim, " ".repeat(TIMESTAMP_CELLS))).chain(nodes))
    }

    /// Returns the lanes where a row's arrow starts and ends. Without an end lane, there is nothing to draw.
    fn arrow(&self, model: &Model, o: &wire::Observation) -> (Option<usize>, Option<usize>) {
        let Some(observer) = self.lane_of(NodeId(o.node)) else { return (None, None) };
        let sender = model.shown().trace().sender(o).and_then(|id| self.lane_of(id));
        match o.what {
            Some(What::VoteCast(_)) => (Some(observer), sender),
            _ => (sender, Some(observer)),
        }
    }

    /// Returns the short text and the tone that describe an observation.
    fn label(&self, o: &wire::Observation) -> (String, Tone) {
        let term = format!("term {}", o.term);
        let Some(what) = &o.what else { return (String::new(), Tone::Plain) };
        match what {
            What::VoteCast(vote) => {
                let kind = if vote.pre { "PreVote" } else { "RequestVote" };
                match vote.refusal() {
                    VoteRefusal::None => (format!("{kind}: yes"), Tone::Good),
                    _ => (format!("{kind}: no"), Tone::Warn),
                }
            }
            What::Appended(new) => {
                let entries = match new.last - new.first {
                    0 => format!("entry {}", new.first),
                    _ => format!("entries {} to {}", new.first, new.last),
                };
                (
                    if o.message_id == 0 { format!("stores {entries}") } else { format!("AppendEntries: {entries}") },
                    Tone::Plain,
                )
            }
            What::Committed(committed) => match acks(o) {
                [] => (format!("commits entry {}", committed.index), Tone::Plain),
                on_disk => {
                    let disks = self.voters.count(|voter| on_disk.contains(&voter.0));
                    (format!("commits entry {}: {} of {}", committed.index, disks.have, disks.of), Tone::Good)
                }
            },
            What::RoleChanged(new) => match (new.role(), new.cause.as_ref().map_or(0, |cause| cause.votes)) {
                (Role::Leader, 0) => (format!("leads {term}"), Tone::Good),
                (Role::Leader, votes) => (format!("leads {term}: {votes} votes"), Tone::Good),
                (Role::Candidate, _) => (format!("candidate in {term}"), Tone::Warn),
                (Role::PreCandidate, _) => ("asks for pre-votes".into(), Tone::Warn),
                (Role::Follower | Role::Unspecified, _) => (format!("follower in {term}"), Tone::Plain),
            },
            // No other observation has a row in an election.
            _ => (String::new(), Tone::Plain),
        }
    }

    /// Draws one event into the first row of the canvas.
    pub(super) fn row(&self, model: &Model, shown: TraceStep<'_>, canvas: &mut Canvas<'_>) {
        let glyphs = &model.skin.glyphs;
        let o = shown.observation();
        canvas.text(0, Tone::Dim, &model.skin.zone.stamp(o.at_ms));
        let (text, tone) = self.label(o);
        let (from, to) = self.arrow(model, o);
        let Some(to) = to.map(|lane| self.lane_column(lane)) else {
            canvas.text_at(TIMESTAMP_CELLS, 0, Tone::Dim, " of a node that has no lane here");
            return;
        };
        for lane in 0..self.nodes.len() {
            canvas.text_at(self.lane_column(lane), 0, Tone::Dim, glyphs.bar);
        }
        if let TraceStep::Acks(_) = shown {
            self.acks(model, acks(o), to, canvas);
            return;
        }
        // An event without a second lane gets a mark instead of an arrow. Its text goes to the right of the mark if it
        // fits, and otherwise to the left.
        let Some(from) = from.map(|lane| self.lane_column(lane)).filter(|from| *from != to) else {
            canvas.text_at(to, 0, tone, glyphs.marked);
            let end = TIMESTAMP_CELLS + self.lane_width * self.nodes.len();
            if to + 2 + width(&text) <= end {
                canvas.overlay(to + 2, 0, sentence(&model.skin, tone, &text));
            } else {
                let text = fit(&text, width(&text).min(to - TIMESTAMP_CELLS - 1), false);
                canvas.text_at(to - width(&text) - 1, 0, tone, &text);
            }
            return;
        };
        let left = from.min(to) + 1;
        let shaft_width = from.abs_diff(to) - 1;
        canvas.text_at(left, 0, Tone::Dim, &glyphs.shaft.repeat(shaft_width));
        canvas.text_at(from, 0, Tone::Plain, glyphs.live);
        let head = if to > from { glyphs.right } else { glyphs.left };
        canvas.text_at(to, 0, tone, head);
        // In a narrow lane, keep the end of `RequestVote: yes` or `AppendEntries: entry 7`.
        let shorter = text.split_once(": ").map(|(_, end)| end).into_iter().chain(text.rsplit(' ').next());
        let text = std::iter::once(&*text).chain(shorter).find(|text| width(text) < shaft_width).unwrap_or(&text);
        let text = match width(text) {
            text_width if text_width + 2 <= shaft_width => format!(" {text} "),
            text_width if text_width <= shaft_width => text.to_owned(),
            _ => fit(text, shaft_width.saturating_sub(1), false),
        };
        canvas.text_at(left + (shaft_width - width(&text)) / 2, 0, tone, &text);
    }

    /// Draws the acknowledgements that the leader in column `to` has counted, including that of its own disk.
    fn acks(&self, model: &Model, on_disk: &[u64], to: usize, canvas: &mut Canvas<'_>) {
        let glyphs = &model.skin.glyphs;
        let mut from: Vec<usize> =
            on_disk.iter().filter_map(|node| self.lane_of(NodeId(*node))).map(|lane| self.lane_column(lane)).collect();
        let word = if self.lane_width > 11 { " success " } else { " yes " };
        // Draw the farthest nodes first, because their arrows cross the lanes of nearer nodes.
        from.sort_by_key(|from| std::cmp::Reverse(from.abs_diff(to)));
        for from in from {
            let left = from.min(to) + 1;
            let shaft_width = from.abs_diff(to).saturating_sub(1);
            canvas.text_at(left, 0, Tone::Dim, &glyphs.shaft.repeat(shaft_width));
            canvas.text_at(from, 0, Tone::Good, glyphs.live);
            if from < to {
                canvas.text_at(from + self.lane_width / 2 - word.len() / 2, 0, Tone::Good, word);
                canvas.text_at(to - 1, 0, Tone::Good, glyphs.right);
            } else if from > to {
                canvas.text_at(from - self.lane_width / 2 - word.len() / 2, 0, Tone::Good, word);
                canvas.text_at(to + 1, 0, Tone::Good, glyphs.left);
            }
        }
    }
}
