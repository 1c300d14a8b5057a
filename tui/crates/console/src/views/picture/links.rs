//! Draws the links between the nodes' boxes (*cards*) in the picture, and the messages that travel on them.
//!
//! To avoid clutter, we only draw the links of leaders and candidates, links with a fault, and links that carry a
//! message. Only the messages that the caption is about have labels. A *flight* is a message in transit. A *tear* is the gap between two sides of a partition, where lost
//! messages end.

use std::collections::BTreeSet;

use raftdeck_cluster::{
    faults,
    snapshot::status::Status,
    world::{
        events::caption::Subject,
        messages::traffic::{CUT_AT, Flight, is_heartbeat},
    },
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{MessageKind, Role, SentMessage, VoteRefusal},
};
use raftdeck_text::tone::Tone;
use ratatui::layout::{Position, Rect};

use super::{
    Picture, client, lanes, message,
    routes::{self, End, Link},
    wires::{Stroke, Wires, arrowhead},
};
use crate::{
    model::Hit,
    views::widgets::canvas::{Canvas, Span},
};

/// The length of the trail behind a message, and the percentage of colour left at its far end.
const TRAIL_CELLS: usize = 14;
const TRAIL_FADED_PERCENT: usize = 55;

const NAME_CELLS: usize = 6;

/// A link that is drawn even when it carries no message. `from` and `to` are card indexes.
struct PermanentLink {
    from: usize,
    to: usize,
}

pub(super) fn draw(picture: &Picture<'_>, subject: Subject, canvas: &mut Canvas<'_>) {
    let permanent = permanent_links(picture);
    let flights = visible_flights(picture, subject);
    // Route the standing links first. A message reuses an existing link in either direction, or else adds its own.
    let mut links = Vec::from_iter(permanent.iter().map(|link| (link.from, End::Card(link.to))));
    links.extend(client::links(picture));
    for (_, link) in &flights {
        if !links.contains(link) && reversed(*link).is_none_or(|back| !links.contains(&back)) {
            links.push(*link);
        }
    }
    let routes = routes::find(&picture.geometry, &links);
    let route_of = |link: Link| match links.iter().position(|known| *known == link) {
        Some(index) => routes[index].to_vec(),
        None => {
            let back = links.iter().position(|known| Some(*known) == reversed(link));
            back.map_or_else(Vec::new, |index| routes[index].iter().rev().copied().collect())
        }
    };

    let skin = &picture.model.skin;
    let mut wires = Wires::new(&picture.geometry, &skin.glyphs);
    let states = Vec::from_iter(permanent.iter().map(|link| state(picture, link)));
    for (index, route) in routes.iter().enumerate() {
        let (stroke, style) = match states.get(index) {
            Some(State::PeerDown | State::Cut(_)) => (Stroke::Broken, skin.shade(Tone::Bad, 70)),
            Some(State::Degraded(_)) => (Stroke::Broken, skin.shade(Tone::Warn, 80)),
            Some(State::Voted) => (Stroke::Plain, skin.shade(Tone::Good, 100)),
            Some(State::Healthy) | None => (Stroke::Plain, skin.faint()),
        };
        // Draw no line to a tear. A message that ends there is shown only by its trail.
        if matches!(links[index].1, End::Card(_)) {
            wires.line(route, stroke, |_| style);
        }
    }

    lanes::add(picture, &mut wires, canvas);
    client::add_call(picture, &Vec::from_iter(links.iter().copied().zip(routes.iter().cloned())), &mut wires);

    // Add texts in order of importance, because those that find no room are dropped.
    let messages = flights.iter().map(|(flight, link)| MessageOnRoute::new(*flight, route_of(*link), link.1));
    let mut messages = Vec::from_iter(messages.flatten());
    messages.iter().for_each(|message| message.add_trail(picture, &mut wires));
    canvas.drawn.flights.extend(messages.iter().map(|message| message.flight));
    // The small picture of the overview has no room for words.
    let has_words = |message: &MessageOnRoute| {
        let sent = message.flight.message;
        picture.model.is_picture_layout() && (subject.includes(&sent) || picture.model.opened_message == Some(sent))
    };
    messages.sort_by_key(|message| (!message.is_granted_vote(), !has_words(message), message.flight.is_lost));
    for (state, route) in states.iter().zip(&routes) {
        add_mark(picture, state, route, &mut wires);
    }
    let labels =
        Vec::from_iter(messages.iter().map(|message| message.add_label(picture, has_words(message), &mut wires)));
    for (message, label) in messages.iter().zip(labels) {
        let Some(label) = label else { continue };
        canvas.drawn.hits.push((label, Hit::Message(message.flight.message)));
        if message.flight.is_lost && label.width > 1 && message.has_arrived() {
            wires.caption(label, label.y + 1, skin.span(Tone::Bad, format!("{} dropped", skin.glyphs.down)));
        }
        if let Some(name) = message::name_above(&message.flight.message)
            && label.width > 1
        {
            wires.caption(label, label.y.saturating_sub(1), skin.span(Tone::Dim, name));
        }
    }
    for (state, route) in states.iter().zip(&routes) {
        let note = match state {
            State::PeerDown => Span::styled("no answer", skin.shade(Tone::Bad, 100)),
            State::Voted => skin.strong(Tone::Good, format!("{} vote", skin.glyphs.good)),
            State::Healthy | State::Cut(_) | State::Degraded(_) => continue,
        };
        wires.note(route, route.len() * 2 / 3, note);
    }
    wires.draw(canvas);
}

