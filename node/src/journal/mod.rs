//! The journal records what this node has seen over the last day, so that a console opened later can show the history.
//!
//! Records are added to and read from memory (`records`). A dedicated thread persists them (`file`), so a full, hung or
//! corrupt disk can at worst lose the history from before a restart.

mod file;
pub(crate) mod listener;
pub(crate) mod outages;
mod records;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, Weak,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use prost::Message as _;
use raftdeck_diagnosis::Kind;
use raftdeck_shared::wire::{
    Downtime, JournalPage, JournalRecord, JournalRequest, fault_spec::Fault, observation::What,
};
use raftdeck_types::{Millis, WallTime};
use tokio::sync::watch;
use tracing::warn;

use self::{file::JournalFile, records::Records};

/// The interval between statistics samples. Must divide a minute evenly.
pub(crate) const SAMPLE_MS: Millis = Millis(5_000);

const PAGE_BYTES: usize = 512 << 10;

/// Delay before retrying a failed write.
const RETRY_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Journal {
    /// Unix time at which this process started.
    started_ms: WallTime,
    records: Mutex<Records>,
    wake_writer: SyncSender<()>,
    is_loaded: watch::Sender<bool>,
    /// When the last run ended, and since when each group that had no leader then had been without one.
    last_run: OnceLock<(u64, BTreeMap<u64, u64>)>,
}

impl Journal {
    /// Opens the journal in a data directory. Existing records are loaded in the background.
    pub(crate) fn open(directory: PathBuf, started_ms: WallTime) -> Arc<Journal> {
        let (wake_writer, woken) = sync_channel(1);
        let journal = Arc::new(Journal {
            started_ms,
            records: Mutex::default(),
            wake_writer,
            is_loaded: watch::Sender::default(),
            last_run: OnceLock::new(),
        });
        let weak = Arc::downgrade(&journal);
        let writer = move || persist(&weak, JournalFile::new(directory), &woken);
        if let Err(error) = thread::Builder::new().name("journal".into()).spawn(writer) {
            warn!("the journal is kept in memory only: {error}");
        }
        journal
    }

    pub(crate) fn add(&self, record: &JournalRecord) {
        self.records().add(record);
        let _ = self.wake_writer.try_send(()); // If the channel is full, a wake-up is already pending.
    }

    /// Returns a page of the records after the given position.
    pub(crate) fn page(&self, after: u64, boot_id: &str) -> JournalPage {
        let batch = self.records().batch_after(after, PAGE_BYTES);
        JournalPage {
            records: batch.encoded.into_iter().filter_map(|bytes| JournalRecord::decode(bytes).ok()).collect(),
            next: Some(JournalRequest { boot_id: boot_id.to_owned(), after: batch.last }),
            more: batch.has_more,
            ..JournalPage::default()
        }
    }

    /// Adds the records from earlier runs, followed by a record of the downtime before this run.
    fn restore(&self, stored: impl Iterator<Item = JournalRecord>) {
        let mut earlier = Records::default();
        let mut last_ms = None;
        let mut cut_off_ms = BTreeMap::new();
        // A run counts as crashed unless its records show that it was asked to stop.
        let mut crashed = true;
        // Skip records dated in the future. They come from a wrong clock, and would outlive all the others.
        for record in stored.filter(|record| record.at_ms <= self.started_ms.0) {
            last_ms = last_ms.max(Some(record.at_ms));
            match record.observation.as_ref().and_then(|observation| observation.what.as_ref()) {
                Some(What::NodeStarted(_)) => crashed = true,
                Some(what) if is_requested_end(what) => crashed = false,
                _ => {}
            }
            if let Some(change) = &record.problem
                && let Some(problem) = change.problem.as_ref().filter(|problem| Kind::of(problem) == Kind::CutOff)
            {
                cut_off_ms.insert(problem.group.max(1), if change.ended { u64::MAX } else { problem.since_ms });
            }
            earlier.add(&record);
        }
        self.records().prepend(earlier);
        if let Some(since_ms) = last_ms {
            self.last_run.get_or_init(|| (since_ms, cut_off_ms));
            let downtime = Downtime { since_ms, until_ms: self.started_ms.0, crashed };
            self.add(&JournalRecord { at_ms: self.started_ms.0, downtime: Some(downtime), ..Default::default() });
        }
        self.is_loaded.send_replace(true);
    }

    /// Returns since when a replica that has not had a leader in this run has been without one.
    fn leaderless_since_ms(&self, group: u64) -> WallTime {
        let Some((end_ms, cut_off_ms)) = self.last_run.get() else { return self.started_ms };
        WallTime(*cut_off_ms.get(&group).unwrap_or(end_ms).min(end_ms))
    }

    /// Waits until the earlier runs' records are loaded, then returns all records except statistics samples. Never
    /// returns if the file cannot be read.
    pub(crate) async fn past_events(&self) -> Vec<JournalRecord> {
        // Cannot fail: `self` owns the sender.
        let _ = self.is_loaded.subscribe().wait_for(|is_loaded| *is_loaded).await;
        self.records().without_samples().filter_map(|bytes| JournalRecord::decode(bytes).ok()).collect()
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("no holder panics")
    }
}

/// Returns whether an observation means that the node was stopped or killed on request.
fn is_requested_end(what: &What) -> bool {
    match what {
        What::NodeStopping(_) => true,
        What::FaultStarted(started) => {
            matches!(started.spec.as_ref().and_then(|spec| spec.fault.as_ref()), Some(Fault::Kill(_)))
        }
        _ => false,
    }
}

/// Loads the file, then keeps it up to date until the journal is dropped. Holds no lock during I/O.
fn persist(journal: &Weak<Journal>, mut file: JournalFile, woken: &Receiver<()>) {
    match (file.read(), journal.upgrade()) {
        (Ok(stored), Some(journal)) => journal.restore(file::decode(&stored)),
        (Ok(_), None) => return,
        (Err(error), _) => warn!("the journal cannot be read, and starts empty: {error}"),
    }
    let mut written = 0;
    let mut is_failing = false;
    while woken.recv().is_ok()
        && let Some(journal) = journal.upgrade()
    {
        let records = journal.records();
        let rewrites = file.needs_rewrite(records.bytes());
        let batch = records.batch_after(if rewrites { 0 } else { written }, usize::MAX);
        drop(records);
        let outcome = if rewrites { file.rewrite(&batch.encoded) } else { file.append(&batch.encoded) };
        written = batch.last;
        if let Err(error) = &outcome {
            if !is_failing {
                warn!("the journal cannot be written, and is kept in memory meanwhile: {error}");
            }
            thread::sleep(RETRY_AFTER);
        }
        is_failing = outcome.is_err();
    }
}
