//! The audit log: what operators asked of this node, on its disk.
//!
//! The file `audit.jsonl` in the data directory has a line of JSON for each request. When it is full, it becomes `audit.old.jsonl`
//! and replaces the one before. A thread of its own writes and syncs it, so that no request waits for it.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, BufRead as _, BufReader, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::mpsc::{Receiver, SyncSender, sync_channel},
    thread,
};

use raftdeck_shared::wire::Observation;
use tracing::error;

const FILE: &str = "audit.jsonl";
const OLD_FILE: &str = "audit.old.jsonl";

/// Size at which a file is full.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Most requests that wait to be written.
const WAITING_MAX: usize = 16 << 10;

#[derive(Debug)]
pub struct Audit {
    folder: PathBuf,
    requests: SyncSender<Observation>,
}

impl Audit {
    /// Continues the audit log of a data directory.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(folder: &Path) -> io::Result<Audit> {
        let file = open(folder)?;
        let (requests, waiting) = sync_channel(WAITING_MAX);
        let audit = Audit { folder: folder.to_owned(), requests };
        let folder = folder.to_owned();
        thread::Builder::new().name("audit".into()).spawn(move || write_all(&folder, file, &waiting))?;
        Ok(audit)
    }

    /// Adds the request of an operator.
    pub(crate) fn record(&self, request: Observation) {
        if self.requests.try_send(request).is_err() {
            error!("a request is missing in the audit log: too many came at the same time");
        }
    }

    /// The last requests, oldest first. Blocks.
    ///
    /// # Errors
    /// A file cannot be read.
    pub(crate) fn last(&self, limit: usize) -> io::Result<Vec<Observation>> {
        let mut last = std::collections::VecDeque::new();
        for name in [OLD_FILE, FILE] {
            let file = match File::open(self.folder.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                file => file?,
            };
            for line in BufReader::new(file).lines() {
                // The last line before a crash may be incomplete.
                let Ok(request) = serde_json::from_str(&line?) else { continue };
                last.push_back(request);
                if last.len() > limit {
                    last.pop_front();
                }
            }
        }
        Ok(last.into())
    }
}

fn open(folder: &Path) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(0o600).open(folder.join(FILE))
}

fn write_all(folder: &Path, mut file: File, waiting: &Receiver<Observation>) {
    while let Ok(first) = waiting.recv() {
        let mut lines = String::new();
        for request in std::iter::once(first).chain(waiting.try_iter().take(WAITING_MAX)) {
            lines += &serde_json::to_string(&request).unwrap_or_default();
            lines.push('\n');
        }
        let written = file.write_all(lines.as_bytes()).and_then(|()| file.sync_data()).and_then(|()| {
            if file.metadata()?.len() >= FILE_BYTES_MAX {
                fs::rename(folder.join(FILE), folder.join(OLD_FILE))?;
                file = open(folder)?;
            }
            Ok(())
        });
        if let Err(error) = written {
            error!("the audit log cannot be written: {error}: {}", lines.trim_end());
        }
    }
}

#[cfg(test)]
mod tests {
    use raftdeck_shared::wire::{OperatorRequest, observation::What, operator_request::Request};
    use raftdeck_test_support::wait::{WITHIN, block_for, wanted};

    use super::*;

    fn request(number: u64) -> Observation {
        let asked = OperatorRequest { request: Some(Request::CancelJob(number)), ..Default::default() };
        Observation { at_ms: number, what: Some(What::Operator(Box::new(asked))), ..Default::default() }
    }

    #[test]
    fn requests_are_read_again_after_a_restart_although_the_last_line_is_torn() {
        let folder = tempfile::tempdir().unwrap();
        let audit = Audit::open(folder.path()).unwrap();
        (1..=3).for_each(|number| audit.record(request(number)));
        block_for("three lines", WITHIN, || wanted(audit.last(9)?, |lines| lines.len() >= 3));
        drop(audit);
        open(folder.path()).unwrap().write_all(b"{\"at_ms\":4").unwrap();
        let audit = Audit::open(folder.path()).unwrap();
        assert_eq!(audit.last(2).unwrap(), [request(2), request(3)]);
    }
}
