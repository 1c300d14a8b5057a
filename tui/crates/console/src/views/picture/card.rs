//! Draws a *card*, the box that represents a node in the picture of the cluster. It has the node's name and role on a
//! coloured bar, with its term, its activity and its election timer below.
//!
//! A large card also shows one value in large digits. That is the token of the job that the picture follows, or else
//! the value of the key `x` (the *register*) once it has been written, or else the term. Themes without backgrounds draw a frame
//! around the card instead of colouring it.

use raftdeck_cluster::{
    faults,
    health::quorum::is_frozen,
    snapshot::status::Status,
    world::{
        calls::{self, Request},
        fact::Slot,
        joint::Joint,
        log::{
            entries::{EntryId, EntryState},
            replication::{Difference, difference},
            runs::Counts,
        },
        node::Node,
        overview::Overview,
        work::story::Story,
    },
};
use raftdeck_look::font;
use raftdeck_shared::{
    etcd::REGISTER_KEY,
    ids::{Index, NodeId},
    wire::{EntryPurpose, Role},
};
use raftdeck_text::{cells::width, tone::Tone};
use ratatui::{
    layout::{Margin, Rect},
    style::Style,
};

use crate::{
    model::{Hit, Model},
    style::{
        text::{entries, fit, with_commas},
        theme::{Skin, Surface},
    },
    views::{
        is_highlighted, node_state,
        widgets::canvas::{Canvas, Line, Span},
    },
};

/// Minimum height of a large card, which has large digits and a footer line.
const LARGE_HEIGHT: usize = 6;

/// The minimum width left for text beside the large digits.
const TEXT_CELLS_MIN: usize = 14;

const NARROW_CELLS: usize = 19;
const OTHER_NAME_CELLS: usize = 6;
const TIMER_CELLS_MAX: usize = 14;

/// How far back from the end of the log the card's footer looks for a job or write.
const RECENT_ENTRIES: u64 = 4;

pub(super) struct Card<'a> {
    pub(super) model: &'a Model,
    pub(super) overview: &'a Overview,
    pub(super) slot: Slot,
    pub(super) node: &'a Node,
    pub(super) joint: Option<&'a Joint>,
    pub(super) story: Option<&'a Story<'a>>,
}

