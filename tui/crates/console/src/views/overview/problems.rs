//! Draws the worst problems at the top of the overview. Each line says which node or queue has the problem, what it is,
//! and what to do about it. A *finding* is a problem as reported by the diagnosis.

use std::collections::BTreeMap;

use raftdeck_cluster::{
    diagnosis::{Finding, Kind, Object},
    faults,
    world::{
        fact::Slot,
        log::replication::difference,
        node::{Conn, Disconnect, Node},
        overview::Overview,
    },
};
use raftdeck_text::{cells::width, format_span_ms, tone::Tone};

use crate::{
    lists::{
        nodes::RESTART,
        problems::{LIST, row_id},
    },
    model::{Hit, Model, bindings::Action, production},
    style::text::{fit, fit_name, shorten},
    views::widgets::{
        canvas::{Canvas, Line, Span},
        table::tint_row,
    },
};

const OBJECT_CELLS_MAX: usize = 16;

/// The indent before the object's name, which holds the mark.
const INDENT: usize = 3;

/// The width of the age, including its padding: `  for 1.2s `.
const AGE_CELLS: usize = 11;

/// How long a new problem's line is highlighted.
const NEW_MS: u64 = 1_000;

struct ProblemLine {
    tone: Tone,
    /// The id of the problem that this line belongs to.
    id: String,
    /// The name of the affected node, queue or other object. `None` if this line continues the line above.
    object: Option<String>,
    text: String,
    advice: String,
    age: Option<String>,
}

/// Draws the problems, using as many rows as they need and the canvas allows. Returns the number of rows used.
pub(crate) fn draw(model: &Model, overview: &Overview, findings: &[Finding], mut canvas: Canvas<'_>) -> usize {
    let skin = &model.skin;
    let above = draw_broken(model, canvas.below(0));
    let first_seen = first_seen(model, findings);
    let shown = &findings[..findings.len().min(canvas.height().saturating_sub(above))];
    let names = Vec::from_iter(shown.iter().map(|finding| object_and_text(model, overview, finding).0));
    let object_cells = names.iter().map(|name| width(name)).max().unwrap_or(0).min(OBJECT_CELLS_MAX);
    let arrow = format!("  {} ", skin.glyphs.leads_to);
    let max_width = canvas.width().saturating_sub(INDENT + object_cells + 2 + width(&arrow) + 1);
    let rows = rows(model, overview, findings, max_width, canvas.height().saturating_sub(above));

    // Align the advice in a column, unless that would truncate a description. A problem's age is shown only if room is
    // left.
    let text_cells = rows.iter().filter(|row| row.object.is_some()).map(|row| width(&row.text)).max().unwrap_or(0);
    let advice_cells = rows.iter().map(|row| width(&row.advice)).max().unwrap_or(0);
    for (index, row) in rows.iter().enumerate() {
        let row_text_cells = if text_cells + advice_cells <= max_width { text_cells } else { width(&row.text) };
        let row_text_cells = row_text_cells.min(max_width.saturating_sub(width(&row.advice)));
        let mark = if row.tone == Tone::Bad { skin.glyphs.down } else { "!" };
        let mut line = match &row.object {
            Some(object) => Line::from(vec![
                skin.strong(row.tone, format!(" {mark} {}  ", fit_name(object, &names, object_cells, false))),
                skin.span(
                    if row.tone == Tone::Bad { Tone::Title } else { Tone::Plain },
                    fit(&row.text, row_text_cells, false),
                ),
                skin.span(row.tone, arrow.clone()),
                Span::raw(row.advice.clone()),
            ]),
            None => " ".repeat(INDENT + object_cells + 2).into(),
        };
        if row.object.is_none() {
            line.push_span(shorten(&row.text, max_width + width(&arrow)));
        }
        if let Some(age) = &row.age
            && line.width() + AGE_CELLS <= canvas.width()
        {
            line.push_span(skin.span(Tone::Dim, fit(&format!("for {age} "), canvas.width() - line.width(), true)));
        }
        tint_row(&mut canvas, above + index, row.tone);
        canvas.line(above + index, line);
        // Flash a problem that has just appeared.
        if first_seen.get(&row.id).copied().flatten().is_some_and(|at_ms| model.now.run_ms < at_ms + NEW_MS) {
            canvas.row(above + index).fill(skin.solid(row.tone));
        }
        canvas.hit(above + index, 0..usize::MAX, Hit::Row(&LIST, row.id.clone()));
    }
    canvas.drawn.problems_seen = model.is_live().then_some(first_seen);
    above + rows.len()
}

