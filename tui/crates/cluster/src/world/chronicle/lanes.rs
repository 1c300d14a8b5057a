//! A *lane* is the state of one node over time.

use std::{collections::BTreeMap, ops::Range};

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{ProblemCause, Role, observation::What},
};

use super::{Period, Sources, takeovers::Wins};
use crate::diagnosis::Kind;

/// Where several states share a column of the screen, the later variant is shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Follower(Term),
    Leader(Term),
    Candidate,
    CutOff,
    Down,
}

#[derive(Debug, Default)]
pub struct Lane {
    /// When the node began to follow or to lead, oldest first.
    roles: Vec<(u64, State)>,
    /// The states that hide the role.
    others: Vec<(Period, State)>,
}

impl Lane {
    /// Divides a time into `columns` equal parts, and returns the worst state of each. `None` means no record.
    pub fn columns(&self, window: &Range<u64>, columns: usize) -> Vec<Option<State>> {
        let ends = self.roles.iter().skip(1).map(|(at_ms, _)| Some(at_ms.saturating_sub(1))).chain([None]);
        let roles =
            self.roles.iter().zip(ends).map(|(&(since_ms, state), until_ms)| (Period { since_ms, until_ms }, state));
        let mut states = vec![None; columns];
        for (period, state) in roles.chain(self.others.iter().copied()) {
            for worst in &mut states[period.columns(window, columns)] {
                *worst = (*worst).max(Some(state));
            }
        }
        states
    }
}

impl Period {
    /// Divides a time into `columns` equal parts, and returns those that this period touches.
    pub fn columns(self, window: &Range<u64>, columns: usize) -> Range<usize> {
        if self.since_ms >= window.end || self.end_ms() < window.start.max(self.since_ms) || columns == 0 {
            return 0..0;
        }
        let column = |at_ms: u64| {
            let offset_ms = at_ms.clamp(window.start, window.end - 1) - window.start;
            (offset_ms * columns as u64 / (window.end - window.start)) as usize
        };
        column(self.since_ms)..column(self.end_ms()) + 1
    }
}

pub(super) fn find(sources: &Sources<'_>, wins: &Wins) -> BTreeMap<NodeId, Lane> {
    let mut lanes = BTreeMap::new();
    add_roles(sources, wins, &mut lanes);
    let mut add = |node, period, state| lanes.entry(node).or_insert_with(Lane::default).others.push((period, state));
    for down in &sources.downs {
        add(down.node, down.period, State::Down);
    }
    for fault in &sources.faults {
        fault.minority().into_iter().for_each(|node| add(node, fault.period, State::CutOff));
    }
    for incident in sources.incidents.iter().filter(|incident| sources.is_unexplained(incident)) {
        let Some(node) = sources.missing_node(incident) else { continue };
        let is_down = incident.finding.kind == Kind::Cause(ProblemCause::ClosedPort);
        add(node, Period::of_incident(incident), if is_down { State::Down } else { State::CutOff });
    }
    lanes
}

fn add_roles(sources: &Sources<'_>, wins: &Wins, lanes: &mut BTreeMap<NodeId, Lane>) {
    let world = sources.world;
    for win in wins.of(world.group()) {
        lanes.entry(win.node).or_default().roles.push((win.at_ms, State::Leader(win.term)));
    }
    // The old leader's journal may be out of reach, and with it the record of its stepping down.
    for (old, new) in wins.of(world.group()).iter().zip(wins.of(world.group()).iter().skip(1)) {
        if old.node != new.node {
            lanes.entry(old.node).or_default().roles.push((new.at_ms, State::Follower(new.term)));
        }
    }
    for o in sources.of_selected_group() {
        let is_candidate = match &o.what {
            Some(What::RoleChanged(changed)) if changed.role() != Role::Leader => changed.role() == Role::Candidate,
            Some(What::LeaderFound(found)) if found.leader != o.node => false,
            _ => continue,
        };
        let lane = lanes.entry(NodeId(o.node)).or_default();
        lane.roles.push((o.at_ms, State::Follower(Term(o.term))));
        // No record says when a campaign was lost, so it is only a point in time.
        if is_candidate {
            lane.others.push((Period { since_ms: o.at_ms, until_ms: Some(o.at_ms) }, State::Candidate));
        }
    }
    for (&(group, node), &(seen_ms, state)) in &world.witnessed.first_states {
        if group != world.group() {
            continue;
        }
        let lane = lanes.entry(node).or_default();
        if lane.roles.iter().all(|(at_ms, _)| *at_ms > seen_ms) {
            // A journal without a change of role shows that there was none.
            let status = world.by_id(node).and_then(|node| node.last_status());
            let started_ms = status.map_or(seen_ms, |status| status.at_ms.saturating_sub(status.uptime_ms));
            lane.roles.push((if world.journal.is_loaded() { started_ms.min(seen_ms) } else { seen_ms }, state));
        }
    }
    lanes.values_mut().for_each(|lane| lane.roles.sort_by_key(|(at_ms, _)| *at_ms));
    // A leader comes back as a follower.
    for down in &sources.downs {
        let Some((lane, until_ms)) = lanes.get_mut(&down.node).zip(down.period.until_ms) else { continue };
        let index = lane.roles.partition_point(|(at_ms, _)| *at_ms < until_ms);
        if let Some(&(_, State::Leader(term))) = lane.roles[..index].last() {
            lane.roles.insert(index, (until_ms, State::Follower(term)));
        }
    }
}
