//! The panes of the cluster view, for both of its layouts: the dashboard and the stage.

use raftdeck_control::cluster::diagnosis::{Finding, Kind, injected};
use raftdeck_shared::ids::NodeId;
use ratatui::layout::Rect;

use super::{WIDTH_LARGE, canvas::Canvas, events, groups, links, log_entries, nodes, picture::Picture};
use crate::{
    lists::problems,
    model::{Hit, Model, bindings::Action, view::Pane},
    style::theme::Tone,
    world::{node::Node, overview::Overview},
};

#[derive(Clone, Copy)]
pub(super) struct Panes<'a> {
    pub(super) model: &'a Model,
    pub(super) overview: &'a Overview,
    /// Lessons and simulations have no diagnosis.
    pub(super) findings: Option<&'a [Finding]>,
}

impl Panes<'_> {
    pub(super) fn draw(self, which: Pane, canvas: Canvas<'_>) {
        let Panes { model, overview, .. } = self;
        // On the stage, the picture stands for both the nodes and the links.
        let is_picture = |pane: Pane| pane == Pane::Links || (pane == Pane::Nodes && model.is_stage());
        let has_focus = model.focus == which || (is_picture(which) && is_picture(model.focus));
        let canvas = canvas.with_frames(Tone::Dim, if has_focus { Tone::Focus } else { Tone::Title });
        canvas.drawn.hits.push((canvas.area, Hit::Pane(which)));
        let has_election = canvas.screen_width() >= WIDTH_LARGE && model.is_stage() && !model.zoom;
        match which {
            _ if is_picture(which) && model.shows_matrix => links::draw(model, overview, !has_election, canvas),
            _ if is_picture(which)
                && let Some(picture) = Picture::new(model, overview, canvas.area) =>
            {
                picture.draw(self.picture_state(), canvas);
            }
            Pane::Nodes => nodes::draw(model, overview, canvas),
            Pane::Logs => log_entries::draw(model, overview, self.has_job_line(), canvas),
            Pane::Links => links::draw(model, overview, !has_election, canvas),
            Pane::Groups => groups::draw(model, overview, canvas),
            Pane::Events => events::draw(model, canvas),
        }
    }

    /// The text of a lesson tells of its jobs itself.
    pub(super) fn has_job_line(self) -> bool {
        self.model.is_stage() && self.model.lesson.is_none()
    }

    /// The stage has no pane for problems, so the title of the picture names the faults, or else the worst problem.
    fn picture_state(self) -> (Tone, String) {
        let Panes { model, overview, findings } = self;
        let world = model.shown();
        let key = |name| model.keys.label(name);
        if !model.is_stage() {
            return (
                Tone::Dim,
                format!("{} replay  {} enlarge  {} matrix", key("slow-replay"), key("stage"), key("matrix")),
            );
        }
        let statuses = Vec::from_iter(world.nodes.iter().filter_map(Node::live_status).map(|status| &**status));
        let faults = injected::describe(&statuses, &|id| world.name(NodeId(id)));
        let problem = findings.into_iter().flatten().find(|finding| finding.kind != Kind::FaultInjected);
        if let Some(change) = nodes::change_of_members(model, overview) {
            (Tone::Warn, change)
        } else if !faults.is_empty() && model.is_live() && model.lesson.is_none() && model.allows(Action::Heal) {
            (Tone::Bad, format!("{faults} ({} heals)", key("heal")))
        } else if !faults.is_empty() {
            (Tone::Bad, faults)
        } else if let Some(problem) = problem {
            (problems::tone(problem), format!("{}: {}", problem.object, problem.headline()))
        } else {
            (Tone::Dim, if world.is_slow_motion() { "slow motion".into() } else { String::new() })
        }
    }
}

/// Panes below each other, which share their borders.
pub(super) struct Stack<'a> {
    canvas: Canvas<'a>,
    used: u16,
}

impl<'a> Stack<'a> {
    pub(super) fn new(canvas: Canvas<'a>) -> Stack<'a> {
        Stack { canvas, used: 0 }
    }

    /// Draws a pane of so many rows, with its upper border and without its lower one.
    pub(super) fn push(&mut self, rows: usize, draw: impl FnOnce(Canvas<'_>)) {
        if rows == 0 {
            return;
        }
        let area = Rect { y: self.canvas.area.y + self.used, height: rows as u16 + 1, ..self.canvas.area };
        let mut part = self.canvas.part(area).with_frames(Tone::Dim, Tone::Title);
        let dividers = part.dividers_in_first_row();
        draw(part.below(0));
        part.restore_dividers(&dividers);
        if self.used > 0 {
            part.join_to_frame_above();
        }
        self.used += rows as u16;
    }

    /// The same for two panes side by side. The left one has this width without the border between them.
    pub(super) fn push_pair(
        &mut self,
        rows: usize,
        width: u16,
        draw_left: impl FnOnce(Canvas<'_>),
        draw_right: impl FnOnce(Canvas<'_>),
    ) {
        self.push(rows, |mut canvas| {
            let right = Rect { x: canvas.area.x + width, ..canvas.area };
            draw_left(canvas.part(Rect { width: width + 1, ..canvas.area }));
            draw_right(canvas.part(right));
            canvas.part(right).join_to_frame_at_left();
        });
    }
}

/// The rows that no pane has yet.
pub(super) struct Spare(pub(super) usize);

impl Spare {
    pub(super) fn grow(&mut self, height: &mut usize, wanted: usize) {
        let more = wanted.saturating_sub(*height).min(self.0);
        // A border alone is of no use.
        if *height + more >= 2 {
            *height += more;
            self.0 -= more;
        }
    }

    /// Grows a pane only if it gets all that it wants.
    pub(super) fn grow_fully(&mut self, height: &mut usize, wanted: usize) {
        if *height + self.0 >= wanted {
            self.grow(height, wanted);
        }
    }
}
