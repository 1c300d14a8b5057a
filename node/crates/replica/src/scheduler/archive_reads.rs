//! Reads old entries from `log.db` for followers that are behind, in turns with the writes of the log.

use std::collections::VecDeque;

use raftdeck_raft::{Body, Entry, Envelope, Index};

use super::context::Context;
use crate::{group::Input, storage::tasks::LogTask};

/// Maximum of the appends that wait. The core sends one again that is dropped.
const WAITING_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct ArchiveReads {
    /// Appends without their entries, each with the last of these.
    waiting: VecDeque<(Envelope, Index)>,
    in_flight: Option<(Envelope, Index)>,
    was_last_task: bool,
}

impl ArchiveReads {
    pub(super) fn add(&mut self, appends: Vec<(Envelope, Index)>) {
        for (envelope, last) in appends {
            // An append that is sent again replaces those behind it.
            self.waiting.retain(|(other, other_last)| other.to != envelope.to || *other_last < last);
            self.waiting.push_back((envelope, last));
        }
        self.waiting.truncate(WAITING_MAX);
    }

    pub(super) fn next_task(&mut self, is_write_waiting: bool) -> Option<LogTask> {
        if std::mem::take(&mut self.was_last_task) && is_write_waiting {
            return None;
        }
        let (envelope, last) = self.in_flight.insert(self.waiting.pop_front()?);
        let Body::Append(append) = &envelope.body else { unreachable!("only appends have entries") };
        self.was_last_task = true;
        Some(LogTask::Read(append.prev.0.next()..=*last))
    }

    pub(super) fn read(&mut self, cx: &mut Context, entries: Option<Vec<Entry>>) {
        let (mut envelope, last) = self.in_flight.take().expect("a read was in flight");
        if let (Body::Append(append), Some(entries)) = (&mut envelope.body, entries) {
            append.entries = entries;
            cx.output.send.push(envelope);
        } else {
            cx.inputs.push(Input::ArchiveLost(last));
        }
    }
}
