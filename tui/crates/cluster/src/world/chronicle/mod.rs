//! The *chronicle* says what has happened in the cluster: the state of each node over time, the periods without a
//! leader, and the *episodes*, each a cause with its outcome.
//!
//! It is derived from the nodes' journals and audit logs. What the console has seen itself fills in for them in a
//! recording or a simulation, and until their newest records arrive.

mod causes;
pub mod changes;
mod downs;
pub mod episodes;
mod injected;
pub mod lanes;
pub mod takeovers;
pub(super) mod witnessed;

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_shared::{
    ids::NodeId,
    wire::{Observation, observation::What},
};

use self::{downs::Down, episodes::Episode, injected::Injected, lanes::Lane, takeovers::Takeover};
use super::{
    World,
    events::Stamp,
    messages::votes::{self, Election},
};
use crate::diagnosis::incidents::Incident;

/// A vote may be cast this long after the election was won.
const LATE_VOTE_MS: u64 = 2_000;

/// A period in Unix time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub since_ms: u64,
    /// `None` while it lasts.
    pub until_ms: Option<u64>,
}

impl Period {
    pub fn end_ms(self) -> u64 {
        self.until_ms.unwrap_or(u64::MAX)
    }

    pub fn overlaps(self, other: Period) -> bool {
        self.since_ms <= other.end_ms() && other.since_ms <= self.end_ms()
    }

    fn of_incident(incident: &Incident) -> Period {
        Period { since_ms: incident.since_ms(), until_ms: incident.until_ms() }
    }
}

#[derive(Debug)]
pub struct Chronicle {
    /// The roles are those in the selected group.
    pub lanes: BTreeMap<NodeId, Lane>,
    /// The periods without a leader in any group, oldest first.
    pub outages: Vec<Takeover>,
    /// Oldest first. No two have the same time.
    pub episodes: Vec<Episode>,
    /// The campaigns and votes of the selected group, oldest first.
    votes: Vec<Arc<Observation>>,
}

/// What a chronicle is derived from. Each list is sorted by time.
struct Sources<'a> {
    world: &'a World,
    observations: Vec<&'a Arc<Observation>>,
    incidents: Vec<Incident>,
    downs: Vec<Down>,
    faults: Vec<Injected>,
}

impl<'a> Sources<'a> {
    fn new(world: &'a World) -> Sources<'a> {
        let all = world.journal.observations.values().chain(world.witnessed.observations.values());
        let mut observations = Vec::from_iter(all);
        observations.sort_by_key(|o| Stamp::of(o));
        observations.dedup_by_key(|o| Stamp::of(o));
        let mut incidents = world.incidents();
        incidents.reverse();
        let downs = downs::find(world, &observations, &incidents);
        let faults = injected::find(&observations, &downs);
        Sources { world, observations, incidents, downs, faults }
    }

    fn of_selected_group(&self) -> impl Iterator<Item = &'a Arc<Observation>> {
        let group = self.world.group().0;
        self.observations.iter().copied().filter(move |o| o.group == group)
    }

    /// Returns the node that an incident is about, if it says that others could not reach the node.
    fn missing_node(&self, incident: &Incident) -> Option<NodeId> {
        let finding = &incident.finding;
        if !finding.kind.is_connection_failure() && finding.kind != crate::diagnosis::Kind::CutOff {
            return None;
        }
        self.world.node(self.world.slot_by_name(finding.object.name())?)?.id
    }
}

impl Chronicle {
    fn new(world: &World) -> Chronicle {
        let sources = Sources::new(world);
        let wins = takeovers::Wins::new(&sources);
        let mut takeovers = takeovers::find(&sources, &wins);
        let episodes = episodes::tell(&sources, &wins, &takeovers);
        takeovers.retain(Takeover::is_outage);
        let is_vote = |o: &&Arc<Observation>| matches!(o.what, Some(What::RoleChanged(_) | What::VoteCast(_)));
        Chronicle {
            lanes: lanes::find(&sources, &wins),
            outages: takeovers,
            episodes,
            votes: sources.of_selected_group().filter(is_vote).cloned().collect(),
        }
    }

    /// Returns the elections of an episode, oldest first.
    pub fn elections(&self, episode: &Episode) -> Vec<Election> {
        let Some(campaigns) = &episode.campaigns else { return Vec::new() };
        let first = self.votes.partition_point(|o| o.at_ms < campaigns.period.since_ms);
        let end_ms = campaigns.period.end_ms().saturating_add(LATE_VOTE_MS);
        let mut all = votes::elections(self.votes[first..].iter().map(|o| &**o).take_while(|o| o.at_ms <= end_ms));
        all.retain(|election| !election.pre && campaigns.terms.contains(&election.term));
        all.reverse();
        all
    }
}

impl World {
    pub fn chronicle(&self) -> &Chronicle {
        self.chronicle.get_or_init(|| Arc::new(Chronicle::new(self)))
    }
}
