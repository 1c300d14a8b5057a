//! An *episode* is a cause with its outcome. This module decides which cause a change of leader belongs to, and what
//! followed a repair.

use std::{collections::BTreeMap, ops::RangeInclusive};

use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{Reason, Role, observation::What},
};
use raftdeck_text::{format_span_ms, tone::Tone};

use super::{
    Period, Sources,
    causes::{self, Cause, Effect},
    takeovers::{Lack, Takeover, Wins},
};

/// A cause is at most this far from the start of its outage, in the cluster's time.
const CAUSE_WITHIN_MS: u64 = 6_000;

/// What a node does within this time after a repair is the outcome of the repair.
const RECOVERY_WITHIN_MS: u64 = 30_000;

/// The nodes report their parts of one repair within this time.
const SAME_REPAIR_MS: u64 = 500;

/// The row of the timeline that has an episode's label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    Commands,
    Problems,
    /// The lanes show it.
    None,
}

/// Where to find the elections of an episode.
#[derive(Clone, Debug)]
pub struct Campaigns {
    pub period: Period,
    pub terms: RangeInclusive<Term>,
}

#[derive(Clone, Debug)]
pub struct Episode {
    pub at_ms: u64,
    /// When the cause ended, or `None` while it lasts.
    pub until_ms: Option<u64>,
    /// Begins with who and what. `YOU` stands for the console's user.
    pub cause: String,
    /// Whether the cause has hit the leader of the selected group, and no other node.
    pub has_hit_leader: bool,
    pub outcome: String,
    /// How long the cause lasted, if the outcome does not say so.
    pub length: String,
    pub row: Row,
    pub label: String,
    pub tone: Tone,
    /// Whether it has taken nodes or links away, or has brought entries back into line.
    pub is_risk_to_jobs: bool,
    pub campaigns: Option<Campaigns>,
    /// For a command: its further arguments.
    pub arguments: String,
    /// For a problem: the problems that it has caused, and what to do.
    pub effects: Vec<String>,
    pub remedy: String,
}

impl Episode {
    pub(super) fn new(at_ms: u64, cause: String, outcome: String) -> Episode {
        Episode {
            at_ms,
            until_ms: Some(at_ms),
            cause,
            has_hit_leader: false,
            outcome,
            length: String::new(),
            row: Row::None,
            label: String::new(),
            tone: Tone::Plain,
            is_risk_to_jobs: false,
            campaigns: None,
            arguments: String::new(),
            effects: Vec::new(),
            remedy: String::new(),
        }
    }
}

/// Returns the episodes, oldest first.
pub(super) fn tell(sources: &Sources<'_>, wins: &Wins, takeovers: &[Takeover]) -> Vec<Episode> {
    let teller = Teller::new(sources, wins);
    let mut causes = causes::find(sources);
    let mut episodes = Vec::new();
    // For each cause that has an outcome of this kind: the takeover.
    let mut explained: BTreeMap<usize, &Takeover> = BTreeMap::new();
    for takeover in takeovers {
        let campaigns = teller.campaigns(takeover);
        let outcome = teller.outcome(takeover, campaigns.as_ref());
        let repair = teller.repair_of(takeover, &causes);
        if let Some((index, win)) = repair.zip(takeover.win) {
            let episode = &mut causes[index].episode;
            let after = format_span_ms(sources.world.clock.span_ms(episode.at_ms, win.at_ms));
            episode.outcome = format!("{} won term {} after {after}", sources.world.name(win.node), win.term.0);
            episode.campaigns.clone_from(&campaigns);
        }
        match teller.cause_of(takeover, &causes, &explained) {
            Some(index) => {
                let cause = &mut causes[index];
                let before = std::mem::replace(&mut cause.episode.outcome, outcome);
                let earlier = explained.insert(index, takeover);
                if earlier.is_none() && cause.effect == Effect::Disrupts {
                    cause.episode.length = before;
                }
                cause.episode.has_hit_leader =
                    cause.episode.row != Row::Problems && cause.nodes.iter().eq(teller.old_leader(takeover).as_ref());
                cause.episode.campaigns = campaigns;
            }
            None if repair.is_some() && !takeover.is_outage() => {}
            None => episodes.push(Episode { campaigns, ..teller.without_cause(takeover, outcome) }),
        }
    }
    for index in 0..causes.len() {
        if causes[index].effect == Effect::Repairs && causes[index].episode.outcome.is_empty() {
            let next = causes[index + 1..].iter().find(|next| !next.nodes.is_disjoint(&causes[index].nodes));
            let until_ms = next.map_or(u64::MAX, |next| next.episode.at_ms);
            teller.add_recovery(&mut causes[index], until_ms);
        }
    }
    for Cause { mut episode, effect, .. } in causes {
        episode.is_risk_to_jobs |= effect == Effect::Disrupts;
        if episode.outcome.is_empty() {
            episode.outcome = "no change of leader".into();
        }
        episodes.push(episode);
    }
    episodes.sort_by_key(|episode| episode.at_ms);
    for index in 1..episodes.len() {
        episodes[index].at_ms = episodes[index].at_ms.max(episodes[index - 1].at_ms.saturating_add(1));
    }
    episodes
}