impl Card<'_> {
    fn skin(&self) -> &Skin {
        &self.model.skin
    }

    pub(super) fn draw(&self, mut canvas: Canvas<'_>) {
        canvas.drawn.hits.push((canvas.area, Hit::Node(self.slot)));
        canvas.drawn.cards.push((canvas.area, self.slot));
        let (role, tone) = node_state::role(self.model, self.overview, self.slot);
        let is_framed = !self.skin().is_painted() && canvas.height() >= 3;
        self.draw_background(tone, is_framed, &mut canvas);
        let has_role = self.draw_title(&role, tone, is_framed, canvas.row(0));

        let margin = if canvas.height() >= LARGE_HEIGHT { 2 } else { 1 };
        let mut body = canvas.region(canvas.area.inner(Margin::new(margin, 0)));
        let cells = body.width();
        // The layout depends on the card's height. If the role did not fit in the title, it takes the second row.
        match body.height() {
            LARGE_HEIGHT.. => return self.draw_large(canvas),
            _ if !has_role => {
                body.overlay(0, 2, self.with_value(cells, |max_width| self.activity(max_width)));
                // Without a frame, a long role may use the margins.
                let max_width = if is_framed { cells } else { canvas.width() };
                let role = fit(&role, width(&role).min(max_width), false);
                let indent = (canvas.width() - width(&role)).min(1);
                canvas.overlay(indent, 1, self.skin().span(tone, role).into());
            }
            3.. => {
                let term = self.term_beside_note(cells);
                let last = body.height() - 1;
                let note = self.note(cells.saturating_sub(term.width() + 1), last > 2);
                body.overlay(0, 1, term.into());
                body.overlay_right(0, 1, note);
                if let Some(groups) = self.groups().filter(|_| last > 2) {
                    body.overlay(0, 2, self.labelled("votes in ", groups, cells));
                }
                body.overlay(0, last, self.with_value(cells, |max_width| self.activity(max_width)));
            }
            _ => {
                let mut line = Line::from(vec![self.short_term(), Span::raw(" ")]);
                let max_width = cells.saturating_sub(line.width());
                line.extend(
                    self.with_value(max_width, |max_width| {
                        self.votes(max_width).unwrap_or_else(|| self.activity(max_width))
                    })
                    .spans,
                );
                body.overlay(0, 1, line);
            }
        }
        if let Some(last) = canvas.height().checked_sub(1).filter(|last| *last > 0) {
            self.draw_job_row(canvas.row(last));
        }
    }

    fn draw_background(&self, tone: Tone, is_framed: bool, canvas: &mut Canvas<'_>) {
        let skin = self.skin();
        let is_neutral = matches!(tone, Tone::Plain | Tone::Dim);
        // Clear the area first, because cards pass over each other while they slide.
        let surface = if is_neutral { skin.surface(Surface::Card) } else { skin.tint(tone, 18) };
        for position in canvas.area.positions() {
            canvas.cell(position, surface, ' ');
        }
        if is_framed {
            let is_stopped = self.node.live_status().is_none_or(|status| is_frozen(status));
            let border = match tone {
                _ if is_stopped => skin.glyphs.card_stopped,
                Tone::Good => skin.glyphs.card_leader,
                _ => skin.glyphs.card,
            };
            canvas.border(border, if is_neutral { skin.frame() } else { skin.shade(tone, 100) });
        }
    }

    /// Draws the name and the role. If the role does not fit, draws the term instead and returns false.
    fn draw_title(&self, role: &str, tone: Tone, is_framed: bool, mut row: Canvas<'_>) -> bool {
        let model = self.model;
        let skin = self.skin();
        let is_neutral = matches!(tone, Tone::Plain | Tone::Dim);
        let bar = match tone {
            _ if is_framed => skin.style(tone),
            _ if is_neutral => skin.surface(Surface::Title),
            _ => skin.solid(tone),
        };
        let mut row = row.region(row.area.inner(Margin::new(is_framed.into(), 0)));
        if !is_framed {
            row.fill(bar);
        }
        let is_selected = self.slot.0 == model.cursor;
        let cursor = if is_selected { skin.glyphs.cursor } else { " " };
        let mark = if model.marked.contains(&self.slot) { skin.glyphs.marked } else { " " };
        // A narrow card has no room for spaces around the cursor.
        let marks = &match (row.width() > NARROW_CELLS, is_selected) {
            (true, true) => format!(" {cursor}{mark}"),
            (true, false) => format!(" {mark}"),
            (false, _) => format!("{cursor}{}", mark.trim()),
        };
        let role_cells = width(role) + 2;
        let has_role = width(marks) + width(&self.node.name).min(OTHER_NAME_CELLS) + role_cells <= row.width();
        let right = if has_role { role.to_owned() } else { self.short_term().content.into_owned() };
        let name_cells = row.width().saturating_sub(width(marks) + width(&right) + 2).max(2);
        let name = model.shown().short_name(&self.node.name, name_cells);
        // Highlight the name if a lesson points at it. Do the same for the selected card if it is framed, since a frame
        // is less prominent than a bar.
        let name_style = match ((is_selected && is_framed) || is_highlighted(model, self.node), is_framed || is_neutral)
        {
            (true, true) => skin.solid(Tone::Plain),
            (true, false) => skin.style(Tone::You).patch(skin.tint(tone, 0)),
            (false, _) => skin.style(Tone::Title).patch(bar),
        };
        row.overlay_right(0, 0, Span::styled(format!(" {right} "), bar).into());
        row.overlay(0, 0, Span::styled(format!("{marks}{name} "), name_style).into());
        has_role
    }

    fn draw_large(&self, mut canvas: Canvas<'_>) {
        let skin = self.skin();
        let foot = canvas.height() - 1;
        let cells = canvas.width() - 4;
        let scale = if foot >= 7 { 2 } else { 1 };
        let (label, number, tone) = self.large_value();
        let groups = self.groups();
        // Use the largest digits that leave enough room for the text beside them.
        let digits = (1..=scale).rev().filter_map(|scale| font::large(&number, scale));
        let digits = digits
            .filter(|_| skin.glyphs.has_blocks && groups.is_none())
            .find(|rows| width(&rows[0]) + TEXT_CELLS_MIN < cells);
        let digit_cells = digits.as_ref().map_or(0, |rows| width(&rows[0]) + 1);
        let top = (foot - 1) / 2;

        let text_cells = cells - digit_cells;
        let mut lines = [self.term().into(), self.relation(text_cells), self.timer(text_cells)];
        if let Some(digits) = &digits {
            let first = top + 1 - digits.len() / 2;
            for (row, line) in digits.iter().enumerate() {
                canvas.overlay_right(2, first + row, Span::styled(line.clone(), skin.shade(tone, 100)).into());
            }
            // The digits already show the term, so use the first line for the commit index.
            if !self.model.shown().has_x() && self.token().is_none() {
                lines[0] = self.commit();
            }
            // Put the digits' label to their left, preferably in the middle row.
            let has_room = |row: &usize| lines[*row].width() + label.len() < text_cells;
            if let Some(row) = [1, 0, 2].into_iter().find(has_room) {
                canvas.overlay_right(2 + digit_cells, top + row, skin.span(tone, label).into());
            }
        } else if let Some(value) =
            self.short_token(text_cells.saturating_sub(lines[0].width() + 1)).or_else(|| self.value())
        {
            canvas.overlay_right(2, top, value.into());
        }
        if let Some(groups) = groups {
            lines[2] = self.labelled("votes in ", groups, text_cells);
        }
        for (row, line) in lines.into_iter().enumerate() {
            canvas.overlay(2, top + row, line);
        }

        if self.draw_job_row(canvas.row(foot)) {
            return;
        }
        let confirmations = self.confirmations(cells);
        if let Some(line) = confirmations.filter(|_| self.fault().is_none()) {
            canvas.row(foot).fill(skin.tint(Tone::Warn, 32));
            canvas.overlay_centred(foot, line);
        } else if let Some((tone, text)) = self.footer(cells) {
            canvas.row(foot).fill(skin.tint(tone, 32));
            let text = format!(" {} ", fit(&text, width(&text).min(cells), false));
            let tone = if skin.is_painted() { Tone::Title } else { tone };
            canvas
                .region(Rect { x: canvas.area.x + 1, width: canvas.area.width - 2, ..canvas.area })
                .overlay_centred(foot, skin.span(tone, text).into());
        } else if let Some(jobs) = self.running_jobs() {
            canvas.overlay_centred(foot, skin.span(Tone::Dim, format!(" runs {jobs} ")).into());
        }
    }

    /// Returns the label, the number and the tone of what a large card shows in large digits.
    fn large_value(&self) -> (String, String, Tone) {
        if let Some((token, tone)) = self.token() {
            return ("token".into(), token, tone);
        }
        if self.model.shown().has_x() {
            let number = self
                .node
                .live_status()
                .map_or_else(|| "?".into(), |status| calls::shortened(status.x.as_deref().unwrap_or("-")));
            return (format!("{REGISTER_KEY} ="), number, self.value_tone());
        }
        match self.node.last_status() {
            Some(status) if self.node.live() => ("term".into(), status.term.to_string(), Tone::Term(status.term)),
            Some(status) => ("term".into(), status.term.to_string(), Tone::Dim),
            None => (String::new(), "?".into(), Tone::Dim),
        }
    }

    /// Returns the tone of the node's value, which is dim if another node has applied a newer one.
    fn value_tone(&self) -> Tone {
        if self.model.shown().has_newest_x(self.node) { Tone::You } else { Tone::Dim }
    }

    fn short_token(&self, cells: usize) -> Option<Span<'static>> {
        let (token, tone) = self.token()?;
        let text = [format!("token {token}"), format!("tok {token}")].into_iter().find(|text| text.len() <= cells)?;
        Some(self.skin().span(tone, text))
    }

    /// Returns the value of `x` that the node has applied, if it reports one.
    fn value(&self) -> Option<Span<'static>> {
        let value = self.node.live_status()?.x.as_deref()?;
        Some(self.skin().span(self.value_tone(), calls::assignment(value)))
    }

    /// Returns a line of up to `cells` cells, with the value of `x` (if any) at the right. `before` supplies the rest,
    /// given the width that is left.
    fn with_value(&self, cells: usize, before: impl Fn(usize) -> Line<'static>) -> Line<'static> {
        let Some(value) = self.value() else { return before(cells) };
        let mut line = before(cells.saturating_sub(value.width() + 1));
        line.push_span(" ".repeat(cells.saturating_sub(line.width() + value.width())));
        line.push_span(value);
        line
    }

    fn term(&self) -> Span<'static> {
        let Some(status) = self.node.last_status() else { return Span::raw("") };
        self.skin().span(Tone::Term(status.term), format!("term {}", status.term))
    }

    fn short_term(&self) -> Span<'static> {
        let Some(status) = self.node.last_status() else { return Span::raw("") };
        self.skin().span(Tone::Term(status.term), format!("T{}", status.term))
    }

    /// Returns the term for a small card's row of `cells` cells. It is abbreviated if that makes room for a fault.
    fn term_beside_note(&self, cells: usize) -> Span<'static> {
        let fault_cells = self.fault().map_or(0, |text| 1 + width(&text));
        let leaves_room = |term: &Span<'_>| term.width() + fault_cells <= cells;
        [self.term(), self.short_term()].into_iter().find(leaves_room).unwrap_or_else(|| self.term())
    }

    fn commit(&self) -> Line<'static> {
        let Some(status) = self.node.last_status() else { return Line::default() };
        // Live, we show the same number as the logs, which change slowly enough to be read.
        let runs = self.model.last_frame.runs.as_ref().filter(|_| self.model.is_live());
        let commit = runs.and_then(|(_, runs)| runs.logs.get(&self.slot)).map_or(status.commit, Counts::commit);
        self.labelled("commit ", with_commas(commit), usize::MAX)
    }

    /// Returns a value after its label, or without the label if both do not fit.
    fn labelled(&self, label: &'static str, value: impl Into<Span<'static>>, cells: usize) -> Line<'static> {
        let value = value.into();
        let label = if label.len() + value.width() <= cells { label } else { "" };
        if value.width() > cells {
            return Line::default();
        }
        Line::from(vec![self.skin().span(Tone::Dim, label), value])
    }

    /// Returns the last row of a small card. A live node that is not a leader shows its election timer. A leader shows
    /// the confirmations that it waits for, and any other node shows [`Card::relation`].
    fn activity(&self, cells: usize) -> Line<'static> {
        match self.node.live_status() {
            Some(status) if status.role() != Role::Leader => self.timer(cells),
            _ => self.confirmations(cells).unwrap_or_else(|| self.relation(cells)),
        }
    }

    /// Describes the node's relation to its peers: how many a leader reaches, or whom another node follows or voted
    /// for.
    fn relation(&self, cells: usize) -> Line<'static> {
        let skin = self.skin();
        let Some(status) = self.node.last_status() else { return Line::default() };
        let has_led = status.role() == Role::Leader;
        if !self.node.live() || is_frozen(status) {
            let words = ["was the leader", "was leader"].into_iter().find(|words| has_led && words.len() <= cells);
            return skin.span(Tone::Dim, words.unwrap_or_default()).into();
        }
        if has_led {
            let share = self.overview.network.reachable_votes(status.id());
            let tone = if share.is_majority() { Tone::Plain } else { Tone::Bad };
            return self.labelled("reaches ", skin.span(tone, format!("{} of {}", share.have, share.of)), cells);
        }
        match (self.votes(cells), self.peer_name(status, status.leader)) {
            (Some(votes), _) => votes,
            (None, Some(leader)) => self.labelled("follows ", leader, cells),
            (None, None) => self.vote(cells).unwrap_or_else(|| skin.span(Tone::Dim, "no leader").into()),
        }
    }

    /// Returns the note beside the term on a small card.
    fn note(&self, cells: usize, names_groups: bool) -> Line<'static> {
        let fault =
            self.fault().filter(|text| width(text) <= cells).map(|text| self.skin().span(Tone::Bad, text).into());
        // The overview mentions a vote only during the election.
        let has_leader = self.node.live_status().is_some_and(|status| status.leader != 0);
        let vote = || self.vote(cells).filter(|_| self.model.is_picture_layout() || !has_leader);
        let dim = |text: String| (width(&text) <= cells).then(|| Line::from(self.skin().span(Tone::Dim, text)));
        let token = || self.short_token(cells).map(Line::from);
        let groups = || dim(self.groups().filter(|groups| *groups != "old and new" && !names_groups)?.to_owned());
        // The jobs of a settled node matter more than its vote.
        let jobs = || dim(self.running_jobs().filter(|_| has_leader)?);
        self.votes(cells).or(fault).or_else(token).or_else(groups).or_else(jobs).or_else(vote).unwrap_or_default()
    }

    fn timer(&self, cells: usize) -> Line<'static> {
        const LABEL: &str = "timer ";
        let skin = self.skin();
        let label = if cells >= 2 * LABEL.len() { LABEL } else { "" };
        let cells = (cells - label.len()).min(TIMER_CELLS_MAX);
        let Some((filled, tone)) =
            self.node.live_status().and_then(|status| node_state::election_bar(self.model, status, cells))
        else {
            return skin.span(Tone::Dim, if label.is_empty() { "" } else { "timer off" }).into();
        };
        let mut line = Line::from(skin.span(Tone::Dim, label));
        line.extend(gauge(skin, tone, filled, cells));
        line
    }

    /// Returns a candidate's votes: a filled mark for each vote received, and an empty one for each still needed.
    fn votes(&self, cells: usize) -> Option<Line<'static>> {
        let status =
            self.node.live_status().filter(|status| matches!(status.role(), Role::Candidate | Role::PreCandidate))?;
        let votes = self.model.shown().votes(status.id());
        let share = self.overview.network.voters.count(|voter| votes.contains(&voter));
        // A cluster's first election needs pre-votes from all voters.
        let needed = if status.role() == Role::PreCandidate && status.last == 0 { share.of } else { share.needed() };
        Some(self.marks(share.have, needed, cells))
    }

    /// Returns a filled mark for each node that has agreed, and an empty one for each that is still needed.
    fn marks(&self, have: usize, needed: usize, cells: usize) -> Line<'static> {
        let skin = self.skin();
        let mut line = Line::from(vec![
            skin.span(Tone::Good, skin.glyphs.live.repeat(have)),
            Span::raw(skin.glyphs.waiting.repeat(needed.saturating_sub(have))),
        ]);
        let count = skin.span(Tone::Title, format!(" {have} of {needed}"));
        if line.width() + count.width() <= cells {
            line.push_span(count);
        }
        line
    }

    /// Returns how far a leader in slow motion is from the majority that a read or its newest job or write waits for.
    fn confirmations(&self, cells: usize) -> Option<Line<'static>> {
        const LABEL: &str = "confirmed ";
        let world = self.model.shown();
        let status = self.node.live_status().filter(|_| world.is_slow_motion() && self.joint.is_none())?;
        let of_entry = || {
            let entry = self.newest_entry().filter(|entry| entry.term.0 == status.term)?;
            let is_open = matches!(world.entry_state(self.overview, entry)?, EntryState::Stored(_));
            world.entry_confirmations(self.overview, self.node, entry).filter(|_| is_open)
        };
        // The nodes also read for purposes of their own.
        let is_reading = world.calls.iter().any(|call| call.request == Request::Read && call.is_waiting());
        let share = world.read_confirmations(self.overview, self.node).filter(|_| is_reading).or_else(of_entry)?;
        let mut line = self.marks(share.have, share.needed(), cells);
        if line.width() + LABEL.len() <= cells {
            line.spans.insert(0, self.skin().span(Tone::Warn, LABEL));
        }
        Some(line)
    }

    fn vote(&self, cells: usize) -> Option<Line<'static>> {
        let status = self.node.live_status()?;
        let name = self.peer_name(status, status.voted_for)?;
        let label = ["voted for ", "voted ", "for "].into_iter().find(|label| label.len() + width(&name) <= cells)?;
        Some(self.labelled(label, name, cells))
    }

    /// Returns the short name of node `id`, unless `id` is 0 or this node's own id.
    fn peer_name(&self, status: &Status, id: u64) -> Option<String> {
        let world = self.model.shown();
        (![0, status.node].contains(&id)).then(|| world.short_name(&world.name(NodeId(id)), OTHER_NAME_CELLS))
    }

    /// Describes a fault that affects the whole node. The picture shows partitions and link faults elsewhere.
    fn fault(&self) -> Option<String> {
        let world = self.model.shown();
        let status = self.node.live_status()?;
        let id = status.id();
        let peers = || status.peers.iter().map(|peer| NodeId(peer.node)).filter(|peer| self.overview.up(*peer));
        let cannot_send = peers().all(|peer| world.is_cut(id, peer));
        let cannot_receive = peers().all(|peer| world.is_cut(peer, id));
        let fault = status.faults.iter().find(|fault| faults::peer(fault).is_none() && !faults::freezes(fault));
        match (cannot_send, cannot_receive) {
            (true, false) => Some("cannot send".into()),
            (false, true) => Some("hears nobody".into()),
            _ => fault.map(faults::describe),
        }
    }

    /// Returns the newest job or write at the end of the node's log, in slow motion.
    fn newest_entry(&self) -> Option<EntryId> {
        let world = self.model.shown();
        let status = self.node.live_status().filter(|_| world.is_slow_motion())?;
        let recent = (status.last.saturating_sub(RECENT_ENTRIES)..=status.last).rev().map(Index);
        let is_of_story = |entry| {
            self.story.is_some()
                && matches!(world.entries.purpose(entry), Some(EntryPurpose::Claim | EntryPurpose::Complete))
        };
        let mut entries = recent.filter_map(|index| self.node.entry_at(index));
        entries.find(|entry| world.entries.noun(*entry).is_some() || is_of_story(*entry))
    }

    /// Returns the last row of a large card: a fault, a failed check, or what became of the node's newest entries. Only
    /// a leader's card says that an entry is committed.
    fn footer(&self, cells: usize) -> Option<(Tone, String)> {
        let world = self.model.shown();
        let glyphs = &self.skin().glyphs;
        let status = self.node.live_status()?;
        if let Some(fault) = self.fault() {
            return Some((Tone::Bad, fault));
        }
        if let Some(repair) =
            world.repair().filter(|repair| repair.follower() == status.id() && repair.rejection().is_some())
        {
            let why = if world.follower_term(repair).is_some() { "does not match" } else { "is missing" };
            return Some((Tone::Bad, format!("{} entry {} {why}", glyphs.down, repair.previous())));
        }
        if self.joint.is_some_and(|joint| joint.leader == status.id()) {
            return Some((Tone::Good, "needs both majorities".into()));
        }
        let Some(entry) = self.newest_entry() else {
            let Difference { conflicting, is_lost, .. } = difference(world, self.overview, self.node)?;
            let (tone, fate) = if is_lost { (Tone::Bad, "cannot commit") } else { (Tone::Warn, "not on the leader") };
            let texts = [format!("{} {fate}", entries(conflicting)), format!("{conflicting} {fate}")];
            return texts.into_iter().find(|text| conflicting > 0 && width(text) <= cells).map(|text| (tone, text));
        };
        let name = world.entries.value(entry)?;
        let is_own = status.role() == Role::Leader && entry.term.0 == status.term;
        match world.entry_state(self.overview, entry)? {
            EntryState::Lost(_) => Some((Tone::Bad, format!("{name} cannot commit"))),
            EntryState::Differs(_) => Some((Tone::Warn, format!("{} {name} not lost yet", glyphs.unequal))),
            EntryState::Committed(_) if is_own => Some((Tone::Good, format!("{} {name} committed", glyphs.good))),
            EntryState::Committed(_) | EntryState::Stored(_) => None,
        }
    }
}

/// Returns a bar of `cells` cells that drains from the right.
pub(super) fn gauge(skin: &Skin, tone: Tone, filled: usize, cells: usize) -> [Span<'static>; 2] {
    let drained = if skin.is_painted() { skin.glyphs.gauge } else { skin.glyphs.missing };
    let style: Style = if tone == Tone::Plain { skin.shade(tone, 85) } else { skin.style(tone) };
    [Span::styled(skin.glyphs.gauge.repeat(filled), style), Span::styled(drained.repeat(cells - filled), skin.frame())]
}
