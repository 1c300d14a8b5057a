//! Draws the client above the cluster: its card, its recent calls, and its newest request on the way to a node.

use raftdeck_admin::keys::register::TIMEOUT;
use raftdeck_cluster::world::calls::{Call, Outcome, Request};
use raftdeck_shared::{etcd::REGISTER_KEY, wire::Role};
use raftdeck_text::{format_span_ms, tone::Tone};
use ratatui::layout::{Margin, Position, Rect};

use super::{
    Picture,
    geometry::Geometry,
    routes::{End, Link, Route},
    wires::{Stroke, Wires},
};
use crate::{
    model::Model,
    style::theme::Surface,
    views::widgets::canvas::{Canvas, Line, Span},
};

/// The rows that the client takes if its card is beside the calls, and if it is below them.
pub(in crate::views) const CLIENT_ROWS: usize = 3;
pub(in crate::views) const CLIENT_ROWS_TALL: usize = 7;

/// Minimum height of a picture in which the card is below the calls.
const TALL_FROM_ROWS: u16 = 27;

const CARD_CELLS: u16 = 17;
const CARD_CELLS_TALL: u16 = 28;

/// The widths that the title and a typical note take in the cluster's upper border.
const TITLE_CELLS: u16 = 11;
const NOTE_CELLS: u16 = 16;

/// A request reaches its node at once. We take this much real time to show its way.
const TRAVEL_MS: u64 = 400;

/// How long the outcome stays on the link, in cluster time.
const OUTCOME_MS: u64 = 1_200;

#[derive(Clone, Copy)]
pub(super) struct Client {
    card: Rect,
    calls: Rect,
    /// The rest of the pane, with its borders.
    pub(super) cluster: Rect,
}

impl Client {
    pub(super) fn new(pane: Rect) -> Client {
        let inside = Rect { height: 2, ..pane.inner(Margin::new(2, 1)) };
        let (rows, card, calls) = if pane.height >= TALL_FROM_ROWS {
            let x = pane.x + pane.width.saturating_sub(CARD_CELLS_TALL) / 2;
            (CLIENT_ROWS_TALL, Rect::new(x, inside.y + 3, CARD_CELLS_TALL, 3), inside.inner(Margin::new(1, 0)))
        } else {
            let calls =
                Rect { x: inside.x + CARD_CELLS + 1, width: inside.width.saturating_sub(CARD_CELLS + 1), ..inside };
            (CLIENT_ROWS, Rect { width: CARD_CELLS, ..inside }, calls)
        };
        let cluster = Rect { y: pane.y + rows as u16, height: pane.height.saturating_sub(rows as u16), ..pane };
        Client { card, calls, cluster }
    }

    fn is_tall(&self) -> bool {
        self.card.height > 2
    }

    /// Extends the cluster's geometry upwards, so that links can begin at the client. `callee` is the card of the node
    /// that it has called last.
    pub(super) fn add_to(&mut self, geometry: &mut Geometry, callee: Option<Rect>) {
        // Beside its calls, the card takes the corner that is nearer to that node.
        let middle = self.cluster.x + self.cluster.width / 2;
        if !self.is_tall() && callee.is_some_and(|callee| callee.x > middle) {
            (self.calls.x, self.card.x) = (self.card.x, self.calls.right() - self.card.width);
        }
        // The client reaches both sides of a partition, so it sits above the tear.
        if let Some(tear) = geometry.tears.first().filter(|_| self.is_tall()) {
            let rightmost = self.calls.right().saturating_sub(self.card.width).max(self.calls.x);
            self.card.x = (tear.x + tear.width / 2).saturating_sub(self.card.width / 2).clamp(self.calls.x, rightmost);
        }
        geometry.area = geometry.area.union(self.card);
        geometry.cards.push(self.card);
        geometry.reserved.push(self.calls.outer(Margin::new(1, 0)));
        let border = Rect { height: 1, ..self.cluster };
        let note = Rect { x: border.right().saturating_sub(NOTE_CELLS), width: NOTE_CELLS, ..border };
        geometry.avoided.extend([border, Rect { width: TITLE_CELLS, ..border }, note]);
    }

    pub(super) fn draw(&self, model: &Model, mut canvas: Canvas<'_>) {
        let is_held = model.is_live() && model.is_time_stopped() && model.live.calls.iter().any(Call::is_waiting);
        if is_held {
            canvas.frame("Calls", Tone::Warn, &format!("time is stopped; {} lets it run", model.keys.label("pause")));
        } else {
            canvas.frame("Calls", Tone::Dim, "oldest first");
        }
        self.draw_card(model, canvas.region(self.card));
        draw_calls(model, canvas.region(self.calls));
    }

    fn draw_card(&self, model: &Model, mut canvas: Canvas<'_>) {
        const LABEL: &str = "timeout ";
        let world = model.shown();
        let skin = &model.skin;
        let margin = if self.is_tall() { 2 } else { 1 };
        canvas.fill(skin.surface(Surface::Card));
        canvas.row(0).fill(skin.solid(Tone::Dim));
        canvas.overlay(margin, 0, Span::styled("CLIENT", skin.solid(Tone::Dim)).into());
        if self.is_tall() {
            let reach = if world.partition_layout.sides.len() == 2 { "both sides" } else { "every node" };
            canvas.overlay(margin, 1, Line::from(vec![skin.span(Tone::Dim, "reaches "), Span::raw(reach)]));
        }
        let last_row = canvas.height().saturating_sub(1);
        let Some(call) = world.calls.iter().rfind(|call| call.is_waiting()) else {
            return canvas.text_at(margin, last_row, Tone::Dim, "idle");
        };
        // A submit has a timeout of its own, which we do not know.
        if call.request == Request::Submit {
            return canvas.text_at(margin, last_row, Tone::Dim, "waits");
        }
        let cells = canvas.width().saturating_sub(2 * margin + LABEL.len());
        let used = world.age_ms(call.sent.unix_ms) as f32 / TIMEOUT.as_millis() as f32;
        let filled = (cells as f32 * (1.0 - used).max(0.0)).ceil() as usize;
        let mut line = Line::from(skin.span(Tone::Dim, LABEL));
        line.extend(super::card::gauge(skin, Tone::Plain, filled, cells));
        canvas.overlay(margin, last_row, line);
    }
}

