//! A node's page: its details, and below them its log with search matches highlighted. If the console cannot read the
//! log, it shows the node's observations instead.

use raftdeck_cluster::world::{fact::Slot, node::Node};
use raftdeck_shared::ids::NodeId;
use raftdeck_text::{cells::width, format_span_ms, tone::Tone, values::moment_ms};

use super::widgets::canvas::{Canvas, Line, Span};
use crate::{
    lists::nodes,
    model::{Model, listing::STALE_AFTER_MS},
    style::text::{fit, hard_wrap},
};

const TIMESTAMP_CELLS: usize = 9;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let log = &model.browse.log;
    let Some(node) = model.shown().node(Slot(model.cursor)) else { return };
    let details = details(model, node, canvas.width().saturating_sub(2));
    let top = (details.len() + 2).min(canvas.height() / 2);
    canvas.above(canvas.height() - top).frame(&format!("Node {}", node.name), Tone::Dim, "").lines(details);
    let mut canvas = canvas.below(top);
    if (!log.error.is_empty() && log.lines.is_empty()) || !model.is_live() {
        return observed(model, &node.name, canvas);
    }
    let search = model.filter().map_or(String::new(), |f| format!("/{}  ", f.text));
    let age_ms = log.read_run_ms.map_or(0, |at_ms| model.now.run_ms.saturating_sub(at_ms));
    let (tone, state) = match log.selected_line {
        Some(index) => (Tone::Warn, format!("{search}held at line {} of {} (G)", index + 1, log.lines.len())),
        None if age_ms > STALE_AFTER_MS => {
            (Tone::Bad, format!("{search}{} old  {}", format_span_ms(age_ms), log.error))
        }
        None => (Tone::Dim, format!("{search}newest last")),
    };
    let mut canvas = canvas.frame(&format!("Log of {}", node.name), tone, &state);
    if log.lines.is_empty() {
        canvas.text(0, Tone::Dim, if log.read_run_ms.is_some() { " the log is empty" } else { " loading" });
    }
    let max_width = canvas.width().saturating_sub(TIMESTAMP_CELLS);
    let height = canvas.height();
    let rows_of = |index: usize| rows(model, &log.lines[index], max_width).into_iter().map(move |row| (index, row));
    // Keep the selected line in the upper half, unless that would leave a gap after the end of the log.
    let held = log.selected_line.unwrap_or(log.lines.len()).min(log.lines.len());
    let later = Vec::from_iter((held..log.lines.len()).flat_map(rows_of).take(height));
    let mut shown = Vec::from_iter(
        (0..held).rev().flat_map(|index| rows_of(index).rev()).take((height - later.len()).max(height / 3)),
    );
    shown.reverse();
    for (row, (index, line)) in shown.into_iter().chain(later).enumerate() {
        canvas.line(row, line);
        if log.selected_line == Some(index) {
            canvas.cursor(row);
        }
    }
}

/// Returns the node's fields, packing as many into each row as fit.
fn details(model: &Model, node: &Node, max_width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let mut lines = vec![Line::default()];
    // Skip the first field, the node's name, which is already in the title.
    for (label, value, tone) in nodes::row(model.shown(), node).fields.iter().skip(1) {
        let text = value.brief(skin.zone, 0);
        for (index, part) in hard_wrap(&text, max_width.saturating_sub(label.len() + 2)).into_iter().enumerate() {
            if index > 0 || lines.last().is_some_and(|line| line.width() + label.len() + width(part) + 2 > max_width) {
                lines.push(Line::default());
            }
            let spans = [skin.span(Tone::Dim, format!(" {label} ")), skin.span(*tone, part.to_owned()), Span::raw(" ")];
            if let Some(line) = lines.last_mut() {
                line.extend(spans);
            }
        }
    }
    lines
}

/// Wraps a log line into rows, shortening its timestamp to local time and omitting the INFO level.
fn rows(model: &Model, line: &str, max_width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let stamped = line
        .split_once(' ')
        .filter(|(first, _)| first.contains('T'))
        .and_then(|(first, rest)| Some((moment_ms(first).ok()?, rest.trim_start())));
    let (mut stamp, text) = stamped.map_or((String::new(), line), |(at_ms, text)| {
        (skin.zone.clock(at_ms), text.strip_prefix("INFO ").unwrap_or(text))
    });
    let tone = if model.filter().is_some_and(|filter| filter.matches(line, |_| None)) {
        Tone::You
    } else if line.contains("ERROR") || line.contains("error:") {
        Tone::Bad
    } else if line.contains("WARN") {
        Tone::Warn
    } else {
        Tone::Plain
    };
    let row = |text: &str| {
        vec![
            skin.span(Tone::Dim, fit(&std::mem::take(&mut stamp), TIMESTAMP_CELLS, false)),
            skin.span(tone, text.to_owned()),
        ]
        .into()
    };
    hard_wrap(text, max_width).into_iter().map(row).collect()
}

/// Draws the events that the node has reported, as a substitute for its log file.
fn observed(model: &Model, name: &str, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let why = if model.browse.log.error.is_empty() { "the past has no logs" } else { &model.browse.log.error };
    let mut canvas = canvas.frame(&format!("What {name} observed"), Tone::Dim, why);
    let world = model.shown();
    let mut lines = world.filtered_events(true, model.filter());
    lines.retain(|line| world.name(NodeId(line.stamp.node)) == name);
    let max_width = canvas.width().saturating_sub(14);
    let newest = lines.iter().skip(lines.len().saturating_sub(canvas.height()));
    canvas.lines(newest.map(|line| {
        let stamp = skin.span(Tone::Dim, format!(" {} ", model.skin.zone.stamp(line.stamp.at_ms)));
        vec![stamp, skin.span(line.tone, fit(&line.text, max_width, false))].into()
    }));
}
