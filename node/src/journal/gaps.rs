//! Records *gaps*: periods during which a replica has no leader. A gap is recorded when it starts, and again when it
//! ends.

use std::{sync::Arc, time::Instant};

use raftdeck_platform::clock::wall_ms;
use raftdeck_raft::{GroupId, Raft, RoleKind, Term};
use raftdeck_shared::{
    cluster::Timing,
    wire::{JournalRecord, LeaderGap},
};
use raftdeck_types::duration::millis;

use super::Journal;

#[derive(Clone, Copy, Debug)]
enum Contact {
    Starting,
    InTouch {
        term: Term,
        leads: bool,
    },
    Lost(LeaderGap),
    /// No leader is expected, because the replica is new or not a member of its group.
    NotExpected,
}

#[derive(Debug)]
pub(crate) struct Gaps {
    journal: Arc<Journal>,
    timing: Timing,
    contact: Contact,
    last_step: Instant,
}

impl Gaps {
    pub(crate) fn new(journal: Arc<Journal>, timing: Timing) -> Gaps {
        Gaps { journal, timing, contact: Contact::Starting, last_step: Instant::now() }
    }

    /// Checks whether a leaderless period has started or ended. Call this after every step of the replica.
    pub(crate) fn update(&mut self, group: GroupId, raft: &Raft) {
        self.detect_pause(group);
        if raft.has_recent_contact() {
            if let Contact::Lost(gap) = self.contact {
                self.record(LeaderGap { until_ms: Some(wall_ms()), term_after: raft.term().0, ..gap });
            }
            self.contact = Contact::InTouch { term: raft.term(), leads: raft.role() == RoleKind::Leader };
            return;
        }
        let mut gap = LeaderGap { group: group.0, ..LeaderGap::default() };
        match self.contact {
            Contact::Lost(_) | Contact::NotExpected => return,
            Contact::Starting => {
                gap.since_ms = self.journal.started_ms;
                gap.term_before = raft.term().0;
            }
            Contact::InTouch { term, leads } => {
                // Backdate the gap. A leader only notices that it lost its majority after the maximum election timeout.
                let silent_ms = if leads && term == raft.term() {
                    self.timing.election_max_ms
                } else {
                    raft.leaderless_ticks() * self.timing.tick_ms
                };
                gap.since_ms = wall_ms().saturating_sub(silent_ms);
                gap.term_before = term.0;
                gap.led = leads;
            }
        }
        // A replica that has never seen a term, or that is not a member, has no leader to miss.
        if gap.term_before > 0 && raft.membership().members().contains(&raft.id()) {
            self.record(gap);
            self.contact = Contact::Lost(gap);
        } else {
            self.contact = Contact::NotExpected;
        }
    }

    /// Records a gap if the process was paused. No ticks are counted during a pause, so we detect it by the time
    /// between steps: even an idle replica steps once per election timeout.
    fn detect_pause(&mut self, group: GroupId) {
        let paused_ms = millis(self.last_step.elapsed());
        self.last_step = Instant::now();
        if let Contact::InTouch { term, leads } = self.contact
            && paused_ms > 2 * self.timing.election_max_ms
        {
            let since_ms = wall_ms().saturating_sub(paused_ms);
            let gap = LeaderGap { group: group.0, since_ms, term_before: term.0, led: leads, ..LeaderGap::default() };
            self.record(gap);
            self.contact = Contact::Lost(gap);
        }
    }

    fn record(&self, gap: LeaderGap) {
        self.journal.add(&JournalRecord { at_ms: wall_ms(), gap: Some(gap), ..JournalRecord::default() });
    }
}