/// What is known of the campaigns for one term.
#[derive(Default)]
struct Candidacies {
    count: usize,
    is_handover: bool,
}

struct Teller<'a> {
    sources: &'a Sources<'a>,
    wins: &'a Wins,
    candidacies: BTreeMap<Term, Candidacies>,
}

impl<'a> Teller<'a> {
    fn new(sources: &'a Sources<'a>, wins: &'a Wins) -> Teller<'a> {
        let mut candidacies: BTreeMap<Term, Candidacies> = BTreeMap::new();
        for o in sources.of_selected_group() {
            if let Some(What::RoleChanged(changed)) = &o.what
                && changed.role() == Role::Candidate
            {
                let of_term = candidacies.entry(Term(o.term)).or_default();
                of_term.count += 1;
                of_term.is_handover |= changed.cause.is_some_and(|cause| cause.reason() == Reason::Transfer);
            }
        }
        Teller { sources, wins, candidacies }
    }

    fn old_leader(&self, takeover: &Takeover) -> Option<NodeId> {
        self.wins.before(self.sources.world.group(), takeover.period.since_ms).map(|win| win.node)
    }

    /// Returns true if two times are at most `within_ms` apart on the cluster's clock, which may be slow or stopped.
    fn are_near(&self, a_ms: u64, b_ms: u64, within_ms: u64) -> bool {
        self.sources.world.clock.span_ms(a_ms.min(b_ms), a_ms.max(b_ms)) <= within_ms
    }

    /// Returns the index of the nearest cause that can explain a takeover. A cause has one outcome, and an outage
    /// replaces a handover.
    fn cause_of(&self, takeover: &Takeover, causes: &[Cause], explained: &BTreeMap<usize, &Takeover>) -> Option<usize> {
        let since_ms = takeover.period.since_ms;
        let leaders = Vec::from_iter(takeover.groups.iter().map(|group| self.wins.before(*group, since_ms)));
        let explains = |cause: &Cause| match cause.effect {
            Effect::Elects => takeover.lack != Lack::Quorum,
            Effect::Disrupts if takeover.lack == Lack::Quorum => true,
            Effect::Disrupts => leaders.iter().any(|win| win.is_none_or(|win| cause.nodes.contains(&win.node))),
            Effect::Repairs | Effect::None => false,
        };
        let is_free = |index: &usize| explained.get(index).is_none_or(|own| takeover.is_outage() && !own.is_outage());
        let middle = causes.partition_point(|cause| cause.episode.at_ms <= since_ms);
        let is_near = |index: &usize| self.are_near(causes[*index].episode.at_ms, since_ms, CAUSE_WITHIN_MS);
        // A problem may only be noticed after the election.
        let is_in_time = |index: &usize| {
            let episode = &causes[*index].episode;
            episode.at_ms <= takeover.period.end_ms() || (episode.row == Row::Problems && takeover.is_outage())
        };
        let later = (middle..causes.len()).take_while(is_near).filter(is_in_time);
        let near = (0..middle).rev().take_while(is_near).chain(later);
        near.filter(is_free)
            .filter(|index| explains(&causes[*index]))
            .min_by_key(|index| causes[*index].episode.at_ms.abs_diff(since_ms))
    }

    /// Returns the index of the repair that has made the election possible.
    fn repair_of(&self, takeover: &Takeover, causes: &[Cause]) -> Option<usize> {
        let win = takeover.win?;
        let since_ms = match takeover.lack {
            Lack::Quorum => takeover.period.since_ms,
            Lack::Nothing if self.old_leader(takeover).is_none() => 0,
            Lack::Nothing | Lack::Leader => return None,
        };
        let end = causes.partition_point(|cause| cause.episode.at_ms <= win.at_ms);
        let is_recent = |index: &usize| {
            let at_ms = causes[*index].episode.at_ms;
            at_ms >= since_ms && self.are_near(at_ms, win.at_ms, RECOVERY_WITHIN_MS)
        };
        (0..end).rev().take_while(is_recent).find(|index| causes[*index].effect == Effect::Repairs)
    }

    fn campaigns(&self, takeover: &Takeover) -> Option<Campaigns> {
        let group = self.sources.world.group();
        if !takeover.groups.contains(&group) {
            return None;
        }
        let before = self.wins.before(group, takeover.period.since_ms);
        let first_term = Term(before.map_or(0, |win| win.term.0.saturating_add(1)));
        let last_term = takeover.win.map_or(Term(u64::MAX), |win| win.term);
        let period = Period { since_ms: before.map_or(0, |win| win.at_ms), until_ms: takeover.period.until_ms };
        (first_term <= last_term).then_some(Campaigns { period, terms: first_term..=last_term })
    }

    fn outcome(&self, takeover: &Takeover, campaigns: Option<&Campaigns>) -> String {
        let world = self.sources.world;
        let lack = if takeover.lack == Lack::Quorum { "no quorum" } else { "no leader" };
        let place = match Vec::from_iter(&takeover.groups)[..] {
            _ if !world.has_groups() => String::new(),
            [group] => format!(" in {group}"),
            ref groups => format!(" in {} groups", groups.len()),
        };
        let Some(until_ms) = takeover.period.until_ms else { return format!("{lack}{place} since then") };
        let length = format_span_ms(world.clock.span_ms(takeover.period.since_ms, until_ms));
        let (Some(win), 1) = (takeover.win, takeover.groups.len()) else {
            return format!("{lack}{place} for {length}");
        };
        let won = format!("{} won term {}{place}", world.name(win.node), win.term.0);
        let terms = campaigns.into_iter().flat_map(|campaigns| self.candidacies.range(campaigns.terms.clone()));
        let has_split = terms.into_iter().any(|(term, candidacies)| *term < win.term && candidacies.count > 1);
        match takeover.lack {
            Lack::Nothing => won,
            Lack::Quorum => format!("no quorum for {length}, then {won}"),
            Lack::Leader if has_split => format!("a split vote, then {won} after {length}"),
            Lack::Leader => format!("{won} after {length}"),
        }
    }

    /// Returns the episode of a takeover that no record explains.
    fn without_cause(&self, takeover: &Takeover, outcome: String) -> Episode {
        let world = self.sources.world;
        let candidacies = takeover.win.and_then(|win| self.candidacies.get(&win.term));
        let is_handover = candidacies.is_some_and(|candidacies| candidacies.is_handover);
        let (cause, tone) = match (takeover.lack, self.old_leader(takeover)) {
            (Lack::Quorum, _) => ("The quorum was lost".to_owned(), Tone::Bad),
            (Lack::Leader, _) => ("The leader was lost".to_owned(), Tone::Warn),
            (Lack::Nothing, Some(old)) if is_handover => (format!("{} handed over", world.name(old)), Tone::Plain),
            (Lack::Nothing, _) => ("An election began".to_owned(), Tone::Plain),
        };
        let Period { since_ms, until_ms } = takeover.period;
        Episode { until_ms, tone, is_risk_to_jobs: takeover.is_outage(), ..Episode::new(since_ms, cause, outcome) }
    }

    /// Says what the nodes of a repair did before `until_ms`.
    fn add_recovery(&self, repair: &mut Cause, until_ms: u64) {
        let world = self.sources.world;
        let observations = &self.sources.observations;
        // A node may follow its leader before the last node has reported the end of a cut.
        let since_ms = repair.episode.at_ms.saturating_sub(SAME_REPAIR_MS);
        let first = observations.partition_point(|o| o.at_ms < since_ms);
        let is_soon = |at_ms: u64| at_ms < until_ms && self.are_near(since_ms, at_ms, RECOVERY_WITHIN_MS);
        for o in observations[first..].iter().take_while(|o| is_soon(o.at_ms)) {
            if o.group != world.group().0 || !repair.nodes.contains(&NodeId(o.node)) {
                continue;
            }
            let name = world.name(NodeId(o.node));
            let episode = &mut repair.episode;
            match &o.what {
                Some(What::LeaderFound(found)) if episode.outcome.is_empty() && found.leader != o.node => {
                    episode.outcome = format!("{name} followed {}", world.name(NodeId(found.leader)));
                }
                Some(What::Discarded(old)) => {
                    episode.outcome = format!("{name} dropped its entries from {}", old.from);
                    episode.is_risk_to_jobs = true;
                }
                Some(What::SnapshotInstalled(snapshot)) => {
                    episode.outcome = format!("{name} took a snapshot up to entry {}", snapshot.index);
                }
                _ => {}
            }
        }
    }
}