fn reversed((from, to): Link) -> Option<Link> {
    match to {
        End::Card(to) => Some((to, End::Card(from))),
        End::Tear(_) => None,
    }
}

/// Returns the links to draw even without a message: those of leaders and candidates, then those with a fault. No link
/// crosses a tear.
fn permanent_links(picture: &Picture<'_>) -> Vec<PermanentLink> {
    let statuses = Vec::from_iter(picture.nodes.iter().map(|(_, node)| node.live_status()));
    let cards = &picture.geometry.cards[..picture.nodes.len()];
    let is_hub =
        |index: &usize| statuses[*index].is_some_and(|status| matches!(status.role(), Role::Leader | Role::Candidate));
    let mut hubs = Vec::from_iter((0..cards.len()).filter(is_hub));
    hubs.sort_by_key(|index| Some(picture.nodes[*index].0) != picture.overview.leader);

    let candidates = statuses.iter().flatten().filter(|status| status.role() == Role::Candidate).count();
    let mut pairs = Vec::new();
    for &from in &hubs {
        // Route the nearest nodes first, so that the links fan out without crossing.
        let mut others = Vec::from_iter(0..cards.len());
        // With several candidates, all their links would cover the picture. Link each only to its voters.
        if let Some(rival) = statuses[from].filter(|status| status.role() == Role::Candidate && candidates > 1) {
            let votes = picture.model.shown().votes(rival.id());
            others.retain(|to| picture.nodes[*to].1.id.is_some_and(|id| votes.contains(&id)));
        }
        // A row counts as four columns here, which favours nodes at a similar height.
        others.sort_by_key(|to| cards[from].x.abs_diff(cards[*to].x) + 4 * cards[from].y.abs_diff(cards[*to].y));
        pairs.extend(others.into_iter().map(|to| (from, to)));
    }
    for (from, status) in statuses.iter().enumerate() {
        let peers = status.iter().flat_map(|status| &status.faults).filter_map(faults::peer);
        pairs.extend(peers.filter_map(|peer| picture.card_of(peer)).map(|to| (from, to)));
    }
    let mut seen = BTreeSet::new();
    let mut links = Vec::new();
    for (from, to) in pairs {
        let is_member = !picture.model.shown().has_left(picture.nodes[to].1);
        if from == to || !is_member || picture.tear_between(from, to).is_some() || picture.has_lanes(from, to) {
            continue;
        }
        let is_new = seen.insert((from.min(to), from.max(to)));
        if is_new {
            links.push(PermanentLink { from, to });
        }
    }
    links
}

