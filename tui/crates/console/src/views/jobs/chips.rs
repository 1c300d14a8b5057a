//! Draws a *chip* for each state of jobs, with the number of jobs in it. The chip of the filter's state is lit.

use raftdeck_admin::jobs::list::state_tone;
use raftdeck_text::{cells::width, tone::Tone};
use raftdeck_types::JobState;
use ratatui::layout::Rect;

use super::mark;
use crate::{
    lists::{declaration::ListAction, jobs::LIST},
    model::{Hit, Model, bindings::Action},
    style::{
        text::{count, shorten, with_commas},
        theme::Surface,
    },
    views::widgets::canvas::Canvas,
};

/// The states in the order of a job's life. The rare ones come last, since they only have a chip if they have jobs.
const STATES: [JobState; 9] = [
    JobState::Scheduled,
    JobState::Available,
    JobState::Running,
    JobState::Retryable,
    JobState::Completed,
    JobState::Cancelled,
    JobState::Discarded,
    JobState::Blocked,
    JobState::Suspended,
];

/// Minimum height of the list for chips of four rows.
const TALL_FROM_ROWS: usize = 16;

/// The width of a mark and a short count, such as `12.4M`.
const NUMBER_CELLS: usize = 7;

struct Chip {
    /// `None` stands for all jobs.
    state: Option<JobState>,
    jobs: u64,
    is_lit: bool,
}

impl Chip {
    fn name(&self) -> &'static str {
        self.state.map_or("all", JobState::as_str)
    }

    fn tone(&self) -> Tone {
        self.state.filter(|_| self.jobs > 0).map_or(Tone::Plain, state_tone)
    }
}

fn chips(model: &Model) -> Vec<Chip> {
    let world = model.shown();
    let counts = world.all_jobs().unwrap_or_default();
    // The queues also count the finished jobs that are gone. Someone must act on discarded jobs, so we count those that
    // still exist.
    let jobs = |state| match &world.jobs {
        Some(page) if state == JobState::Discarded => page.discarded,
        _ => counts.count(state),
    };
    let query = model.filters.get(LIST.name).map(|filter| &filter.query).filter(|query| query.names_states());
    let lit = query.map(|query| query.states()).unwrap_or_default();
    let all =
        Chip { state: None, jobs: STATES.into_iter().map(jobs).fold(0, u64::saturating_add), is_lit: lit.is_empty() };
    let by_state =
        STATES.into_iter().map(|state| Chip { state: Some(state), jobs: jobs(state), is_lit: lit.contains(&state) });
    let is_rare = |chip: &Chip| matches!(chip.state, Some(JobState::Blocked | JobState::Suspended));
    std::iter::once(all).chain(by_state).filter(|chip| !is_rare(chip) || chip.jobs > 0 || chip.is_lit).collect()
}

/// Draws the chips at the top of the canvas, and returns the number of rows used.
pub(in crate::views) fn draw(model: &Model, mut canvas: Canvas<'_>) -> usize {
    let chips = chips(model);
    // A chip has a margin on each side, and a gap before the next one. The rare states keep their room.
    let cells_min = |name: &str| name.len().max(NUMBER_CELLS) + 3;
    let names = STATES.map(JobState::as_str).into_iter().chain(["all"]);
    let spare = canvas.width().checked_sub(3 + names.map(cells_min).sum::<usize>());
    let Some(spare) = spare.filter(|_| canvas.height() >= TALL_FROM_ROWS) else {
        draw_in_two_rows(model, &chips, canvas.below(0));
        return 2;
    };
    let skin = &model.skin;
    let more = spare / (STATES.len() + 1);
    let mut x = canvas.area.x + 2;
    for chip in &chips {
        let cells = cells_min(chip.name()) + more;
        let area = Rect::new(x, canvas.area.y, cells as u16 - 1, 4);
        x += cells as u16;
        let mut region = canvas.region(area);
        region.fill_rounded(match chip.tone() {
            _ if chip.is_lit => skin.surface(Surface::Title),
            Tone::Plain | Tone::Dim => skin.surface(Surface::Bar),
            tone => skin.tint(tone, 14),
        });
        let exact = number(model, chip, with_commas);
        let text = if width(&exact) + 2 <= cells { exact } else { number(model, chip, count) };
        region.overlay(0, 1, skin.strong(chip.tone(), format!(" {text}")).into());
        let name_tone = if chip.is_lit { Tone::Title } else { Tone::Dim };
        region.text_at(if chip.state.is_some() && more >= 2 { 3 } else { 1 }, 2, name_tone, chip.name());
        if chip.is_lit && !skin.is_painted() {
            region.cursor(2);
        }
        if chip.state == Some(JobState::Discarded) && !region.has_text(cells - 4, 1) {
            region.overlay_right(1, 1, skin.span(Tone::Key, model.keys.label("failed")).into());
        }
        region.drawn.hits.extend(hit(chip).map(|hit| (area, hit)));
    }
    4
}

/// Draws each number above its name. Names are only shortened to make room for the rare states.
fn draw_in_two_rows(model: &Model, chips: &[Chip], mut canvas: Canvas<'_>) {
    let skin = &model.skin;
    let wanted = |chip: &Chip| chip.name().len().max(NUMBER_CELLS) + 1;
    let fits = chips.iter().map(wanted).sum::<usize>() < canvas.width();
    let share = canvas.width().saturating_sub(1) / chips.len();
    let mut x = canvas.area.x + 1;
    for chip in chips {
        let cells = if fits { wanted(chip) } else { share };
        let area = Rect::new(x, canvas.area.y, cells as u16, 2);
        x += cells as u16;
        let mut region = canvas.region(area);
        let tone = if chip.jobs == 0 { Tone::Dim } else { chip.tone() };
        region.line(0, skin.strong(tone, shorten(&format!(" {}", number(model, chip, count)), cells)));
        region.text(
            1,
            if chip.is_lit { Tone::Title } else { Tone::Dim },
            &shorten(&format!(" {}", chip.name()), cells),
        );
        if chip.is_lit {
            region.fill(skin.selection());
        }
        region.drawn.hits.extend(hit(chip).map(|hit| (area, hit)));
    }
}

fn number(model: &Model, chip: &Chip, format: fn(u64) -> String) -> String {
    match chip.state {
        Some(state) => format!("{} {}", mark(&model.skin, state), format(chip.jobs)),
        None => format(chip.jobs),
    }
}

/// A click shows the jobs of a state, or all jobs again.
fn hit(chip: &Chip) -> Option<Hit> {
    match chip.state {
        Some(state) => Some(Hit::Action(Action::OnRows(ListAction::JobsInState(state)))),
        None => (!chip.is_lit).then_some(Hit::Action(Action::Back)),
    }
}
