//! The log file of a node, with the matches of the search marked. If the console cannot read the file, what the node
//! observed is shown instead.

use raftdeck_shared::ids::NodeId;

use super::canvas::Canvas;
use crate::{
    model::{Model, Source},
    style::{
        text::{fit, minute_ms},
        theme::Tone,
    },
    world::fact::Slot,
};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let log = &model.browse.log;
    let name = model.shown().node(Slot(model.cursor)).map_or("?", |n| &n.name);
    if !log.why.is_empty() || !matches!(model.source, Source::Cluster) {
        observed(model, name, canvas);
        return;
    }
    let search = model.filter().map_or(String::new(), |f| format!("/{}  ", f.text));
    let state = match log.held {
        None => format!("{search}follows {}", skin.glyphs.live),
        Some(at) => format!("{search}held at line {} of {} (G)", at + 1, log.lines.len()),
    };
    let mut canvas = canvas.frame(&format!("Log of {name}"), Tone::Dim, &state);
    if log.lines.is_empty() {
        canvas.text(0, Tone::Dim, " the log is empty");
    }
    let (width, rows) = (canvas.width(), canvas.height());
    let end = log.held.map_or(log.lines.len(), |at| (at + 1 + rows / 2).max(rows).min(log.lines.len()));
    let start = end.saturating_sub(rows);
    for (row, text) in log.lines[start..end].iter().enumerate() {
        let tone = if model.filter().is_some_and(|filter| filter.wants(text, |_| None)) {
            Tone::You
        } else if text.contains("ERROR") || text.contains("error:") {
            Tone::Bad
        } else if text.contains("WARN") {
            Tone::Warn
        } else {
            Tone::Plain
        };
        canvas.text(row, tone, &fit(text, width, false));
        if log.held == Some(start + row) {
            canvas.cursor(row);
        }
    }
}

fn observed(model: &Model, name: &str, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let why = if model.browse.log.why.is_empty() { "recordings contain no logs" } else { &model.browse.log.why };
    let mut canvas = canvas.frame(&format!("What {name} observed"), Tone::Dim, why);
    let world = model.shown();
    let mut lines = world.wanted(true, model.filter());
    lines.retain(|line| world.name(NodeId(line.stamp.node)) == name);
    let room = canvas.width().saturating_sub(11);
    let newest = lines.iter().skip(lines.len().saturating_sub(canvas.height()));
    canvas.lines(newest.map(|line| {
        let stamp = skin.span(Tone::Dim, format!(" {} ", minute_ms(line.stamp.at_ms)));
        vec![stamp, skin.span(line.tone, fit(&line.text, room, false))].into()
    }));
}