enum State {
    Healthy,
    /// The candidate has received the other node's vote.
    Voted,
    /// The other node is down.
    PeerDown,
    /// The link is cut. Holds the label's text.
    Cut(String),
    /// The link has some other fault. Holds the fault's description.
    Degraded(String),
}

fn state(picture: &Picture<'_>, link: &PermanentLink) -> State {
    let world = picture.model.shown();
    let glyphs = &picture.model.skin.glyphs;
    let from = picture.nodes[link.from].1;
    let to = picture.nodes[link.to].1;
    let Some((from_id, to_id)) = from.id.zip(to.id) else { return State::Healthy };
    let one_way = |sender: &str, receiver: &str| {
        let [sender, receiver] = [sender, receiver].map(|name| world.short_name(name, NAME_CELLS));
        State::Cut(format!("{} {sender}{}{receiver}", glyphs.down, glyphs.leads_to))
    };
    let fault_towards = |status: Option<&Status>, peer: NodeId| {
        status?.faults.iter().find(|own| faults::peer(own) == Some(peer)).map(faults::describe)
    };
    let is_candidate = from.live_status().is_some_and(|status| status.role() == Role::Candidate);
    match (world.is_cut(from_id, to_id), world.is_cut(to_id, from_id)) {
        _ if world.is_down(picture.overview, to) => State::PeerDown,
        (true, true) => State::Cut(format!("{} cut", glyphs.down)),
        (true, false) => one_way(&from.name, &to.name),
        (false, true) => one_way(&to.name, &from.name),
        (false, false) if is_candidate && world.votes(from_id).contains(&to_id) => State::Voted,
        (false, false) => {
            let fault = fault_towards(from.live_status(), to_id).or_else(|| fault_towards(to.live_status(), from_id));
            fault.map_or(State::Healthy, State::Degraded)
        }
    }
}

/// Marks a fault on its link, in words if there is room, or else with a single symbol.
fn add_mark(picture: &Picture<'_>, state: &State, route: &[Position], wires: &mut Wires<'_>) {
    let skin = &picture.model.skin;
    let middle = route.len() / 2;
    let (tone, words, sign, index) = match state {
        State::Cut(words) => (Tone::Bad, Some(words), skin.glyphs.down, middle),
        State::Degraded(words) => (Tone::Warn, Some(words), "~", middle),
        State::PeerDown => (Tone::Bad, None, skin.glyphs.down, route.len().saturating_sub(2)),
        State::Healthy | State::Voted => return,
    };
    let in_words =
        |words| wires.label(route, index, |_| skin.span(tone, format!(" {words} ")).patch_style(skin.tint(tone, 20)));
    if words.and_then(in_words).is_none() {
        wires.label(route, index, |_| skin.span(tone, sign));
        if let Some(words) = words {
            wires.note(route, index, skin.span(tone, words.clone()));
        }
    }
}

/// Returns the messages to draw, at most one per link. If a sender loses several at one tear, we show the first.
fn visible_flights(picture: &Picture<'_>, subject: Subject) -> Vec<(Flight, Link)> {
    let world = picture.model.shown();
    let mut flights: Vec<(Flight, Link)> = Vec::new();
    let mut all = picture.model.flights();
    // On each link, prefer a message that the caption is about, and then any other to a heartbeat.
    all.sort_by_key(|flight| (!subject.includes(&flight.message), is_heartbeat(&flight.message)));
    for flight in all {
        let SentMessage { from, to, .. } = flight.message;
        let Some((from, to)) = picture.card_of(NodeId(from)).zip(picture.card_of(NodeId(to))) else { continue };
        let link = (from, picture.tear_between(from, to).map_or(End::Card(to), End::Tear));
        let is_receiver_down = world.is_down(picture.overview, picture.nodes[to].1);
        // A message that crossed just before the cut has no route to draw it on.
        let has_crossed = matches!(link.1, End::Tear(_)) && !flight.is_lost;
        if !is_receiver_down
            && !has_crossed
            && !picture.has_lanes(from, to)
            && flights.iter().all(|(_, known)| *known != link)
        {
            flights.push((flight, link));
        }
    }
    flights.sort_by_key(|(flight, _)| (flight.message.from, flight.message.to));
    flights
}