/// Draws the first broken invariant, if there is one. Returns the number of rows used.
pub(super) fn draw_broken(model: &Model, mut canvas: Canvas<'_>) -> usize {
    let Some(evidence) = model.shown().checks.broken.first() else { return 0 };
    tint_row(&mut canvas, 0, Tone::Bad);
    canvas.text(0, Tone::Bad, &format!(" {} BROKEN {evidence}", model.skin.glyphs.down));
    1
}

/// Returns when each problem first appeared on screen, or `None` if it already existed when the overview opened.
fn first_seen(model: &Model, findings: &[Finding]) -> BTreeMap<String, Option<u64>> {
    let before = model.last_frame.problems_seen.as_ref().filter(|_| model.is_live());
    let seen = |id: &String| before?.get(id).copied().unwrap_or(Some(model.now.run_ms));
    findings.iter().map(row_id).map(|id| (id.clone(), seen(&id))).collect()
}

/// Lays out the problems in at most `rows_max` lines. `max_width` is the width for a line's text and advice together.
fn rows(
    model: &Model,
    overview: &Overview,
    findings: &[Finding],
    max_width: usize,
    rows_max: usize,
) -> Vec<ProblemLine> {
    let (shown, hidden) = findings.split_at(findings.len().min(rows_max));
    let key = model.keys.label(LIST.name);
    let mut rows = Vec::new();
    // Each problem gets one line before any gets a second.
    let mut spare = rows_max - shown.len();
    for (index, finding) in shown.iter().enumerate() {
        let (object, text) = object_and_text(model, overview, finding);
        let mut below = Vec::from_iter(effects(model, finding));
        let mut advice = remedy(model, finding, max_width.saturating_sub(width(&text)));
        // The last line counts the hidden problems instead of giving advice. Advice that is too long moves to a line of
        // its own.
        if index + 1 == shown.len() && !hidden.is_empty() {
            advice = format!("{} more: press {key}", hidden.len());
        } else if width(&text) + width(&advice) > max_width && finding.kind != Kind::FaultInjected {
            below.insert(0, format!("{} {}", model.skin.glyphs.leads_to, remedy(model, finding, max_width)));
            advice = format!("press {key}");
        }
        below.truncate(spare);
        spare -= below.len();

        let tone = production::tone(finding);
        let id = row_id(finding);
        let age = finding
            .since_ms
            .map(|since_ms| format_span_ms(model.shown().now.unix_ms.saturating_sub(since_ms).max(1000)));
        rows.push(ProblemLine { tone, id: id.clone(), object: Some(object), text, advice, age });
        let continued =
            |text| ProblemLine { tone, id: id.clone(), object: None, text, advice: String::new(), age: None };
        rows.extend(below.into_iter().map(continued));
    }
    rows
}

fn object_and_text(model: &Model, overview: &Overview, finding: &Finding) -> (String, String) {
    partition(model, overview, finding).unwrap_or_else(|| (finding.object.name().to_owned(), finding.headline()))
}

