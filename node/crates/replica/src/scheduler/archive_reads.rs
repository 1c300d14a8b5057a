//! Reads old entries from `log.db` for lagging followers. The reads alternate with log writes.

use std::collections::VecDeque;

use raftdeck_raft::{Body, Entry, Envelope, Index};

use super::context::Context;
use crate::{group::Input, storage::tasks::LogTask};

/// Maximum number of queued appends. The core resends any that we drop.
const WAITING_MAX: usize = 1024;

/// The queue of appends whose entries have left memory and must be read from disk.
#[derive(Debug, Default)]
pub(super) struct ArchiveReads {
    /// Appends whose entries have yet to be read, each with the index of its last entry.
    waiting: VecDeque<(Envelope, Index)>,
    /// The append whose entries are being read now.
    in_flight: Option<(Envelope, Index)>,
    /// True if the previous log task was one of our reads.
    was_last_task: bool,
}

impl ArchiveReads {
    /// Queues appends, each with the index of its last entry.
    pub(super) fn add(&mut self, appends: Vec<(Envelope, Index)>) {
        for (envelope, last) in appends {
            // A resent append supersedes the queued appends to that follower that end at the same index or later.
            self.waiting.retain(|(other, other_last)| other.to != envelope.to || *other_last < last);
            self.waiting.push_back((envelope, last));
        }
        self.waiting.truncate(WAITING_MAX);
    }

    /// Returns the next read. If a log write is waiting and the previous task was a read, lets the write go first.
    pub(super) fn next_task(&mut self, is_write_waiting: bool) -> Option<LogTask> {
        let was_last_task = std::mem::take(&mut self.was_last_task);
        if was_last_task && is_write_waiting {
            return None;
        }
        let (envelope, last) = self.in_flight.insert(self.waiting.pop_front()?);
        let Body::Append(append) = &envelope.body else { unreachable!("only appends have entries") };
        self.was_last_task = true;
        Some(LogTask::Read(append.prev.0.next()..=*last))
    }

    /// Completes the read in flight and sends its append. If the entries could not be read, tells the core that they
    /// are lost.
    pub(super) fn read_finished(&mut self, cx: &mut Context, entries: Option<Vec<Entry>>) {
        let (mut envelope, last) = self.in_flight.take().expect("a read was in flight");
        if let (Body::Append(append), Some(entries)) = (&mut envelope.body, entries) {
            append.entries = entries;
            cx.output.send.push(envelope);
        } else {
            cx.inputs.push(Input::ArchiveLost(last));
        }
    }
}
