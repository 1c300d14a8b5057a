//! Writes notable observations to the journal and the process log as they happen.

use std::sync::Arc;

use raftdeck_platform::{address_book::AddressBook, telemetry::observer::Listener};
use raftdeck_shared::{
    describe::describe,
    wire::{JournalRecord, Observation, observation::What},
};
use tracing::info;

use super::Journal;

#[derive(Debug)]
pub(crate) struct EventListener {
    pub(crate) journal: Arc<Journal>,
    pub(crate) book: Arc<AddressBook>,
}

impl Listener for EventListener {
    fn notable(&self, mut observation: Observation) {
        // Only log elections and membership changes. Faults, lost links and so on are logged in more detail elsewhere.
        if let Some(What::RoleChanged(_) | What::VoteCast(_) | What::LeaderFound(_) | What::MembershipChanged(_)) =
            observation.what
        {
            let peer = match &observation.what {
                Some(What::VoteCast(vote)) => Some(vote.candidate),
                Some(What::LeaderFound(found)) => Some(found.leader),
                _ => None,
            };
            let text = describe(&observation, &|node| self.book.name_of(node)).unwrap_or_default();
            info!(group = observation.group, term = observation.term, peer, "{text}");
        }
        observation.boot_id.clear();
        let at_ms = observation.at_ms;
        self.journal.add(&JournalRecord { at_ms, observation: Some(observation), ..JournalRecord::default() });
    }
}