/// Describes an injected partition by naming the nodes that are cut off. Returns `None` if there are other faults too,
/// or more than two sides.
fn partition(model: &Model, overview: &Overview, finding: &Finding) -> Option<(String, String)> {
    let world = model.shown();
    let [_, minority] = &overview.sides[..] else { return None };
    let mut faults = world.nodes.iter().filter_map(Node::live_status).flat_map(|status| &status.faults);
    let is_plain = world.health().has_quorum() && faults.all(|fault| faults::cut(fault).is_some());
    if finding.kind != Kind::FaultInjected || !is_plain {
        return None;
    }
    let nodes = Vec::from_iter(minority.iter().filter_map(|id| world.by_id(*id)));
    let names = Vec::from_iter(nodes.iter().map(|node| &*node.name)).join(" ");
    let differences = nodes.iter().filter_map(|node| difference(world, overview, node));
    let overwritten_note = match differences.filter(|own| own.is_lost).map(|own| own.conflicting).max() {
        None | Some(0) => String::new(),
        Some(1) => "; 1 entry will be overwritten".to_owned(),
        Some(entries) => format!("; {entries} entries will be overwritten"),
    };
    let object = if width(&names) <= OBJECT_CELLS_MAX { names } else { format!("{} nodes", nodes.len()) };
    Some((object, format!("cut off (injected){overwritten_note}")))
}

/// Returns a line for each of a problem's consequences. We omit those of an injected fault, since they are intended.
pub(super) fn effects(model: &Model, finding: &Finding) -> impl Iterator<Item = String> {
    finding.effects.iter().filter(|_| finding.kind != Kind::FaultInjected).map(|effect| {
        let object = if effect.object == finding.object { String::new() } else { format!("{}: ", effect.object) };
        format!("{} {object}{}", model.skin.glyphs.border.bottom_left, effect.headline())
    })
}

/// Returns advice for a problem. We prefer a key that fixes it, and use a short hint if the full advice exceeds
/// `max_width`.
pub(super) fn remedy(model: &Model, finding: &Finding, max_width: usize) -> String {
    let may_heal = model.allows(Action::Heal);
    if finding.kind == Kind::FaultInjected
        && let Some(advice) = fault_advice(model, may_heal)
    {
        return advice;
    }
    // Mention the heal key here too, since the line about the faults may not fit on screen.
    if finding.kind == Kind::NoQuorum && model.shown().health().has_faults() && may_heal {
        let heal = format!("{} heals the faults", model.keys.label("heal"));
        return time_left(model).map_or(heal.clone(), |left| format!("{heal}; {left}"));
    }
    if let Object::Node(name) = &finding.object
        && let Some(advice) = model.shown().slot_by_name(name).and_then(|slot| restart_advice(model, slot))
    {
        return advice;
    }
    let remedy = finding.remedy();
    if width(&remedy) <= max_width { remedy } else { finding.kind.hint().to_owned() }
}

/// Says how the active faults end: by the heal key if `may_heal`, and by themselves if they have a duration.
pub(crate) fn fault_advice(model: &Model, may_heal: bool) -> Option<String> {
    let heal = may_heal.then(|| format!("{} heals", model.keys.label("heal")));
    let parts = Vec::from_iter(heal.into_iter().chain(time_left(model)));
    (!parts.is_empty()).then(|| parts.join("; "))
}

/// Says when the next fault ends by itself, if any does.
fn time_left(model: &Model) -> Option<String> {
    let left_ms = model.shown().faults_left_ms().filter(|left_ms| *left_ms > 0).min()?;
    Some(format!("{}s left", left_ms.div_ceil(1000)))
}

/// Returns advice to restart a node that this console killed or can start. Such a node needs no investigation.
pub(crate) fn restart_advice(model: &Model, slot: Slot) -> Option<String> {
    let node = model.shown().node(slot).filter(|node| !node.connected())?;
    let is_killed = model.killed.contains(&slot);
    let has_ended = is_killed || matches!(node.conn, Conn::Retrying { cause: Some(Disconnect::NoProcess), .. });
    if !has_ended || !model.is_live() {
        None
    } else if !model.live.is_local() || !model.allows(Action::OnNodes(RESTART)) {
        is_killed.then(|| "you killed it; start it on its machine".to_owned())
    } else if slot.0 == model.cursor && model.marked.is_empty() {
        Some(format!("{} restarts it", model.keys.label("restart")))
    } else {
        Some(format!(":restart {}", node.name))
    }
}
