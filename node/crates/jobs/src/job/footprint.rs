//! Estimates the heap memory that a job uses as a [`Job`] struct, i.e. when it is not packed into bytes.

use bytes::Bytes;
use raftdeck_state_machine::{Footprint, footprint, tree_bytes};
use raftdeck_types::Name;

use super::{
    ActiveLease, FinishedJobs, HistoryEvent, Job,
    end::End,
    options::{Condition, JobOption},
};

footprint!(ActiveLease { worker }, fixed { token, deadline_ms, timeout_at_ms, claimed_at_ms });
footprint!(FinishedJobs { queue }, fixed { state, before_ms, through_seq });

impl Footprint for Job {
    fn heap_bytes(&self) -> u64 {
        let names = self.queue.heap_bytes() + self.handler.heap_bytes();
        // A new history has room for exactly one event. When a `Vec` first grows, it allocates room for four.
        let events = if self.history.len() > 1 { self.history.len().max(4) } else { 1 };
        let notes: u64 = self.history.iter().map(|event| event.note.heap_bytes()).sum();
        // The `End` is allocated lazily, so we count it once an attempt has ended.
        let end = if self.attempt > 0 && self.lease.is_none() { size_of::<End>() } else { 0 };
        let texts =
            self.payload.stored().len() + self.end.result.len() + self.end.error.as_ref().map_or(0, String::len);
        let list = if self.options.is_empty() { 0 } else { size_of::<Vec<JobOption>>() };
        let options: u64 = self.options.iter().map(|option| size_of::<JobOption>() as u64 + option.heap_bytes()).sum();
        names
            + notes
            + options
            + self.lease.heap_bytes()
            + (events * size_of::<HistoryEvent>() + end + texts + list) as u64
    }
}

/// The memory that an option uses in addition to its own size.
impl Footprint for JobOption {
    fn heap_bytes(&self) -> u64 {
        match self {
            Self::Progress(progress) => {
                let lines = progress.log.len() * size_of::<String>();
                (size_of_val(&**progress) + lines + progress.bytes()) as u64
                    + tree_bytes::<(Name, Bytes)>(progress.steps.len())
            }
            Self::Moved(moved) => size_of_val(&**moved) as u64,
            _ => self.name().map_or(0, Name::heap_bytes),
        }
    }
}

impl Footprint for Condition {
    fn heap_bytes(&self) -> u64 {
        match self {
            Self::Finished(_) => 0,
            Self::Event(name) | Self::Batch(name) => name.heap_bytes(),
        }
    }
}
