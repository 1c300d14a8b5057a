//! Draws the events pane, with the newest event at the bottom. Below the events are the *checks*: Raft invariants that
//! the console verifies continuously.

use raftdeck_cluster::world::{
    events::{Line as Event, Stamp, shown},
    figures::DAY_MS,
};
use raftdeck_shared::wire::Role;
use raftdeck_text::tone::Tone;

use super::{
    in_group,
    widgets::{
        canvas::{Canvas, Line, Span, wrap_with_label},
        phrase::sentence,
    },
};
use crate::{
    model::{Model, Source, bindings::Action, view::Pane},
    style::text::{count, fit, shorten},
};

/// Minimum height for showing the checks. A broken invariant is shown at any height.
const CHECKS_HEIGHT_MIN: usize = 11;

/// Minimum width for showing how many comparisons each check has made.
const CHECKS_WIDTH: usize = 70;

/// How long a warning or an error keeps its colour in the overview.
const HIGHLIGHT_MS: u64 = 15_000;

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    // The overview shows only notable events, until the operator focuses, filters or scrolls this pane.
    let is_brief = !model.is_picture_layout()
        && model.focus != Pane::Events
        && model.filter().is_none()
        && model.events_pane_end.is_none()
        && !model.shows_all_events;
    let events =
        if is_brief { world.notable_events() } else { world.filtered_events(model.shows_all_events, model.filter()) };
    let end = shown(&events, model.events_pane_end, |event| event.stamp);
    let filter = model.filter().map_or(String::new(), |f| format!("/{} ", f.text));
    let kind = if model.shows_all_events { "all events" } else { "main events" };
    let (tone, state) = match model.events_pane_end {
        None if is_brief => (Tone::Dim, String::new()),
        None => (Tone::Dim, format!("{filter}{kind}")),
        Some(_) => (Tone::You, format!("{filter}{kind}, held: +{} new (G)", events.len() - end)),
    };
    let has_checks = !is_brief && (canvas.height() >= CHECKS_HEIGHT_MIN || !world.checks.broken.is_empty());
    let mut canvas = canvas.frame(&in_group(model, Pane::Events.title()), tone, &state);
    let width = canvas.width();
    let checks = if has_checks { checks(model, width) } else { Vec::new() };
    let rows = canvas.height().saturating_sub(checks.len());
    if events.is_empty() && model.filter().is_some() {
        canvas.text(0, Tone::Dim, " no matching events (esc clears the filter)");
    } else if events.is_empty() {
        canvas.text(
            0,
            Tone::Dim,
            match (world.live(), &model.source) {
                // The overview gives the reason in its queues pane, which is wider.
                (0, _) if is_brief => "",
                (0, _) if world.refusal().is_some() => " the nodes refuse these credentials",
                (0, _) => " no node answers yet, retrying; `raftdeck up` starts a local cluster",
                (_, Source::Cluster) if model.allows(Action::OnNodes(crate::lists::nodes::CUT)) => {
                    " no events yet: K kills a node"
                }
                _ => " no events yet",
            },
        );
    }
    if is_brief {
        return draw_brief(model, &events, canvas);
    }
    let lines_of = |event: &Event| {
        let stamp = skin.span(Tone::Dim, format!(" {:<12} ", time_of(model, event.stamp.at_ms)));
        wrap_with_label(stamp, &skin.span(event.tone, &event.text), width)
    };
    // Pin the last election to the first row, however many events follow it.
    let won = world.events.rare().rfind(|o| o.new_role() == Some(Role::Leader)).map(|o| Stamp::of(o));
    let may_pin = model.events_pane_end.is_none() && rows > 1;
    let mut pinned = if may_pin { events.iter().rfind(|event| Some(event.stamp) == won) } else { None };
    // Fill the rows from the newest event upwards. If a long event only partly fits, show its start.
    let mut lines: Vec<Line<'_>> = Vec::new();
    for event in events[..end].iter().rev() {
        // If the pinned event is visible anyway, it no longer needs a row of its own.
        pinned.take_if(|pinned| pinned.stamp == event.stamp);
        let max_rows = rows - lines.len() - usize::from(pinned.is_some());
        if max_rows == 0 {
            break;
        }
        lines.extend(lines_of(event).into_iter().take(max_rows).rev());
    }
    lines.extend(pinned.and_then(|event| lines_of(event).into_iter().next()));
    canvas.lines(lines.into_iter().rev());
    canvas.below(rows).lines(checks);
}

/// Draws the newest events, one line each. Only a recent warning has a colour.
fn draw_brief(model: &Model, events: &[Event], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let now_ms = model.shown().now.unix_ms;
    let newest = &events[events.len().saturating_sub(canvas.height())..];
    for (row, event) in newest.iter().enumerate() {
        let at_ms = event.stamp.at_ms;
        let mut line = Line::from(skin.span(Tone::Dim, format!(" {} ", skin.zone.brief(at_ms, now_ms))));
        let is_recent_warning =
            now_ms.saturating_sub(at_ms) < HIGHLIGHT_MS && matches!(event.tone, Tone::Warn | Tone::Bad);
        let text = event.text.strip_prefix("console: ").unwrap_or(&event.text);
        let text = shorten(text, canvas.width().saturating_sub(line.width() + 1));
        line.extend(sentence(skin, if is_recent_warning { event.tone } else { Tone::Plain }, &text).spans);
        canvas.line(row, line);
    }
}

/// Formats an event's time. Old events get a date, because the journals go back several days.
pub(super) fn time_of(model: &Model, at_ms: u64) -> String {
    let zone = model.skin.zone;
    let now_ms = model.shown().now.unix_ms;
    if now_ms.saturating_sub(at_ms) < DAY_MS / 2 { zone.stamp(at_ms) } else { zone.brief(at_ms, now_ms) }
}

/// Returns the checks and their comparison counts. A check is not shown as passing until it has compared something.
fn checks(model: &Model, width: usize) -> Vec<Line<'static>> {
    let skin = &model.skin;
    let checks = &model.shown().checks;
    if !checks.broken.is_empty() {
        let evidence =
            checks.broken.iter().take(2).map(|e| fit(&format!("{} BROKEN {e}", skin.glyphs.bad), width, false));
        return evidence.map(|text| skin.span(Tone::Bad, text).into()).collect();
    }
    let check = |compared: u64, text: String| {
        let mark = if compared > 0 { skin.span(Tone::Good, skin.glyphs.good) } else { skin.span(Tone::Dim, "-") };
        [mark, Span::raw(format!(" {text}  "))]
    };
    let terms = checks.leaders.len() as u64;
    let states = checks.states_agreed;
    let entries = checks.entries_agreed;
    let line = |label, checks: [[Span<'static>; 2]; 2]| {
        Line::from_iter(std::iter::once(skin.span(Tone::Dim, label)).chain(checks.into_iter().flatten()))
    };
    if width < CHECKS_WIDTH {
        return vec![
            line(
                "checks ",
                [check(terms, "one leader".into()), check(checks.commits_compared, "commit never falls".into())],
            ),
            line("       ", [check(states, "same state".into()), check(entries, "committed logs agree".into())]),
        ];
    }
    vec![
        line(
            "checks ",
            [
                check(terms, format!("one leader per term ({})", count(terms))),
                check(checks.commits_compared, "commit never falls".into()),
            ],
        ),
        line(
            "       ",
            [
                check(states, format!("same index, same state ({})", count(states))),
                check(entries, format!("committed logs agree ({})", count(entries))),
            ],
        ),
    ]
}
