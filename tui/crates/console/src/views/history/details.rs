//! Draws the details of the selected episode: its votes, or else its whole text with a problem's remedy.

use raftdeck_cluster::world::{
    chronicle::{episodes::Episode, lanes::State},
    messages::votes::Election,
    node::Node,
};
use raftdeck_shared::{ids::NodeId, wire::VoteRefusal};
use raftdeck_text::{cells::width, count, format_span_ms, tone::Tone};

use super::episodes;
use crate::{
    model::Model,
    style::text::{fit, fit_name, shorten},
    views::widgets::{
        canvas::{Canvas, Line, Span, wrap_within},
        phrase::key_hint,
    },
};

/// The width of a voter's column with whole words, such as `✓ itself`, and its minimum width.
const VOTER_CELLS: usize = 12;
const VOTER_CELLS_WITH_WORDS: usize = 10;
const VOTER_CELLS_MIN: usize = 3;

const AFTER_CELLS: usize = 7;
const CANDIDATE_CELLS_MAX: usize = 10;

/// The width of `4 votes  ★ won`.
const RESULT_CELLS: usize = 14;

pub(super) struct Details<'a> {
    pub(super) model: &'a Model,
    pub(super) episode: &'a Episode,
}

impl Details<'_> {
    pub(super) fn draw(&self, mut canvas: Canvas<'_>) {
        let Details { model, episode } = *self;
        let elections = model.live.chronicle().elections(episode);
        let replay = if model.can_replay(episode) {
            key_hint(&model.skin, &model.keys.label("open"), "replays it")
        } else {
            Line::default()
        };
        let title = match elections.is_empty() {
            true if episode.remedy.is_empty() => "Details".to_owned(),
            true => "Problem".to_owned(),
            false => {
                shorten(&format!("Votes: {}", self.whole_text()), canvas.width().saturating_sub(replay.width() + 10))
            }
        };
        let mut canvas = canvas.panel(&title, replay);
        if elections.is_empty() {
            let lines = self.text(canvas.width().saturating_sub(1), canvas.height());
            canvas.lines(lines);
        } else {
            self.draw_votes(&elections, canvas);
        }
    }

    /// Returns the cause and its length, for which its row may have no room.
    fn whole_text(&self) -> String {
        let cause = episodes::cause(self.model, self.episode, true).replacen("YOU ", "You ", 1);
        if self.episode.length.is_empty() { cause } else { format!("{cause}, {}", self.episode.length) }
    }

    /// Returns at most `rows` lines. The remedy comes first to them, and a text that is cut says so.
    fn text(&self, max_width: usize, rows: usize) -> Vec<Line<'static>> {
        let Details { model, episode } = *self;
        let skin = &model.skin;
        let paragraph = |label: &str, tone: Tone, text: &str, rows: usize| {
            let label = skin.span(Tone::Dim, format!("  {label}"));
            wrap_within(label, &skin.span(tone, text), max_width, rows)
        };
        let arrow = format!("{} ", skin.glyphs.leads_to);
        let told = format!("{} {arrow}{}", self.whole_text(), episode.outcome);
        let mut lines = paragraph("", Tone::Plain, &told, rows.saturating_sub(usize::from(!episode.remedy.is_empty())));
        if !episode.remedy.is_empty() {
            lines.extend(paragraph("to do: ", Tone::Plain, &episode.remedy, rows - lines.len()));
        }
        if !episode.arguments.is_empty() {
            lines.extend(paragraph("with: ", Tone::Plain, &episode.arguments, rows - lines.len()));
        }
        if !episode.effects.is_empty() {
            lines.extend(paragraph("effects: ", Tone::Dim, &episode.effects.join("; "), rows - lines.len()));
        }
        lines
    }

    /// Draws a row for each candidate of each term. If not all fit, the last ones stay.
    fn draw_votes(&self, elections: &[Election], mut canvas: Canvas<'_>) {
        let Details { model, episode } = *self;
        let skin = &model.skin;
        let world = &model.live;
        let mut rows = Vec::new();
        for election in elections {
            let mut candidates = Vec::from_iter(election.candidates.keys().copied());
            candidates.sort_by_key(|candidate| election.has_won(*candidate));
            rows.extend(candidates.into_iter().map(|candidate| (election, candidate)));
        }
        let rows = &rows[rows.len().saturating_sub(canvas.height().saturating_sub(1))..];
        let has_voted = |node: &Node| {
            rows.iter().any(|(election, candidate)| node.id.is_some_and(|id| election.answer(*candidate, id).is_some()))
        };
        let mut voters = Vec::from_iter(
            world.nodes.iter().filter(|node| has_voted(node) || (world.has_replica(node) && !world.has_left(node))),
        );

        let term_cells =
            rows.iter().map(|(election, _)| format!("term {}  ", election.term.0).len()).max().unwrap_or(0);
        let widest = rows.iter().map(|(_, candidate)| width(&world.name(*candidate))).max().unwrap_or(0);
        let candidate_cells = widest.min(CANDIDATE_CELLS_MAX) + 2;
        let spare = canvas.width().saturating_sub(2 + term_cells + candidate_cells + RESULT_CELLS);
        if voters.len() * VOTER_CELLS_MIN > spare {
            voters.retain(|node| has_voted(node));
            voters.truncate(spare / VOTER_CELLS_MIN);
        }
        let voter_cells = (spare / voters.len().max(1)).min(VOTER_CELLS);
        let after_cells = if spare >= voters.len() * voter_cells + AFTER_CELLS { AFTER_CELLS } else { 0 };

        let names = Vec::from_iter(voters.iter().map(|voter| &voter.name));
        let mut head = format!("  {}{}", fit("after", after_cells, false), " ".repeat(term_cells + candidate_cells));
        head.extend(names.iter().map(|name| fit_name(name, &names, voter_cells.saturating_sub(1), false) + " "));
        canvas.text(0, Tone::Dim, &head);
        for (row, &(election, candidate)) in rows.iter().enumerate() {
            let after = format_span_ms(world.clock.span_ms(episode.at_ms, election.at_ms));
            let mut line = Line::from(vec![
                Span::raw(format!("  {}", fit(&after, after_cells, false))),
                skin.span(Tone::Term(election.term.0), fit(&format!("term {}", election.term.0), term_cells, false)),
                skin.span(
                    Tone::Title,
                    fit(&world.short_name(&world.name(candidate), CANDIDATE_CELLS_MAX), candidate_cells, false),
                ),
            ]);
            for voter in voters.iter().filter_map(|voter| voter.id) {
                let (tone, words, mark) = self.answer(election, candidate, voter);
                let text = if voter_cells >= VOTER_CELLS_WITH_WORDS { &words } else { mark };
                line.push_span(skin.span(tone, fit(text, voter_cells.saturating_sub(1), false) + " "));
            }
            line.push_span(fit(&count(election.granted(candidate).len(), "vote"), "4 votes  ".len(), false));
            line.push_span(match election.candidates.len() {
                _ if election.has_won(candidate) => skin.strong(Tone::Good, format!("{} won", skin.glyphs.leader)),
                2.. if election.won.is_none() => skin.span(Tone::Warn, "split"),
                _ => Span::raw(""),
            });
            canvas.line(1 + row, line);
        }
    }

    /// Returns a voter's answer to a candidate, in words and as a mark.
    fn answer(&self, election: &Election, candidate: NodeId, voter: NodeId) -> (Tone, String, &'static str) {
        let world = &self.model.live;
        let glyphs = &self.model.skin.glyphs;
        let Some(vote) = election.answer(candidate, voter) else {
            let lane = world.chronicle().lanes.get(&voter);
            return match lane.and_then(|lane| lane.columns(&(election.at_ms..election.at_ms.saturating_add(1)), 1)[0]) {
                Some(State::Down) => (Tone::Dim, "down".into(), glyphs.down),
                Some(State::CutOff) => (Tone::Dim, "cut off".into(), glyphs.cut),
                _ => (Tone::Dim, glyphs.missing.into(), glyphs.missing),
            };
        };
        let refusal = match vote.refusal() {
            VoteRefusal::None if voter == candidate => {
                return (Tone::Good, format!("{} itself", glyphs.good), glyphs.good);
            }
            VoteRefusal::None => return (Tone::Good, format!("{} yes", glyphs.good), glyphs.good),
            VoteRefusal::AlreadyVoted => format!("chose {}", world.name(NodeId(vote.refused_for))),
            VoteRefusal::LogBehind => "newer log".into(),
            VoteRefusal::StaleTerm => "later term".into(),
            VoteRefusal::LeaderAlive => "has leader".into(),
            VoteRefusal::Damaged => "lost data".into(),
        };
        (Tone::Dim, refusal, "no")
    }
}
