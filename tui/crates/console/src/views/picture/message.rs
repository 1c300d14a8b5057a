//! Describes a message in the picture: its label while in flight, and its details when opened.

use raftdeck_cluster::world::{log::repair::previous_index, messages::traffic::Flight};
use raftdeck_shared::{
    describe::refusal,
    ids::{Index, NodeId},
    wire::{MessageKind, SentMessage, VoteRefusal},
};
use raftdeck_text::tone::Tone;
use ratatui::layout::Rect;

use crate::{
    model::Model,
    style::text::wrap,
    views::widgets::canvas::{Canvas, Line},
};

const DETAILS_CELLS_MAX: usize = 100;

/// Returns the tone and text of a message's label. Requests are named as in the Raft paper.
pub(super) fn label(model: &Model, message: &SentMessage) -> (Tone, String) {
    let (tone, words) = match (message.kind(), message.refusal()) {
        (MessageKind::PreVoteRequest, _) => (Tone::Dim, "PreVote"),
        (MessageKind::VoteRequest, _) => (Tone::Dim, "RequestVote"),
        (MessageKind::PreVote, VoteRefusal::None) => (Tone::Plain, "pre-vote yes"),
        (MessageKind::Vote, VoteRefusal::None) => (Tone::Plain, "vote granted"),
        (MessageKind::PreVote | MessageKind::Vote, VoteRefusal::LogBehind) => (Tone::Warn, "no: old log"),
        (MessageKind::PreVote, _) => (Tone::Warn, "pre-vote no"),
        (MessageKind::Vote, _) => (Tone::Warn, "vote refused"),
        (MessageKind::Append, _) if message.entries > 1 => {
            return (Tone::Plain, format!("{} entries", message.entries));
        }
        (MessageKind::Append, _) if let Some(name) = entry_name(model, message) => return (Tone::Plain, name),
        (MessageKind::Append, _) if message.entries == 1 => (Tone::Plain, "1 entry"),
        (MessageKind::Append, _) => (Tone::Plain, "no entries"),
        (MessageKind::AppendAccepted, _) => (Tone::Plain, "success"),
        (MessageKind::AppendRejected, _) => (Tone::Warn, "rejected"),
        (MessageKind::Heartbeat, _) => (Tone::Dim, "heartbeat"),
        (MessageKind::TimeoutNow, _) => (Tone::Warn, "TimeoutNow"),
        (MessageKind::Snapshot, _) => (Tone::Plain, "InstallSnapshot"),
        (MessageKind::SnapshotWanted, _) => (Tone::Plain, "send it"),
        (MessageKind::HeartbeatReply, _) => (Tone::Plain, "still you"),
        (MessageKind::Unspecified, _) => (Tone::Dim, "message"),
    };
    (tone, words.to_owned())
}

/// Returns the message type to write above the label, for messages whose label shows only their content.
pub(super) fn name_above(message: &SentMessage) -> Option<&'static str> {
    match message.kind() {
        MessageKind::Append => Some("AppendEntries"),
        MessageKind::AppendAccepted
        | MessageKind::AppendRejected
        | MessageKind::HeartbeatReply
        | MessageKind::SnapshotWanted => Some("reply"),
        _ => None,
    }
}

/// Returns a short description of the last entry in an append message.
fn entry_name(model: &Model, message: &SentMessage) -> Option<String> {
    let world = model.shown();
    let entry = world.by_id(NodeId(message.from))?.entry_at(Index(message.index)).filter(|_| message.entries > 0)?;
    world.entries.value(entry)
}

/// Draws a popup at the bottom of the canvas that explains the message that the user has opened.
pub(in crate::views) fn draw_details(model: &Model, flight: &Flight, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let message = &flight.message;
    let fate = if flight.is_lost { "it is lost" } else { "it is on its way" };
    let sent = format!("Message {}, sent at {}; {fate}.", message.message_id, model.skin.zone.stamp(message.at_ms));
    let cells = canvas.width().min(DETAILS_CELLS_MAX);
    let mut lines = Vec::from_iter(wrap(&meaning(model, message), cells.saturating_sub(4)).into_iter().map(Line::from));
    lines.push(model.skin.span(Tone::Dim, sent).into());
    let from = world.name(NodeId(message.from));
    let to = world.name(NodeId(message.to));
    let may_drop = model.keys_control_clock() && flight.can_be_dropped();
    let drops = if may_drop { format!("{} drops it, ", model.keys.label("drop-message")) } else { String::new() };
    let title =
        format!("{from} to {to} in term {} ({drops}{} next, esc closes)", message.term, model.keys.label("message"));
    let height = (lines.len() as u16 + 2).min(canvas.area.height);
    // Preserve the click targets that the popup would clear, so that other messages stay clickable.
    let hits = std::mem::take(&mut canvas.drawn.hits);
    let mut lowest = canvas.region(Rect { y: canvas.area.bottom() - height, height, ..canvas.area });
    lowest.popup(&title, cells, height.into()).lines(lines);
    canvas.drawn.hits = hits;
}

/// Explains a message in plain words, as if its sender were speaking.
fn meaning(model: &Model, message: &SentMessage) -> String {
    let world = model.shown();
    let SentMessage { index, entries, .. } = *message;
    let term = format!("term {}", message.term);
    let previous = match message.log_term {
        0 => format!("my entry {}", previous_index(message)),
        term => format!("entry {} of term {term}", previous_index(message)),
    };
    match message.kind() {
        MessageKind::PreVoteRequest => {
            format!("PreVote: would you vote for me in {term}? My log ends at entry {index}.")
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
            format!("AppendEntries without entries: do you have {previous}?")
        }
        MessageKind::Append => {
            let name = entry_name(model, message).map(|name| format!(" ({name})")).unwrap_or_default();
            format!("AppendEntries: if you have {previous}, store mine up to {index}{name}.")
        }
        MessageKind::AppendAccepted => {
            format!("Success: our logs agree up to entry {index}, which is on my disk.")
        }
        MessageKind::AppendRejected => format!("Rejected: I lack your entry {index}, or know of a newer term."),
        MessageKind::Heartbeat => format!("Heartbeat: I lead {term}. You may commit up to entry {index}."),
        MessageKind::HeartbeatReply => format!("Reply to a heartbeat: I hear you, and am in {term}."),
        MessageKind::TimeoutNow => "TimeoutNow: start an election at once, and take over.".into(),
        MessageKind::Snapshot => format!("InstallSnapshot: replace your state with mine as of entry {index}."),
        MessageKind::SnapshotWanted => format!("Reply: send me the data of your snapshot as of entry {index}."),
        MessageKind::Unspecified => "A message of a newer release.".into(),
    }
}
