//! Finds the changes of leader, and the periods without one.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_shared::{
    ids::{GroupId, NodeId, Term},
    wire::{Role, observation::What},
};

use super::{Period, Sources};
use crate::diagnosis::Kind;

/// The nodes record the end of an outage a little before or after they record the new leader.
const RECORDED_WITHIN_MS: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Win {
    pub(super) at_ms: u64,
    pub(super) term: Term,
    pub(super) node: NodeId,
}

/// The won elections of each group, oldest first.
pub(super) struct Wins(BTreeMap<GroupId, Vec<Win>>);

impl Wins {
    pub(super) fn new(sources: &Sources<'_>) -> Wins {
        let mut by_term = BTreeMap::new();
        let mut voted_in = BTreeSet::new();
        for o in &sources.observations {
            // The winner's own journal may be out of reach, so its followers count too. But a node that comes back
            // also finds a leader, long after the election.
            let node = match &o.what {
                Some(What::RoleChanged(changed)) if changed.role() == Role::Leader => NodeId(o.node),
                Some(What::LeaderFound(found)) if voted_in.contains(&(o.group, o.term, found.leader)) => {
                    NodeId(found.leader)
                }
                Some(What::VoteCast(vote)) => {
                    voted_in.insert((o.group, vote.asked_term, vote.candidate));
                    continue;
                }
                _ => continue,
            };
            let term = Term(o.term);
            by_term.entry((GroupId(o.group), term)).or_insert(Win { at_ms: o.at_ms, term, node });
        }
        let mut by_group: BTreeMap<GroupId, Vec<Win>> = BTreeMap::new();
        for ((group, _), win) in by_term {
            by_group.entry(group).or_default().push(win);
        }
        by_group.values_mut().for_each(|wins| wins.sort_by_key(|win| win.at_ms));
        Wins(by_group)
    }

    pub(super) fn of(&self, group: GroupId) -> &[Win] {
        self.0.get(&group).map_or(&[], Vec::as_slice)
    }

    /// Returns the last win before a time.
    pub(super) fn before(&self, group: GroupId, at_ms: u64) -> Option<Win> {
        let wins = self.of(group);
        wins[..wins.partition_point(|win| win.at_ms < at_ms)].last().copied()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lack {
    /// No time without a leader is on record, as after a handover or the first election.
    Nothing,
    Leader,
    Quorum,
}

/// A change of leader, or a period without a leader that has not ended yet.
#[derive(Clone, Debug)]
pub struct Takeover {
    pub period: Period,
    pub lack: Lack,
    pub groups: BTreeSet<GroupId>,
    /// The election that has ended it in the selected group.
    pub(super) win: Option<Win>,
}

impl Takeover {
    pub(super) fn is_outage(&self) -> bool {
        self.lack != Lack::Nothing
    }
}

/// Returns the outages of all groups and the other takeovers of the selected group, oldest first.
pub(super) fn find(sources: &Sources<'_>, wins: &Wins) -> Vec<Takeover> {
    let world = sources.world;
    let selected = world.group();
    let mut all = Vec::new();
    for incident in &world.journal.history.outages(world.snapshot(), &world.problems()) {
        let lack = if incident.finding.kind == Kind::NoQuorum { Lack::Quorum } else { Lack::Leader };
        let mut groups = BTreeSet::from_iter(incident.finding.groups.iter().copied().map(GroupId));
        if groups.is_empty() {
            groups.insert(selected);
        }
        all.push(Takeover { period: Period::of_incident(incident), lack, groups, win: None });
    }
    // A journal knows a handover from an outage, so with journals the console only adds the outage that still lasts.
    let mut seen = if world.journal.is_loaded() { Vec::new() } else { Vec::from(world.witnessed.outages.clone()) };
    let lasting = world.leadership.lost.map(|lost| (selected, Period { since_ms: lost.unix_ms, until_ms: None }));
    seen.extend(lasting);
    for (group, period) in seen {
        if !all.iter().any(|known| known.period.overlaps(period)) {
            let has_quorum = period.until_ms.is_some() || world.health().has_quorum();
            let lack = if has_quorum { Lack::Leader } else { Lack::Quorum };
            all.push(Takeover { period, lack, groups: [group].into(), win: None });
        }
    }

    let own_wins = wins.of(selected);
    let mut explained = BTreeSet::new();
    for outage in all.iter_mut().filter(|outage| outage.groups.contains(&selected)) {
        let Some(until_ms) = outage.period.until_ms else { continue };
        let first = own_wins.partition_point(|win| win.at_ms <= outage.period.since_ms);
        let during =
            own_wins[first..].iter().take_while(|win| win.at_ms <= until_ms.saturating_add(RECORDED_WITHIN_MS));
        outage.win = during.min_by_key(|win| win.at_ms.abs_diff(until_ms)).copied();
        explained.extend(outage.win.map(|win| win.term));
    }
    for win in own_wins.iter().filter(|win| !explained.contains(&win.term)) {
        let period = Period { since_ms: win.at_ms, until_ms: Some(win.at_ms) };
        all.push(Takeover { period, lack: Lack::Nothing, groups: [selected].into(), win: Some(*win) });
    }
    all.sort_by_key(|takeover| takeover.period.since_ms);
    all
}
