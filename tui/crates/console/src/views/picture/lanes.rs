//! Draws the two lanes between a leader and the follower whose log it repairs. The request takes the upper lane, and
//! stays there, in grey, while the reply takes the lower one.

use raftdeck_cluster::world::{log::repair::Repair, messages::traffic::Flight};
use raftdeck_shared::wire::{MessageKind, SentMessage};
use raftdeck_text::tone::Tone;
use ratatui::{
    layout::{Position, Rect},
    style::Style,
};

use super::{
    Picture,
    wires::{Stroke, Wires},
};
use crate::{
    model::Hit,
    views::widgets::canvas::{Canvas, Span},
};

/// The columns that a label keeps from each card.
const MARGIN: u16 = 2;

struct Lane<'a> {
    picture: &'a Picture<'a>,
    /// The row between the two cards.
    area: Rect,
    /// Whether there is a row for the name of the message above it.
    has_name: bool,
}

pub(super) fn add(picture: &Picture<'_>, wires: &mut Wires<'_>, canvas: &mut Canvas<'_>) {
    let Some((repair, [leader, follower])) = picture.repair else { return };
    let skin = &picture.model.skin;
    let left = picture.geometry.cards[leader];
    let right = picture.geometry.cards[follower];
    let has_name = left.height > 3;
    let rows = if has_name { [2, 5] } else { [0, 2] };
    let [upper, lower] = rows.map(|row| {
        let area = Rect::new(left.right(), left.y + row, right.x - left.right(), 1);
        Lane { picture, area, has_name }
    });
    for lane in [&upper, &lower] {
        wires.line(&lane.cells(lane.area.left(), lane.area.right()), Stroke::Plain, |_| skin.faint());
    }

    let name = if repair.is_snapshot() { "InstallSnapshot" } else { "AppendEntries" };
    let request = format!(" {} {} ", request_text(repair, has_name), skin.glyphs.right);
    let Some(reply) = repair.reply else {
        return upper.add(repair.request, name, request, skin.solid(Tone::Plain), wires, canvas);
    };
    upper.add(repair.request, &format!("{name}, delivered"), request, skin.solid(Tone::Dim), wires, canvas);
    let (tone, words) = match (repair.rejection(), picture.model.shown().follower_term(repair)) {
        (Some(_), Some(term)) => (Tone::Warn, format!("rejected: my entry {} is term {}", repair.previous(), term.0)),
        (Some(_), None) => (Tone::Warn, format!("rejected: I have no entry {}", repair.previous())),
        (None, _) if reply.kind() == MessageKind::SnapshotWanted => (Tone::Plain, "send me its data".to_owned()),
        (None, _) => (Tone::Good, format!("success: I have up to entry {}", reply.index)),
    };
    lower.add(reply, "reply", format!(" {} {words} ", skin.glyphs.left), skin.solid(tone), wires, canvas);
}

/// Returns the label of a request. `has_name` is false if there is no row above it for the message's name.
fn request_text(repair: &Repair, has_name: bool) -> String {
    match repair.previous() {
        index if repair.is_snapshot() && !has_name => format!("InstallSnapshot up to {index}"),
        index if repair.request.has_content => format!("the state after entry {index}"),
        index if repair.is_snapshot() => format!("offer: up to entry {index}"),
        0 => "no previous entry".to_owned(),
        index => format!("previous: entry {index}, term {}", repair.request.log_term),
    }
}

impl Lane<'_> {
    /// Returns the cells from `start` to `end`, and one more on each side, as a line needs them.
    fn cells(&self, start: u16, end: u16) -> Vec<Position> {
        (start - 1..=end).map(|x| Position::new(x, self.area.y)).collect()
    }

    fn add(
        &self,
        message: SentMessage,
        name: &str,
        text: String,
        style: Style,
        wires: &mut Wires<'_>,
        canvas: &mut Canvas<'_>,
    ) {
        let model = self.picture.model;
        let skin = &model.skin;
        let progress = (model.shown().age_ms(message.at_ms) as f32 / message.delay_ms as f32).min(1.0);
        let is_request = self.picture.repair.is_some_and(|(repair, _)| repair.request == message);
        let text =
            Span::styled(text, if model.opened_message == Some(message) { skin.solid(Tone::Focus) } else { style });
        let room = self.area.width - 2 * MARGIN;
        let width = (text.width() as u16).min(room);
        let travelled = (f32::from(room - width) * if is_request { progress } else { 1.0 - progress }).round() as u16;
        let label = Rect { x: self.area.x + MARGIN + travelled, width, ..self.area };
        if progress < 1.0 {
            let trail = if is_request {
                self.cells(self.area.x, label.x)
            } else {
                self.cells(label.right(), self.area.right())
            };
            wires.line(&trail, Stroke::Heavy, |_| skin.shade(Tone::Term(message.term), 100));
        }
        wires.write(label, text);
        if self.has_name {
            let cells = room.min(name.len() as u16);
            let x = label.x.min(self.area.right() - MARGIN - cells);
            wires.write(Rect::new(x, label.y - 1, cells, 1), skin.span(Tone::Dim, name.to_owned()));
        }
        canvas.drawn.flights.push(Flight { message, progress, is_lost: false });
        canvas.drawn.hits.push((label, Hit::Message(message)));
    }
}
