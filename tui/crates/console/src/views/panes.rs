//! Draws the panes of the cluster view, for both of its layouts: the overview and the picture layout.

use raftdeck_cluster::{
    diagnosis::{Finding, Kind, injected},
    world::overview::Overview,
};
use raftdeck_shared::ids::NodeId;
use raftdeck_text::tone::Tone;

use super::{
    events, links, logs,
    overview::{groups, nodes, problems, remedies},
    picture::Picture,
    widgets::canvas::Canvas,
};
use crate::model::{Hit, Model, bindings::Action, production, view::Pane};

#[derive(Clone, Copy)]
pub(super) struct Panes<'a> {
    pub(super) model: &'a Model,
    pub(super) overview: &'a Overview,
    /// The problems that the diagnosis has found. `None` in lessons and simulations, which have no diagnosis.
    pub(super) findings: Option<&'a [Finding]>,
}

impl Panes<'_> {
    pub(super) fn draw(self, which: Pane, canvas: Canvas<'_>) {
        let Panes { model, overview, .. } = self;
        // The picture replaces the links pane. In the picture layout, it replaces the nodes pane too.
        let is_picture = |pane: Pane| pane == Pane::Links || (pane == Pane::Nodes && model.is_picture_layout());
        let has_focus = model.focus == which || (is_picture(which) && is_picture(model.focus));
        // Do not highlight the nodes pane: it nearly always has the focus, and its cursor shows that.
        let canvas = canvas.with_focus(has_focus && model.focus != Pane::Nodes);
        canvas.drawn.hits.push((canvas.area, Hit::Pane(which)));
        match which {
            _ if is_picture(which) && model.shows_matrix => links::draw(model, overview, canvas),
            _ if is_picture(which)
                && let Some(picture) = Picture::new(model, overview, canvas.area) =>
            {
                picture.draw(self.picture_state(), canvas);
            }
            Pane::Nodes => nodes::draw(model, overview, canvas),
            Pane::Problems => remedies::draw(model, self.findings.unwrap_or_default(), canvas),
            Pane::Logs => logs::draw(model, overview, self.has_job_line(), canvas),
            Pane::Links => links::draw(model, overview, canvas),
            Pane::Groups => groups::draw(model, overview, canvas),
            Pane::Events => events::draw(model, canvas),
        }
    }

    /// Returns true if the logs pane has a line that tracks a job. A lesson describes its jobs in its own text instead,
    /// and a repair needs the row.
    pub(super) fn has_job_line(self) -> bool {
        let world = self.model.shown();
        self.model.is_picture_layout()
            && self.model.lesson.is_none()
            && !world.calls.is_about_x()
            && world.repair().is_none()
            && world.joint().is_none()
            && self.model.followed_job().is_none()
    }

    /// Returns the note for the picture's title. The picture layout has no problems pane, so the note names the faults,
    /// or else the worst problem.
    fn picture_state(self) -> (Tone, String) {
        let Panes { model, overview, findings } = self;
        let world = model.shown();
        let key = |name| model.keys.label(name);
        if !model.is_picture_layout() {
            return (Tone::Dim, format!("{} replays  {} enlarges", key("slow-replay"), key("stage")));
        }
        let statuses = Vec::from_iter(world.snapshot().statuses());
        let faults = injected::describe(&statuses, &|id| world.name(NodeId(id)));
        let problem = findings.into_iter().flatten().find(|finding| finding.kind != Kind::FaultInjected);
        let may_heal = model.is_live() && model.lesson.is_none() && model.allows(Action::Heal);
        // The picture itself shows a partition, so if there is no other fault, the title only says how it ends.
        let is_only_partition = !world.partition_layout.sides.is_empty() && world.faults().1 == 0;
        let mut down = world.slots().filter(|(_, node)| world.is_down(overview, node));
        let restart =
            down.find_map(|(slot, _)| problems::restart_advice(model, slot)).filter(|_| model.lesson.is_none());
        if world.joint().is_some() && overview.leader.is_some() {
            (Tone::Dim, "joint membership".into())
        } else if let Some(change) = nodes::change_of_members(model, overview) {
            (Tone::Warn, change)
        } else if !faults.is_empty() && is_only_partition {
            (Tone::Plain, problems::fault_advice(model, may_heal).unwrap_or_default())
        } else if !faults.is_empty() {
            let advice = problems::fault_advice(model, may_heal).map(|advice| format!(" ({advice})"));
            (Tone::Bad, faults + &advice.unwrap_or_default())
        } else if let Some(advice) = restart {
            (Tone::Plain, advice)
        } else if let Some(problem) = problem.filter(|_| world.repair().is_none()) {
            (production::tone(problem), format!("{}: {}", problem.object, problem.headline()))
        } else {
            (Tone::Dim, if world.is_slow_motion() { "slow motion".into() } else { String::new() })
        }
    }
}

pub(super) struct SpareRows(pub(super) usize);

impl SpareRows {
    /// Grows a pane's `height` towards `wanted`, as far as the spare rows allow.
    pub(super) fn grow(&mut self, height: &mut usize, wanted: usize) {
        let more = wanted.saturating_sub(*height).min(self.0);
        // A pane with a single row would show only its border, so give it two rows or none.
        if *height + more >= 2 {
            *height += more;
            self.0 -= more;
        }
    }

    /// Grows a pane to `wanted` rows, but only if there is room for all of them.
    pub(super) fn grow_fully(&mut self, height: &mut usize, wanted: usize) {
        if *height + self.0 >= wanted {
            self.grow(height, wanted);
        }
    }
}
