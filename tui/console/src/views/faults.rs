//! The faults: which are active and for how long, and the effect of each one as the nodes measured it.

use raftdeck_control::text::span_ms;
use ratatui::layout::{
    Constraint::{Fill, Length},
    Layout,
};

use super::canvas::{Canvas, Line, Span, labelled};
use crate::{
    model::{
        Model,
        lists::{self, ActiveFault},
        view::View,
    },
    style::{
        text::{clock, fit},
        theme::Tone,
    },
    world::{fact::NEVER, outage::Incident},
};

pub(super) fn draw(model: &Model, mut canvas: Canvas<'_>) {
    let faults = lists::faults(model.shown());
    let height = u16::try_from(faults.len().max(1) + 2).unwrap_or(u16::MAX).min(canvas.area.height / 2);
    let [upper, lower] = Layout::vertical([Length(height), Fill(1)]).areas(canvas.area);
    // One cursor goes through the active faults, and then through the incidents.
    let cursor = model.browse.row(View::Faults);
    active(model, &faults, cursor, canvas.part(upper));
    measured(model, cursor.checked_sub(faults.len()), canvas.part(lower));
}

/// Draws active faults and the newest incidents in a narrow pane.
pub(super) fn brief(model: &Model, mut canvas: Canvas<'_>) {
    let (world, skin) = (model.shown(), &model.skin);
    let mut canvas = canvas.frame("Faults", Tone::Dim, "and what they cost");
    let width = canvas.width().saturating_sub(1);
    let mark = || skin.span(Tone::Bad, format!(" {} ", skin.glyphs.cut));
    let active = lists::faults(world).into_iter().map(|fault| skin.span(Tone::Plain, fault.what));
    let mut lines: Vec<Line<'_>> = active.flat_map(|fault| labelled(mark(), &fault, width)).collect();
    for incident in world.outages.newest().take(canvas.height()) {
        let at = skin.span(Tone::Dim, format!(" {} ", clock(incident.at_ms)));
        lines.extend(labelled(at, &skin.span(Tone::Title, incident.causes.join("; ")), width));
        let times = [
            ("no leader for", Some(incident.leaderless_ms).filter(|ms| *ms > 0)),
            ("no commit for", incident.stall_ms),
            ("over after", incident.over_ms),
        ];
        let times = times.into_iter().filter_map(|(what, ms)| Some(format!("{what} {}", span_ms(ms?))));
        let cost = times.collect::<Vec<_>>().join(", ");
        let tone = if incident.leaderless_ms > 0 { Tone::Warn } else { Tone::Dim };
        lines.extend(labelled(" ".repeat(10).into(), &skin.span(tone, cost), width));
    }
    if lines.is_empty() {
        canvas.text(0, Tone::Dim, " no faults since this console started");
    }
    canvas.lines(lines);
}

fn active(model: &Model, faults: &[ActiveFault], cursor: usize, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut canvas = canvas.frame("Active", Tone::Dim, "e heal this one   H heal all");
    if faults.is_empty() {
        canvas.text(0, Tone::Dim, " no active faults");
    }
    let widest = canvas.width().saturating_sub(31).max(39);
    canvas.list(faults.len(), Some(cursor), |at| {
        let ActiveFault { what, left_ms, .. } = &faults[at];
        let left = if *left_ms == NEVER { "until healed".into() } else { format!("heals in {}", span_ms(*left_ms)) };
        vec![
            skin.span(Tone::Bad, format!("{} ", skin.glyphs.cut)),
            Span::raw(fit(what, what.chars().count().clamp(39, widest), false) + " "),
            skin.span(Tone::Dim, left),
        ]
    });
}

fn measured(model: &Model, cursor: Option<usize>, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let incidents: Vec<&Incident> = model.shown().outages.newest().collect();
    let mut canvas = canvas.frame("Measured effect, by the nodes' clocks", Tone::Dim, "enter show that moment");
    let Some(last) = incidents.len().checked_sub(1) else {
        canvas.text(0, Tone::Dim, " no faults since this console started");
        return;
    };
    let head = "  at        no leader  stalled recovered  refused     over  what";
    canvas.text(0, Tone::Dim, head);
    let legend = " stalled: longest time between two commits   refused: submits from this console   -: no commits";
    canvas.text(canvas.height().saturating_sub(1), Tone::Dim, legend);
    let room = canvas.width().saturating_sub(head.len() - 4);
    canvas.below(1).above(1).list(incidents.len(), cursor.map(|at| at.min(last)), |at| {
        let incident = incidents[at];
        let (tone, leaderless) = match incident.leaderless_ms {
            0 => (Tone::Good, "none".into()),
            ms => (Tone::Warn, span_ms(ms)),
        };
        let time = |ms: Option<u64>, none: &str| ms.map_or(none.to_owned(), span_ms);
        let (stalled, recovered) = (time(incident.stall_ms, "-"), time(incident.recovered_ms, "-"));
        let (refused, over) = (incident.refused, time(incident.over_ms, "not yet"));
        // Then the effect is not that of these causes alone.
        let overlaps = if incident.overlaps { "overlaps another: " } else { "" };
        vec![
            Span::raw(format!(" {:<9}", clock(incident.at_ms))),
            skin.span(tone, format!("{leaderless:>10}")),
            Span::raw(format!("{stalled:>9}{recovered:>10}{refused:>9}{over:>9}  ")),
            skin.span(Tone::Title, fit(&format!("{overlaps}{}", incident.causes.join("; ")), room, false)),
        ]
    });
}
