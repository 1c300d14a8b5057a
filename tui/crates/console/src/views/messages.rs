//! Draws the messages view: a sequence chart of the messages between nodes, with the selected message's details below.

use raftdeck_cluster::world::{
    events::{Stamp, event_text, hidden::Hidden, shown},
    messages::{
        lost::Loss,
        trace::{TraceStep, acks},
    },
    overview::Overview,
};
use raftdeck_shared::ids::NodeId;
use raftdeck_text::tone::Tone;

use super::{
    chart::Chart,
    in_group,
    widgets::canvas::{Canvas, Line, Span},
};
use crate::{
    model::{Model, messages},
    style::text::fit,
};

/// The height of the details panel, including its frame.
const DETAILS_ROWS: usize = 5;

pub(super) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let rows = messages::rows(model);
    let end = shown(&rows, model.browse.message, |row| row.stamp());
    let details_height = if canvas.height() > DETAILS_ROWS + 8 && !rows.is_empty() { DETAILS_ROWS } else { 0 };
    let height = canvas.height() - details_height;
    // The frame and the chart's header take three rows.
    let start = end.saturating_sub(height.saturating_sub(3));
    let chart = Chart::new(model, overview, &rows[start..end], true, canvas.width());

    let all = model.shown().nodes.len();
    let shown = chart.nodes.len();
    let some = if shown < all { format!("{shown} of {all} nodes  ") } else { String::new() };
    let filter = model.filter().map_or(String::new(), |f| format!("/{} ", f.text));
    let hidden = [(Hidden::Appends, "-appends "), (Hidden::Votes, "-votes "), (Hidden::Jobs, "-work ")];
    let hidden: String = hidden.iter().filter(|(group, _)| model.browse.hidden.contains(group)).map(|h| h.1).collect();
    let position = match model.browse.message {
        None => "newest last".to_owned(),
        Some(_) => format!("held: +{} new (G)", rows.len() - end),
    };
    let state = format!("{some}{filter}{hidden}{position}");
    let title = "Messages  in causal order";
    let mut upper = canvas.above(details_height);
    let mut upper = upper.frame(title, Tone::Dim, &state);

    upper.line(0, chart.head(model, overview));
    if rows.is_empty() {
        upper.text(
            1,
            Tone::Dim,
            match (model.shown().live(), model.filter()) {
                (0, _) => " no node answers yet, retrying",
                (_, Some(_)) => " no matching messages (esc clears the filter)",
                (_, None) => " no messages yet: an election, a submit or a fault causes some",
            },
        );
        return;
    }
    for (index, shown) in rows[start..end].iter().enumerate() {
        chart.row(model, *shown, &mut upper.below(1 + index));
        if model.browse.message.is_some() && start + index + 1 == end {
            upper.cursor(1 + index);
        }
    }
    if let (DETAILS_ROWS, Some(shown)) = (details_height, end.checked_sub(1).and_then(|index| rows.get(index))) {
        details(model, *shown, canvas.below(height));
    }
}

/// Draws what the selected message is, where it came from, and which earlier event caused it.
fn details(model: &Model, shown: TraceStep<'_>, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    let name = |id| world.name(id);
    let (what, origin, cause) = match shown {
        TraceStep::Heard(o) | TraceStep::Acks(o) => {
            let message = |id| format!("message {} of {}", o.message_id, name(id));
            let from = world.trace().sender(o).map_or("by itself".into(), message);
            let origin = format!("{from}, in term {}", o.term);
            let on_disk: Vec<String> = acks(o).iter().map(|node| name(NodeId(*node))).collect();
            let why = if on_disk.is_empty() { "" } else { ": a majority has them on disk, " };
            let text = event_text::text(o, &name);
            (format!("{text}{why}{}", on_disk.join(" ")), origin, world.trace().cause(o))
        }
        TraceStep::Lost(lost) => match &lost.what {
            Loss::Request(request) => (lost.sentence(&name), "no answer within a second".into(), Some(request)),
            Loss::Dropped { .. } => (lost.sentence(&name), "counted by the fault at the sender".into(), None),
        },
    };
    let at = shown.stamp();
    let cause = cause.map(|cause| {
        let side = if Stamp::of(cause) <= at { "before" } else { "after" };
        let ms = at.at_ms.abs_diff(cause.at_ms);
        let text = event_text::text(cause, &name);
        skin.span(Tone::Plain, format!(" caused by {} {text}, {ms} ms {side}", model.skin.zone.stamp(cause.at_ms)))
    });
    let lines = [
        skin.span(Tone::Plain, format!(" {} {what}", model.skin.zone.stamp(at.at_ms))),
        skin.span(Tone::Dim, format!(" {origin}")),
        cause.unwrap_or_default(),
    ];
    let mut canvas = canvas.frame(&in_group(model, "Selected"), Tone::Dim, "enter: its cause");
    let max_width = canvas.width().saturating_sub(1);
    canvas.lines(lines.map(|line| Line::from(Span::styled(fit(&line.content, max_width, false), line.style))));
}
