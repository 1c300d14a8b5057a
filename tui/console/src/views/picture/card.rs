//! One node of the picture: its name, role and term, and its election timer or its votes.
//!
//! ```text
//! ╭ n4 follower ─────╮     n4 follower
//! │ T2 ━━━━━━━━━···· │     T2 ━━━━━━━····
//! ╰─ voted for n3 ───╯
//! ```

use raftdeck_control::cluster::quorum::is_frozen;
use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::Role,
};
use ratatui::layout::Margin;

use crate::{
    model::{Hit, Model, register},
    style::{
        text::{fit, width},
        theme::Tone,
    },
    views::{
        canvas::{Canvas, Line, Span},
        is_lit, node_state,
    },
    world::{fact::Slot, fault, node::Node, overview::Overview, status::Status},
};

/// A narrower card has its role in the second line, in place of the timer.
const WIDTH_FOR_TIMER: usize = 16;

/// The cells beside the name: the cursor, a space and the role.
const BESIDE_NAME: usize = 12;

const VOTED_NAME_CELLS: usize = 6;

pub(super) struct Card<'a> {
    pub(super) model: &'a Model,
    pub(super) overview: &'a Overview,
    pub(super) slot: Slot,
    pub(super) node: &'a Node,
}

impl Card<'_> {
    pub(super) fn draw(&self, mut canvas: Canvas<'_>) {
        canvas.drawn.hits.push((canvas.area, Hit::Node(self.slot)));
        canvas.drawn.cards.push((canvas.area, self.slot));
        let skin = &self.model.skin;
        let (role, tone) = node_state::role(self.model, self.overview, self.slot);
        let cells = canvas.width();
        if canvas.height() >= 3 {
            return self.draw_framed(&role, tone, canvas);
        }
        let is_wide = cells >= WIDTH_FOR_TIMER;
        let side = node_state::side(self.overview, self.node).map(|(side, tone)| skin.span(tone, format!(" {side}")));
        let role = skin.span(tone, format!(" {role}"));
        let mut first = self.name(cells.saturating_sub(if is_wide { BESIDE_NAME + 2 } else { 7 }));
        let mut second = Line::from(" ");
        match (canvas.height(), is_wide) {
            (1, _) => first.extend([Span::raw(" "), self.value().unwrap_or_else(|| self.term()), role]),
            (_, true) => {
                first.extend([role].into_iter().chain(side));
                let is_follower = self.node.last_status().is_some_and(|status| status.role() == Role::Follower);
                let vote =
                    self.voted_for().filter(|_| is_follower).map(|name| format!(" for {name}")).unwrap_or_default();
                // The value of x takes the room of the vote.
                let vote = if self.value().is_some() { String::new() } else { vote };
                second.extend(self.progress((cells - 1).saturating_sub(width(&vote))));
                second.push_span(vote);
            }
            (_, false) => {
                first.extend([Span::raw(" "), self.value().unwrap_or_else(|| self.term())].into_iter().chain(side));
                second = role.into();
            }
        }
        canvas.lines([first, second]);
    }

    fn draw_framed(&self, role: &str, tone: Tone, mut canvas: Canvas<'_>) {
        let skin = &self.model.skin;
        let is_stopped = self.node.live_status().is_none_or(|status| is_frozen(status));
        let border = match self.node.last_status() {
            _ if is_stopped => skin.glyphs.card_stopped,
            Some(status) if status.role() == Role::Leader && !self.overview.stale.contains(&self.slot) => {
                skin.glyphs.card_leader
            }
            _ => skin.glyphs.card,
        };
        let own_tone = if tone == Tone::Plain { Tone::Dim } else { tone };
        canvas.border(border, self.side_tone().unwrap_or(own_tone));
        let mut edges = canvas.part(canvas.area.inner(Margin::new(1, 0)));
        let cells = edges.width() - 2;
        let mut title = self.name(edges.width().saturating_sub(BESIDE_NAME));
        title.push_span(skin.span(tone, format!(" {role} ")));
        edges.overlay(0, 0, title);
        edges.overlay(1, 1, self.progress(cells));
        let last = edges.height() - 1;
        if let Some(status) = self.node.last_status().filter(|_| last > 2) {
            let both = format!("log {} commit {}", status.last, status.commit);
            let text = if both.len() <= cells { both } else { format!("commit {}", status.commit) };
            edges.text_at(1, 2, Tone::Dim, &fit(&text, cells, false));
        }
        let side = node_state::side(self.overview, self.node);
        let room = if side.is_some() { cells - 4 } else { cells };
        if let Some((tone, note)) = self.note(room) {
            edges.text_at(0, last, tone, &format!(" {} ", fit(&note, width(&note).min(room), false)));
        }
        if let Some((side, tone)) = side {
            edges.text_at(cells - 1, last, tone, &format!(" {side} "));
        }
    }

    /// In a partition, all nodes of a side have one colour.
    fn side_tone(&self) -> Option<Tone> {
        node_state::side(self.overview, self.node).map(|(_, tone)| tone)
    }

    fn name(&self, cells: usize) -> Line<'static> {
        let (model, skin) = (self.model, &self.model.skin);
        let is_selected = self.slot.0 == model.cursor;
        let mut line = Line::default();
        if is_selected {
            line.push_span(skin.span(Tone::Focus, skin.glyphs.cursor));
        }
        if model.marked.contains(&self.slot) {
            line.push_span(skin.span(Tone::You, skin.glyphs.marked));
        } else if !is_selected {
            line.push_span(" ");
        }
        let tone = if is_selected || is_lit(model, self.node) {
            Tone::Cursor
        } else {
            self.side_tone().unwrap_or(Tone::Title)
        };
        line.push_span(skin.span(tone, model.shown().short_name(&self.node.name, cells.max(2))));
        line
    }

    fn term(&self) -> Span<'static> {
        let Some(status) = self.node.last_status() else { return Span::raw("") };
        let tone = if self.node.live() { Tone::Term(status.term) } else { Tone::Dim };
        self.model.skin.span(tone, Term(status.term).to_string())
    }

    /// In the slow demo, the value of `x` that the node has applied.
    fn value(&self) -> Option<Span<'static>> {
        self.model.register.as_ref()?;
        Some(self.model.skin.span(Tone::Title, register::applied(self.node)?))
    }

    /// The term, what the node waits for, and its value.
    fn progress(&self, cells: usize) -> Line<'static> {
        let term = self.term();
        let value = self.value();
        let room = cells.saturating_sub(term.width() + 1 + value.as_ref().map_or(0, |value| value.width() + 1));
        let (text, tone) = match self.node.live_status() {
            None => (String::new(), Tone::Dim),
            Some(status) => match status.role() {
                Role::Leader if is_frozen(status) => ("as leader".into(), Tone::Dim),
                Role::Leader => {
                    let share = self.overview.network.share_of(status.id());
                    let short = format!("{}/{}", share.have, share.of);
                    let long = format!("reaches {short}");
                    (
                        if long.len() <= room { long } else { short },
                        if share.is_majority() { Tone::Good } else { Tone::Bad },
                    )
                }
                Role::Candidate | Role::PreCandidate => (self.tally(status, room), Tone::Warn),
                Role::Follower | Role::Unspecified => self.timer(status, room),
            },
        };
        let mut line = Line::from(vec![term, Span::raw(" "), self.model.skin.span(tone, fit(&text, room, false))]);
        line.extend(value.into_iter().flat_map(|value| [Span::raw(" "), value]));
        line
    }

    fn timer(&self, status: &Status, cells: usize) -> (String, Tone) {
        const LABEL: &str = "timer ";
        let label = if cells > 2 * LABEL.len() { LABEL } else { "" };
        match node_state::election_bar(self.model, status, cells - label.len()) {
            Some((bar, Tone::Dim)) if !is_frozen(status) => (format!("{label}{bar}"), Tone::Plain),
            Some((bar, tone)) => (format!("{label}{bar}"), tone),
            None => (String::new(), Tone::Dim),
        }
    }

    /// A filled mark for each vote that a candidate has, and an empty one for each that it still needs.
    fn tally(&self, status: &Status, cells: usize) -> String {
        let glyphs = &self.model.skin.glyphs;
        let votes = self.model.shown().votes(status.id());
        let share = self.overview.network.voters.share(|voter| votes.contains(&voter));
        // The first election of a cluster needs the pre-votes of all.
        let needed = if status.role() == Role::PreCandidate && status.last == 0 { share.of } else { share.needed() };
        let marks = glyphs.live.repeat(share.have) + &glyphs.waiting.repeat(needed.saturating_sub(share.have));
        let words: &[&str] = if status.role() == Role::PreCandidate { &["pre-votes ", "pre "] } else { &["votes "] };
        let word = words.iter().find(|word| word.len() + width(&marks) <= cells).unwrap_or(&"");
        format!("{word}{marks}")
    }

    /// A fault of the node, or else its vote.
    fn note(&self, cells: usize) -> Option<(Tone, String)> {
        let world = self.model.shown();
        let status = self.node.live_status()?;
        let id = status.id();
        let peers = || status.peers.iter().map(|peer| NodeId(peer.node)).filter(|peer| self.overview.up(*peer));
        let is_mute = peers().all(|peer| world.is_cut(id, peer));
        let is_deaf = peers().all(|peer| world.is_cut(peer, id));
        let own = status.faults.iter().find(|own| fault::peer(own).is_none() && !fault::freezes(own));
        match (is_mute, is_deaf, own) {
            (true, true, _) if peers().next().is_some() => Some((Tone::Bad, "cut off".into())),
            (true, false, _) => Some((Tone::Bad, "cannot send".into())),
            (false, true, _) => Some((Tone::Bad, "hears nobody".into())),
            (_, _, Some(own)) => Some((Tone::Bad, fault::describe(own))),
            _ => {
                let name = self.voted_for()?;
                let long = format!("voted for {name}");
                Some((Tone::Plain, if width(&long) <= cells { long } else { format!("voted {name}") }))
            }
        }
    }

    /// The other node that has its vote in this term.
    fn voted_for(&self) -> Option<String> {
        let world = self.model.shown();
        let status = self.node.live_status().filter(|status| ![0, status.node].contains(&status.voted_for))?;
        Some(world.short_name(&world.name(NodeId(status.voted_for)), VOTED_NAME_CELLS))
    }
}
