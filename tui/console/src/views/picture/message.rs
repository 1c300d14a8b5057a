//! A message in words: the label with which it travels, and its details when it is opened.

use raftdeck_shared::{
    describe::refusal,
    ids::{Index, NodeId, Term},
    wire::{MessageKind, SentMessage, VoteRefusal},
};
use ratatui::layout::Rect;

use crate::{
    model::Model,
    style::{text::wrap, theme::Tone},
    views::canvas::{Canvas, Line},
    world::{World, entries::EntryId, traffic::Flight},
};

const NAME_CELLS: usize = 9;
const DETAILS_CELLS_MAX: usize = 100;

pub(super) fn label(model: &Model, message: &SentMessage) -> (Tone, String) {
    let (tone, word) = match (message.kind(), message.refusal()) {
        (MessageKind::PreVoteRequest, _) => (Tone::Warn, "pre-vote?"),
        (MessageKind::VoteRequest, _) => (Tone::Warn, "vote?"),
        (MessageKind::PreVote, VoteRefusal::None) => (Tone::Good, "would"),
        (MessageKind::Vote, VoteRefusal::None) => (Tone::Good, "yes"),
        (MessageKind::PreVote | MessageKind::Vote, VoteRefusal::LogBehind) => (Tone::Bad, "no: old log"),
        (MessageKind::PreVote | MessageKind::Vote, _) => (Tone::Bad, "no"),
        (MessageKind::Append, _) if message.entries > 1 => {
            return (Tone::Focus, format!("{} entries", message.entries));
        }
        (MessageKind::Append, _) if let Some(name) = entry_name(model.shown(), message) => return (Tone::Focus, name),
        (MessageKind::Append, _) => (Tone::Focus, "append"),
        (MessageKind::AppendAccepted, _) => (Tone::Good, "ack"),
        (MessageKind::AppendRejected, _) => (Tone::Bad, "reject"),
        (MessageKind::Heartbeat, _) => (Tone::Plain, model.skin.glyphs.heart),
        (MessageKind::TimeoutNow, _) => (Tone::Warn, "take over"),
        (MessageKind::Snapshot, _) => (Tone::Focus, "snapshot"),
        (MessageKind::HeartbeatReply | MessageKind::Unspecified, _) => (Tone::Dim, ""),
    };
    (tone, word.to_owned())
}

/// The name of the last entry of an append.
fn entry_name(world: &World, message: &SentMessage) -> Option<String> {
    let index = Index(message.index);
    let term = world.by_id(NodeId(message.from))?.log.term_at(index).filter(|_| message.entries > 0)?;
    world.entries.name(EntryId { term, index }, NAME_CELLS)
}

/// Draws the opened message over the lowest rows.
pub(in crate::views) fn draw_details(model: &Model, flight: &Flight, mut canvas: Canvas<'_>) {
    let (world, message) = (model.shown(), &flight.message);
    let fate = if flight.is_lost { "it is lost" } else { "its sender knows of no obstacle" };
    let sent = format!("Message {}, sent at {}; {fate}.", message.message_id, model.skin.zone.stamp(message.at_ms));
    let cells = canvas.width().min(DETAILS_CELLS_MAX);
    let mut lines = Vec::from_iter(wrap(&meaning(world, message), cells.saturating_sub(4)).into_iter().map(Line::from));
    lines.push(model.skin.span(Tone::Dim, sent).into());
    let (from, to) = (world.name(NodeId(message.from)), world.name(NodeId(message.to)));
    let may_drop = model.keys_set_clock() && flight.can_be_dropped();
    let drops = if may_drop { format!("{} drops it, ", model.keys.label("drop-message")) } else { String::new() };
    let title =
        format!("{from} to {to} in {} ({drops}{} next, esc closes)", Term(message.term), model.keys.label("message"));
    let height = (lines.len() as u16 + 2).min(canvas.area.height);
    // The other messages can still be clicked.
    let hits = std::mem::take(&mut canvas.drawn.hits);
    let mut lowest = canvas.part(Rect { y: canvas.area.bottom() - height, height, ..canvas.area });
    lowest.popup(&title, cells, height.into()).lines(lines);
    canvas.drawn.hits = hits;
}

fn meaning(world: &World, message: &SentMessage) -> String {
    let SentMessage { index, entries, .. } = *message;
    let term = Term(message.term);
    match message.kind() {
        MessageKind::PreVoteRequest => {
            format!("Pre-vote request: would you vote for me in {term}? My log ends at entry {index}.")
        }
        MessageKind::VoteRequest => format!("RequestVote: vote for me in {term}. My log ends at entry {index}."),
        kind @ (MessageKind::PreVote | MessageKind::Vote) => {
            let what = if kind == MessageKind::Vote { "Vote" } else { "Pre-vote" };
            match refusal(message.refusal(), message.refused_for, &|id| world.name(id)) {
                Some(why) => format!("{what} refused: {why}."),
                None => format!("{what} granted: your log is at least as new as mine."),
            }
        }
        MessageKind::Append if entries == 0 => {
            format!("AppendEntries without entries: do our logs agree up to entry {index}?")
        }
        MessageKind::Append => {
            let name = entry_name(world, message).map(|name| format!(" ({name})")).unwrap_or_default();
            let before = index.saturating_sub(entries.into());
            format!("AppendEntries: if our logs agree up to entry {before}, store mine up to {index}{name}.")
        }
        MessageKind::AppendAccepted => {
            format!("Acknowledgement: our logs agree up to entry {index}, which is on my disk.")
        }
        MessageKind::AppendRejected => format!("Rejection: I lack your entry {index}, or know of a newer term."),
        MessageKind::Heartbeat => format!("Heartbeat: I lead {term}. You may commit up to entry {index}."),
        MessageKind::HeartbeatReply => format!("Reply to a heartbeat: I hear you, and am in {term}."),
        MessageKind::TimeoutNow => "TimeoutNow: start an election at once, and take over.".into(),
        MessageKind::Snapshot => format!("InstallSnapshot: replace your state with mine as of entry {index}."),
        MessageKind::Unspecified => "A message of a newer release.".into(),
    }
}