/// Draws as many of the newest calls as fit, the oldest first.
fn draw_calls(model: &Model, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let skin = &model.skin;
    let mut free = canvas.width() + 1;
    let mut boxes = Vec::new();
    for call in world.calls.iter().rev() {
        let node = world.short_name(world.callee(call), 8);
        let name = skin.span(if call.is_waiting() { Tone::Title } else { Tone::Plain }, call.name());
        let lines = [Line::from(vec![name, skin.span(Tone::Dim, format!(" at {node}"))]), state(model, call).into()];
        let cells = lines[0].width().max(lines[1].width()) + 2;
        let Some(left) = free.checked_sub(cells + 1) else { break };
        free = left;
        boxes.push((call, lines, cells as u16));
    }
    let mut x = canvas.area.x;
    for (call, lines, width) in boxes.into_iter().rev() {
        let mut region = canvas.region(Rect { x, width, ..canvas.area });
        region.fill(if call.is_waiting() { skin.tint(Tone::Warn, 18) } else { skin.surface(Surface::Bar) });
        for (row, line) in lines.into_iter().enumerate() {
            region.overlay(1, row, line);
        }
        region.drawn.calls.push((region.area, call.clone()));
        x += width + 1;
    }
}

fn state(model: &Model, call: &Call) -> Span<'static> {
    let glyphs = &model.skin.glyphs;
    let (tone, words) = call.state();
    let mark = match &call.ended {
        None => glyphs.waiting,
        Some((Outcome::Done { .. }, _)) if call.is_stale() => "!",
        Some((Outcome::Done { .. }, _)) => glyphs.good,
        Some((Outcome::Refused(_), _)) => glyphs.down,
        Some((Outcome::Unknown, _)) => "?",
    };
    model.skin.span(tone, format!("{mark} {words}"))
}

/// Returns the call to draw on a link, and the card of its node: the newest call that waits, or else one that has just
/// ended.
fn current_call<'a>(picture: &Picture<'a>) -> Option<(&'a Call, usize)> {
    let world = picture.model.shown();
    let has_just_ended =
        |call: &&Call| call.ended.as_ref().is_some_and(|(_, at)| world.age_ms(at.unix_ms) < OUTCOME_MS);
    let call =
        world.calls.iter().rfind(|call| call.is_waiting()).or_else(|| world.calls.iter().rfind(has_just_ended))?;
    Some((call, picture.nodes.iter().position(|(slot, _)| *slot == call.node)?))
}

/// Returns the client's links: one to the node of the current call and, in a large picture, one to each leader.
pub(super) fn links(picture: &Picture<'_>) -> Vec<Link> {
    let Some(client) = &picture.client else { return Vec::new() };
    let leads = |card: &usize| picture.nodes[*card].1.live_status().is_some_and(|status| status.role() == Role::Leader);
    let mut cards = Vec::from_iter((0..picture.nodes.len()).filter(|card| client.is_tall() && leads(card)));
    if let Some((_, card)) = current_call(picture).filter(|(_, card)| !cards.contains(card)) {
        cards.push(card);
    }
    cards.into_iter().map(|card| (picture.nodes.len(), End::Card(card))).collect()
}

/// Draws the current call on its link. It is white while it travels, amber while it waits, and then shows its outcome.
pub(super) fn add_call(picture: &Picture<'_>, routes: &[(Link, Route)], wires: &mut Wires<'_>) {
    let model = picture.model;
    let skin = &model.skin;
    let Some((call, card)) = current_call(picture) else { return };
    let link = (picture.nodes.len(), End::Card(card));
    let Some((_, route)) = routes.iter().find(|(known, route)| *known == link && route.len() > 2) else { return };
    let progress = model.animation_progress(call.sent.run_ms, TRAVEL_MS);
    let name = if call.request == Request::Read { format!("read {REGISTER_KEY}") } else { call.name() };
    let (tone, text) = match call.state() {
        _ if progress < 1.0 => (Tone::You, name),
        _ if call.is_waiting() => (Tone::Warn, name),
        outcome => outcome,
    };
    // An answer travels the other way.
    let mut route: Vec<Position> = route.to_vec();
    if progress >= 1.0 && !call.is_waiting() {
        route.reverse();
    }
    let head = 1 + ((route.len() - 3) as f32 * progress).round() as usize;
    wires.line(&route[..=head + 1], Stroke::Heavy, |_| skin.shade(tone, 100));
    wires.arrow(&route, head, skin.style(tone));
    let chip = Span::styled(format!(" {text} "), skin.solid(tone));
    let label = wires.label(&route, head / 2, |_| chip.clone()).or_else(|| wires.note(&route, head / 2, chip));
    if let Some(label) = label.filter(|_| tone == Tone::Warn && call.is_waiting()) {
        if call.request == Request::Read {
            wires.caption(label, label.y.saturating_sub(1), skin.span(Tone::Dim, "linearizable"));
        }
        let waited = format_span_ms(model.shown().age_ms(call.sent.unix_ms) / 100 * 100);
        wires.caption(label, label.y + 1, skin.span(Tone::Warn, format!("has waited {waited}")));
    }
}
