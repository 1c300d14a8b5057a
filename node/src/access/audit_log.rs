//! The node-local part of the audit log. It records requests that need no quorum, such as faults and backups. It also
//! records all requests while any member is too old for [replicated entries](raftdeck_users::audit).
//!
//! Before a request executes, we write a JSON line with an unknown outcome. A second line with the same ID records the
//! outcome. A full file is rotated to `*.old.jsonl`, replacing the previous one. A dedicated thread writes and syncs
//! the files. Each *trail* (a section of the audit log, for one kind of request) has its own file.

use std::{
    collections::HashMap,
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::{
        atomic::{AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
    time::Duration,
};

use raftdeck_shared::{audit, wire::Observation};
use raftdeck_users::audit::{TRAIL_BYTES_MAX, Trail};
use tokio::{sync::oneshot, time::timeout};
use tracing::error;

/// An outcome that cancels the request's first line, because it was not executed or is in the replicated log instead.
pub(crate) const WITHDRAWN: &str = "withdrawn";

const OLD_EXTENSION: &str = "old.jsonl";

/// Maximum number of lines queued for writing.
const QUEUED_MAX: usize = 16 << 10;

/// Limits the wait for a flush, so that a hung disk cannot stop an operator from moving leadership off this node.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(300);

#[derive(Debug)]
pub struct Audit {
    directory: PathBuf,
    tasks: SyncSender<Task>,
    numbers: AtomicU64,
}

#[derive(Debug)]
enum Task {
    Append(Trail, String),
    /// The sender is dropped once all earlier lines are durable.
    Flush {
        _done: oneshot::Sender<()>,
    },
}

impl Audit {
    /// Opens the audit log in a data directory, for appending.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(directory: &Path) -> io::Result<Audit> {
        open(&path(directory, Trail::Administration))?;
        let (tasks, queued) = sync_channel(QUEUED_MAX);
        let audit = Audit { directory: directory.to_owned(), tasks, numbers: AtomicU64::default() };
        let directory = directory.to_owned();
        thread::Builder::new().name("audit".into()).spawn(move || write_all(&directory, &queued))?;
        Ok(audit)
    }

    /// Returns a sequence number that distinguishes entries from the same millisecond.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn record(&self, trail: Trail, entry: &Observation) {
        let line = serde_json::to_string(entry).expect("an observation is JSON") + "\n";
        if self.tasks.try_send(Task::Append(trail, line)).is_err() {
            error!("a request is missing in the audit log: too many came at the same time");
        }
    }

    /// Waits until all recorded entries are on disk, for up to `FLUSH_TIMEOUT`.
    pub(crate) async fn flush(&self) {
        let _ = timeout(FLUSH_TIMEOUT, self.flushed()).await; // On timeout, the lines are still written later.
    }

    async fn flushed(&self) {
        let (done, is_done) = oneshot::channel();
        if self.tasks.try_send(Task::Flush { _done: done }).is_ok() {
            let _ = is_done.await; // Completes when the sender is dropped.
        }
    }

    /// Calls `visit` once for each entry in a trail, in no particular order. Does blocking I/O.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) fn read(&self, trail: Trail, mut visit: impl FnMut(Observation)) -> io::Result<()> {
        let path = path(&self.directory, trail);
        // Hold back entries with an unknown outcome, since a later line with the same ID may replace them.
        let mut undecided = HashMap::new();
        for path in [path.with_extension(OLD_EXTENSION), path] {
            let file = match File::open(path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            for line in BufReader::new(file).split(b'\n') {
                // The last line before a crash may be incomplete.
                let Ok(entry) = serde_json::from_slice(&line?) else { continue };
                let Some(request) = audit::request(&entry) else { continue };
                undecided.remove(&request.id);
                match &*request.outcome {
                    audit::UNKNOWN => drop(undecided.insert(request.id.clone(), entry)),
                    WITHDRAWN => {}
                    _ => visit(entry),
                }
            }
        }
        undecided.into_values().for_each(visit);
        Ok(())
    }
}

fn path(directory: &Path, trail: Trail) -> PathBuf {
    directory.join(match trail {
        Trail::Administration => audit::FILE,
        Trail::Routine => "audit-routine.jsonl",
        Trail::Applications => "audit-applications.jsonl",
        Trail::Teams => "audit-teams.jsonl",
        Trail::Access => "audit-access.jsonl",
    })
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).read(true).append(true).mode(0o600).open(path)
}

/// Writes queued lines in batches, one append per trail. Dropping a batch completes the flushes in it.
fn write_all(directory: &Path, queued: &Receiver<Task>) {
    while let Ok(first) = queued.recv() {
        let tasks = Vec::from_iter(std::iter::once(first).chain(queued.try_iter().take(QUEUED_MAX)));
        for trail in Trail::ALL {
            let lines = String::from_iter(tasks.iter().filter_map(|task| match task {
                Task::Append(to, line) if *to == trail => Some(line.as_str()),
                _ => None,
            }));
            if !lines.is_empty()
                && let Err(error) = append(&path(directory, trail), &lines)
            {
                error!("the audit log cannot be written, and lacks {} lines: {error}", lines.lines().count());
            }
        }
    }
}

fn append(path: &Path, lines: &str) -> io::Result<()> {
    let mut file = open(path)?;
    if file.metadata()?.len() >= TRAIL_BYTES_MAX {
        fs::rename(path, path.with_extension(OLD_EXTENSION))?;
        file = open(path)?;
    }
    audit::append(&file, lines)
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::{
        audit::{DONE, UNKNOWN},
        wire::{OperatorRequest, observation::What},
    };

    use super::*;

    fn entry((id, outcome): (&str, &str)) -> Observation {
        let request = OperatorRequest { id: id.into(), outcome: outcome.into(), ..Default::default() };
        Observation { what: Some(What::Operator(Box::new(request))), ..Default::default() }
    }

    #[tokio::test]
    async fn an_entry_has_its_last_outcome_and_a_torn_line_costs_no_other() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join(audit::FILE), b"{\"at_ms\":4,\"\xC3").unwrap();
        let log = Audit::open(directory.path()).unwrap();
        for line in [("a", UNKNOWN), ("b", UNKNOWN), ("c", UNKNOWN), ("b", DONE), ("c", WITHDRAWN)] {
            log.record(Trail::Administration, &entry(line));
        }
        log.record(Trail::Applications, &entry(("d", DONE)));
        log.flushed().await;
        let mut read = Vec::new();
        log.read(Trail::Administration, |entry| read.push(entry)).unwrap();
        assert_eq!(read, [("b", DONE), ("a", UNKNOWN)].map(entry));
    }
}