/// A message and its route, starting at the sender.
struct MessageOnRoute {
    flight: Flight,
    route: Vec<Position>,
    /// The message's current position, as an index into the route.
    head: usize,
}

impl MessageOnRoute {
    fn new(flight: Flight, mut route: Vec<Position>, end: End) -> Option<MessageOnRoute> {
        // A lost message gets as far as the tear, or else to the middle of its link.
        if flight.is_lost && matches!(end, End::Card(_)) {
            route.truncate(route.len() / 2 + 2);
        }
        // A lost message stops at `CUT_AT` of its flight, which must correspond to the end of its shortened route.
        let progress = if flight.is_lost { flight.progress / CUT_AT } else { flight.progress };
        // The route's first and last cells are not drawn, so the head moves from index 1 to the last but one.
        let head = 1 + (route.len().checked_sub(3)? as f32 * progress.min(1.0)).round() as usize;
        Some(MessageOnRoute { flight, route, head })
    }

    fn is_granted_vote(&self) -> bool {
        self.flight.message.kind() == MessageKind::Vote && self.flight.message.refusal() == VoteRefusal::None
    }

    fn has_arrived(&self) -> bool {
        self.head + 2 == self.route.len()
    }

    /// Draws the fading trail behind the message. A lost message's trail reaches all the way back to its sender.
    fn add_trail(&self, picture: &Picture<'_>, wires: &mut Wires<'_>) {
        let start = if self.flight.is_lost { 0 } else { self.head.saturating_sub(TRAIL_CELLS) };
        let style = |index: usize| {
            let behind = (self.head - 1 - start - index).min(TRAIL_CELLS);
            let percent = 100 - (100 - TRAIL_FADED_PERCENT) * behind / TRAIL_CELLS;
            picture.model.skin.shade(Tone::Term(self.flight.message.term), percent as u8)
        };
        wires.line(&self.route[start..=self.head + 1], Stroke::Heavy, style);
    }

    /// Writes the message's label on its link, or just an arrow if there is no room or no text. Returns the area used.
    fn add_label(&self, picture: &Picture<'_>, has_words: bool, wires: &mut Wires<'_>) -> Option<Rect> {
        let model = picture.model;
        let skin = &picture.model.skin;
        let message = self.flight.message;
        let (tone, words) = message::label(model, &message);
        let style = match tone {
            _ if model.opened_message == Some(message) => skin.solid(Tone::Focus),
            _ if self.flight.is_lost && skin.is_painted() => skin.style(Tone::Title).patch(skin.tint(Tone::Bad, 32)),
            _ if self.flight.is_lost => skin.solid(Tone::Bad),
            // Use a tint, because a solid warning colour would look like a candidate's title bar.
            Tone::Warn if skin.is_painted() => skin.strong(tone, "").style.patch(skin.tint(tone, 25)),
            _ => skin.solid(tone),
        };
        let chip = |index: usize| match arrowhead(&skin.glyphs, &self.route, index) {
            right if right == skin.glyphs.right => Span::styled(format!(" {words} {right} "), style),
            other => Span::styled(format!(" {other} {words} "), style),
        };
        if has_words && let Some(rect) = wires.label(&self.route, self.head, chip) {
            return Some(rect);
        }
        let tone = if self.flight.is_lost { Tone::Bad } else { Tone::Term(message.term) };
        let head = wires.arrow(&self.route, self.head, skin.style(tone));
        if !has_words {
            return head;
        }
        wires.note(&self.route, self.head, Span::styled(format!(" {words} "), style)).or(head)
    }
}
