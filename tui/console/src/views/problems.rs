//! The first lines of the overview: the worst problems, each with its age and what to do.

use raftdeck_control::{
    cluster::diagnosis::{Finding, Kind, Object, Severity},
    text::span_ms,
};

use super::canvas::{Canvas, Line, Span};
use crate::{
    lists::{
        nodes::RESTART,
        problems::{LIST, row_id, tone},
    },
    model::{Hit, Model, bindings::Action},
    style::{
        text::{fit, fit_name, width},
        theme::Tone,
    },
    world::node::{Conn, Disconnect},
};

const OBJECT_CELLS_MAX: usize = 16;

/// The cells before the text of a problem, and those around the advice at its right.
const INDENT: usize = 3;
const GAPS: usize = 3;

pub(super) fn draw(model: &Model, findings: &[Finding], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let mut row = 0;
    if let Some(evidence) = model.shown().checks.broken.first() {
        canvas.text(row, Tone::Bad, &format!(" {} BROKEN {evidence}", skin.glyphs.down));
        row += 1;
    } else if findings.is_empty() && model.shown().live() > 0 {
        // An election is no problem until it takes too long, but neither is all well.
        if model.shown().health().can_commit() {
            canvas.text(row, Tone::Good, &format!(" {} no problems", skin.glyphs.good));
        } else {
            canvas.text(row, Tone::Warn, "   waiting for a leader");
        }
    }

    let rows = canvas.height().saturating_sub(row);
    let (shown, hidden) = findings.split_at(findings.len().min(rows));
    let key = model.keys.label(LIST.name);
    let room = canvas.width().saturating_sub(INDENT + GAPS);
    // Each problem gets one line before any gets a second.
    let mut spare = rows - shown.len();
    for (at, finding) in shown.iter().enumerate() {
        let text = describe(model, finding, shown);
        let mut below = Vec::from_iter(effects(model, finding));
        let mut advice = remedy(model, finding, room.saturating_sub(width(&text)));
        if at + 1 == shown.len() && !hidden.is_empty() {
            advice = format!("{} more: press {key}", hidden.len());
        } else if width(&text) + width(&advice) > room && finding.kind != Kind::FaultInjected {
            below.insert(0, remedy(model, finding, room));
            advice = format!("press {key}");
        }
        below.truncate(spare);
        spare -= below.len();

        let mark = if finding.severity() == Severity::Critical { skin.glyphs.down } else { "!" };
        let text = fit(&text, room.saturating_sub(width(&advice)), false);
        let first = Line::from(vec![skin.span(tone(finding), format!(" {mark} {text}  ")), Span::raw(advice)]);
        let others = below.iter().map(|text| Line::from(" ".repeat(INDENT) + &fit(text, room, false)));
        for line in std::iter::once(first).chain(others) {
            canvas.line(row, line);
            canvas.hit(row, 0..usize::MAX, Hit::Row(&LIST, row_id(finding)));
            row += 1;
        }
    }
}

fn describe(model: &Model, finding: &Finding, all: &[Finding]) -> String {
    let names = Vec::from_iter(all.iter().map(|finding| finding.object.name()));
    let cells = names.iter().map(|name| width(name)).max().unwrap_or(0).min(OBJECT_CELLS_MAX);
    let object = fit_name(finding.object.name(), &names, cells, false);
    let age = finding.since_ms.map(|since_ms| span_ms(model.shown().now.unix_ms.saturating_sub(since_ms).max(1000)));
    format!("{object}{:>5}  {}", age.unwrap_or_default(), finding.headline())
}

/// What follows from an injected fault is intended, and left out.
fn effects(model: &Model, finding: &Finding) -> impl Iterator<Item = String> {
    finding.effects.iter().filter(|_| finding.kind != Kind::FaultInjected).map(|effect| {
        let object = if effect.object == finding.object { String::new() } else { format!("{}: ", effect.object) };
        format!("{} {object}{}", model.skin.glyphs.border.bottom_left, effect.headline())
    })
}

fn remedy(model: &Model, finding: &Finding, room: usize) -> String {
    if finding.kind == Kind::FaultInjected && model.allows(Action::Heal) {
        return format!("{} heals", model.keys.label("heal"));
    }
    // The line of the faults may be out of sight below that of the quorum.
    if finding.kind == Kind::NoQuorum && model.shown().health().has_faults() && model.allows(Action::Heal) {
        return format!("{} heals the faults", model.keys.label("heal"));
    }
    if let Some(advice) = restart_advice(model, finding) {
        return advice;
    }
    let remedy = finding.remedy();
    if width(&remedy) <= room { remedy } else { finding.kind.hint().to_owned() }
}

/// Nothing needs to be investigated about a node that this console has killed, or can start.
fn restart_advice(model: &Model, finding: &Finding) -> Option<String> {
    let Object::Node(name) = &finding.object else { return None };
    let world = model.shown();
    let slot = world.called(name)?;
    let node = world.node(slot).filter(|node| !node.connected())?;
    let is_killed = model.killed.contains(&slot);
    let has_ended = is_killed || matches!(node.conn, Conn::Retrying { cause: Some(Disconnect::NoProcess), .. });
    if !has_ended || !model.is_live() {
        None
    } else if !model.is_local || !model.allows(Action::OnNodes(RESTART)) {
        is_killed.then(|| "you killed it; start it on its machine".to_owned())
    } else if slot.0 == model.cursor && model.marked.is_empty() {
        Some(format!("{} restarts it", model.keys.label("restart")))
    } else {
        Some(format!(":restart {name}"))
    }
}
