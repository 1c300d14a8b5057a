//! Records the periods in which a group had no leader, and the data directories that its members have lost.

use raftdeck_diagnosis::{Kind, Tracker};
use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::{GroupId, Observation, Raft, RoleKind, Term};
use raftdeck_replica::{
    group::{Event, Replica},
    status::awaited_voters,
};
use raftdeck_shared::wire::{JournalRecord, LeaderGap, LinkState, Problem};
use raftdeck_types::{Millis, WallTime};

use crate::context::NodeContext;

/// The last step in which a replica was in touch with a leader or, as the leader, with a majority.
#[derive(Clone, Copy, Debug)]
struct Contact {
    term: Term,
    /// How often the group had been recovered.
    generation: u32,
    at_ms: WallTime,
    /// How long it had heard nothing by then.
    silent_ms: Millis,
}

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// `None` at startup.
    contact: Option<Contact>,
    /// The period since that contact, if it has ended.
    gap: Option<LeaderGap>,
    /// The last term that began with a transfer of leadership.
    pub(crate) transferred_term: u64,
}

impl Outages {
    /// Call this after every step of the replica.
    pub(crate) fn update(&mut self, context: &NodeContext, group: GroupId, raft: &Raft) {
        let timing = &context.cluster.timing;
        let now = wall_ms();
        let generation = raft.origin().generation;
        let last = self.contact.unwrap_or(Contact {
            term: raft.term(),
            generation,
            at_ms: WallTime::ZERO,
            silent_ms: Millis::ZERO,
        });
        let is_in_touch = raft.has_recent_contact();
        if self.gap.is_none() && (!is_in_touch || raft.term() != last.term) {
            // Even an idle replica takes a step once per election timeout.
            let was_paused = now - last.at_ms > Millis(2 * timing.election_max_ms);
            self.gap = Some(LeaderGap {
                group: group.0,
                since_ms: (last.at_ms - last.silent_ms).0,
                term_before: last.term.0,
                // Before any other election, a running replica notices that its leader is gone.
                transfer: Some(raft.term() != last.term && !was_paused),
                no_quorum: self.contact.is_none(),
                ..LeaderGap::default()
            });
        }
        if !is_in_touch {
            let is_linked = |node| node == raft.id() || context.links.state(node) == LinkState::Up;
            self.gap.iter_mut().for_each(|gap| gap.no_quorum |= !raft.membership().majority_of(is_linked));
            return;
        }
        if let Some(mut gap) = self.gap.take().filter(|gap| (1..raft.term().0).contains(&gap.term_before)) {
            // Voters without their data are linked, but make no quorum. Only a recovery ends that.
            gap.no_quorum |= generation != last.generation;
            self.end(context, gap, raft);
        }
        // A leader only notices that it has lost its majority after the longest election timeout.
        let silent_ms = if raft.role() == RoleKind::Leader {
            timing.election_max_ms
        } else {
            raft.leaderless_ticks() * timing.tick_ms
        };
        self.contact = Some(Contact { term: raft.term(), generation, at_ms: now, silent_ms: Millis(silent_ms) });
    }

    /// Ends a gap, after which the group has a leader in a new term.
    fn end(&mut self, context: &NodeContext, mut gap: LeaderGap, raft: &Raft) {
        gap.term_after = raft.term().0;
        // A transfer that fails leads to a further term.
        if gap.transfer() && gap.term_after == gap.term_before + 1 {
            self.transferred_term = gap.term_after;
        } else {
            gap.transfer = Some(false);
        }
        if self.contact.is_none() {
            gap.since_ms = context.journal.leaderless_since_ms(gap.group).0;
        }
        gap.until_ms = Some(wall_ms().0);
        // A replica that missed the election only knows how long it was away itself.
        if raft.voted_for().is_some() {
            context.journal.add(&JournalRecord { at_ms: wall_ms().0, gap: Some(gap), ..JournalRecord::default() });
        }
    }
}

/// Records that the leader has just taken the vote from a member with a new data directory, if it has. Every voter
/// does this, so that the record outlasts the leader's machine.
pub(crate) fn record_lost_directory(context: &NodeContext, replica: &Replica, events: &[Event]) {
    let raft = replica.raft();
    let begins_change = |event: &Event| match event {
        Event::Core(observed, _) => matches!(observed.what, Observation::MembershipChanged { joint: true, .. }),
        _ => false,
    };
    if !events.iter().any(begins_change) || !replica.condition().counts() {
        return;
    }
    for node in awaited_voters(raft).filter(|node| raft.membership().outgoing.contains(node)) {
        let problem = Kind::Resyncing.problem(node.0, "has lost its data directory");
        let problem = Problem { since_ms: wall_ms().0, ..problem };
        // The voters learn of it within an election timeout. Records that overlap are shown as one.
        for (has_ended, after_ms) in [(false, 0), (true, context.cluster.timing.election_max_ms)] {
            context.journal.add(&Tracker::record(problem.clone(), has_ended, WallTime(problem.since_ms + after_ms)));
        }
    }
}
