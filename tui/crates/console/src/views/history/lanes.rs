//! Draws a node's lane: a bar while it leads, a line while it follows, and a mark for a campaign.

use raftdeck_cluster::world::chronicle::lanes::State;
use raftdeck_text::{cells::width, tone::Tone};

use crate::{
    style::theme::{Fill, Skin},
    views::widgets::canvas::{Canvas, Line, Span},
};

/// Draws the state of each column.
pub(super) fn draw(columns: &[Option<State>], mut canvas: Canvas<'_>) {
    let skin = canvas.skin;
    let runs = columns.chunk_by(|a, b| a == b);
    canvas.line(0, Line::from_iter(runs.map(|run| span(skin, run[0], run.len()))));
}

fn span(skin: &Skin, state: Option<State>, cells: usize) -> Span<'static> {
    let glyphs = &skin.glyphs;
    let red = skin.shade(Tone::Bad, 100);
    match state {
        None => Span::raw(" ".repeat(cells)),
        Some(State::Follower(term)) => Span::styled(glyphs.shaft.repeat(cells), skin.shade(Tone::Term(term.0), 70)),
        Some(State::Candidate) => skin.span(Tone::Warn, glyphs.candidate.repeat(cells)),
        Some(State::Leader(term)) => {
            let labels = [format!(" {} term {} ", glyphs.leader, term.0), format!("{} t{}", glyphs.leader, term.0)];
            let fill = if skin.is_painted() { " " } else { glyphs.gauge };
            Span::styled(bar(&labels, glyphs.leader, fill, cells), skin.entry(term.0, Fill::Committed))
        }
        Some(State::CutOff) => {
            let dash = glyphs.broken_link[0b0101].to_string();
            let labels = [format!("{} cut off ", dash.repeat(cells.saturating_sub(" cut off ".len()) / 2))];
            Span::styled(bar(&labels, &dash, &dash, cells), red.patch(skin.tint(Tone::Bad, 12)))
        }
        Some(State::Down) => {
            let labels = [format!(" {} down ", glyphs.down), format!("{} down", glyphs.down)];
            let style = if skin.is_painted() { red.patch(skin.wash(Tone::Bad, 24)) } else { skin.solid(Tone::Bad) };
            Span::styled(bar(&labels, glyphs.down, " ", cells), style)
        }
    }
}

/// Returns the first label that fits, or else the mark, followed by `fill` up to `cells` cells.
fn bar(labels: &[String], mark: &str, fill: &str, cells: usize) -> String {
    let label = labels.iter().map(String::as_str).find(|label| width(label) <= cells).unwrap_or(mark);
    format!("{label}{}", fill.repeat(cells.saturating_sub(width(label))))
}
