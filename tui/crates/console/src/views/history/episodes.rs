//! Draws History's list of episodes. Each row has a time, a cause, and its outcome.

use raftdeck_cluster::world::chronicle::episodes::Episode;
use raftdeck_text::{cells::width, tone::Tone};

use crate::{
    model::{Hit, Model, history::HistoryView},
    style::text::{fit, shorten},
    views::widgets::{
        canvas::{Canvas, Line, scroll_offset},
        phrase::sentence,
    },
};

/// From this width on, a cause says that it has hit the leader.
const WIDTH_WITH_NOTES: usize = 100;

const NO_JOB_LOST: &str = "no job lost";

pub(super) fn cause(model: &Model, episode: &Episode, has_note: bool) -> String {
    let mark = match episode.tone {
        Tone::Bad => format!("{} ", model.skin.glyphs.down),
        Tone::Warn => "! ".to_owned(),
        _ => String::new(),
    };
    let note = if has_note && episode.has_hit_leader { " (the leader)" } else { "" };
    format!("{mark}{}{note}", episode.cause)
}

/// Returns the outcome, followed by the length of the cause if both fit.
pub(super) fn outcome(episode: &Episode, max_width: usize) -> String {
    let whole = format!("{}; {}", episode.outcome, episode.length);
    if episode.length.is_empty() || width(&whole) > max_width { episode.outcome.clone() } else { whole }
}

pub(super) fn draw(model: &Model, view: &HistoryView<'_>, mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    if view.episodes.is_empty() {
        let text =
            if model.filter().is_some() { "no matching episodes (esc clears the filter)" } else { "nothing on record" };
        return canvas.text_at(2, 0, Tone::Dim, text);
    }
    let first = scroll_offset(view.episodes.len(), canvas.height(), view.selected.unwrap_or_default());
    let shown = &view.episodes[first..view.episodes.len().min(first + canvas.height())];
    let has_notes = canvas.width() >= WIDTH_WITH_NOTES;
    let time = |episode: &Episode| skin.zone.brief(episode.at_ms, model.live.now.unix_ms);
    let widest =
        |text: &dyn Fn(&Episode) -> String| shown.iter().map(|episode| width(&text(episode))).max().unwrap_or(0);

    // Only the demo checks its jobs.
    let is_checked = model.tally.as_ref().is_some_and(|tally| !tally.is_broken() && !tally.is_unconfirmed)
        && model.live.health().has_quorum();
    let check = format!("{} {NO_JOB_LOST}", skin.glyphs.good);
    let arrow = format!("  {} ", skin.glyphs.leads_to);
    let time_cells = widest(&time);
    let cells = canvas.width().saturating_sub(time_cells + width(&arrow) + 5);
    let outcome_cells_min = widest(&|episode| outcome(episode, usize::MAX)).min(cells * 3 / 5);
    let cause_cells = widest(&|episode| cause(model, episode, has_notes)).min(cells - outcome_cells_min);
    for (row, episode) in shown.iter().enumerate() {
        let is_selected = view.selected == Some(first + row);
        let mut outcome_cells = cells - cause_cells;
        let has_check =
            is_checked && episode.is_risk_to_jobs && width(&episode.outcome) + width(&check) + 2 <= outcome_cells;
        if has_check {
            outcome_cells -= width(&check) + 2;
        }
        let mut line = Line::from(vec![
            skin.span(Tone::You, if is_selected { skin.glyphs.cursor } else { " " }),
            skin.span(Tone::Dim, format!(" {}  ", fit(&time(episode), time_cells, true))),
        ]);
        line.extend(sentence(skin, episode.tone, &fit(&cause(model, episode, has_notes), cause_cells, false)).spans);
        line.push_span(skin.span(Tone::Dim, arrow.clone()));
        line.extend(sentence(skin, Tone::Plain, &shorten(&outcome(episode, outcome_cells), outcome_cells)).spans);
        canvas.line(row, line);
        if has_check {
            canvas.overlay_right(1, row, skin.span(Tone::Good, check.clone()).into());
        }
        if is_selected {
            canvas.cursor(row);
        }
        canvas.hit(row, 0..usize::MAX, Hit::Moment(episode.at_ms));
    }
}
