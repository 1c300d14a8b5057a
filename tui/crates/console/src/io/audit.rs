//! Loads a node's audit log, from which History and the overview know who has changed what.

use std::time::Duration;

use raftdeck_shared::{
    client::Channel,
    wire::{JournalRecord, SearchAuditRequest, admin_client::AdminClient},
};
use tokio::time::{Instant, timeout};

use super::journal::CALL_TIMEOUT;

/// A search reads the whole audit log, so it is rare. The node's stream announces most requests at once.
const READ_EVERY: Duration = Duration::from_secs(30);

const REQUESTS_MAX: u32 = 1_000;

/// An entry may get its outcome this long after a later entry was written.
const OUTCOME_WITHIN_MS: u64 = 60_000;

pub(super) struct AuditReader {
    client: AdminClient<Channel>,
    since_ms: u64,
    due: Instant,
}

impl AuditReader {
    pub(super) fn new(channel: Channel) -> AuditReader {
        AuditReader { client: AdminClient::new(channel), since_ms: 0, due: Instant::now() }
    }

    /// Makes the next read due, as after a restart of the node, which a local command may have recorded.
    pub(super) fn expire(&mut self) {
        self.due = Instant::now();
    }

    /// Returns the newest entries as records of a journal. Returns none if no read is due, or if the read fails.
    pub(super) async fn read_if_due(&mut self) -> Vec<JournalRecord> {
        if Instant::now() < self.due {
            return Vec::new();
        }
        self.due = Instant::now() + READ_EVERY;
        let request = SearchAuditRequest { limit: REQUESTS_MAX, since_ms: self.since_ms, ..Default::default() };
        let Ok(Ok(reply)) = timeout(CALL_TIMEOUT, self.client.search_audit(request)).await else { return Vec::new() };
        let entries = reply.into_inner().requests;
        if let Some(newest_ms) = entries.iter().map(|entry| entry.at_ms).max() {
            self.since_ms = newest_ms.saturating_sub(OUTCOME_WITHIN_MS);
        }
        let record = |entry| JournalRecord { observation: Some(entry), ..Default::default() };
        entries.into_iter().map(record).collect()
    }
}
