//! Reports the messages that this node sends to observers. This costs nothing when there are no observers.
//!
//! A busy node sends thousands of messages per second, so routine messages are sampled. In each time window, we report
//! the first few per kind, link and term. Windows are aligned across nodes, so a reported request usually has its reply
//! reported too.

use std::{collections::BTreeMap, sync::Mutex};

use raftdeck_shared::wire::{MessageKind, SentMessage};
use tokio::sync::broadcast;

/// An observer that lags by more than this many messages misses some.
const BUFFERED_MAX: usize = 512;

/// The sampling window. It is shorter than the slow-motion heartbeat interval, so all those heartbeats are reported.
const WINDOW_MS: u64 = 400;

const APPENDS_PER_WINDOW: u32 = 4;

#[derive(Debug)]
pub(crate) struct Tap {
    observers: broadcast::Sender<SentMessage>,
    window: Mutex<Window>,
}

#[derive(Debug, Default)]
struct Window {
    number: u64,
    counts: BTreeMap<Series, u32>,
}

/// Identifies a series of messages that share a sampling limit.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Series {
    group: u64,
    to: u64,
    term: u64,
    kind: MessageKind,
    lost: bool,
}

impl Tap {
    pub(super) fn new() -> Tap {
        Tap { observers: broadcast::Sender::new(BUFFERED_MAX), window: Mutex::default() }
    }

    pub(crate) fn subscribe(&self) -> broadcast::Receiver<SentMessage> {
        self.observers.subscribe()
    }

    /// Reports messages to the observers. The iterator is only consumed if there are any.
    pub(super) fn report(&self, messages: impl Iterator<Item = SentMessage>) {
        if self.observers.receiver_count() == 0 {
            return;
        }
        for message in messages {
            if self.should_report(&message) {
                let _ = self.observers.send(message); // The last observer may have just left.
            }
        }
    }

    /// Counts a message against its series' limit for the current window, and returns whether to report it.
    fn should_report(&self, message: &SentMessage) -> bool {
        let kind = message.kind();
        let limit = match kind {
            MessageKind::Heartbeat | MessageKind::HeartbeatReply | MessageKind::Snapshot => 1,
            MessageKind::Append | MessageKind::AppendAccepted | MessageKind::AppendRejected => APPENDS_PER_WINDOW,
            _ => return true,
        };
        let SentMessage { at_ms, group, to, term, lost, .. } = *message;
        let mut window = self.window.lock().expect("no holder panics");
        if window.number < at_ms / WINDOW_MS {
            *window = Window { number: at_ms / WINDOW_MS, counts: BTreeMap::new() };
        }
        let count = window.counts.entry(Series { group, to, term, kind, lost }).or_default();
        *count = count.saturating_add(1);
        *count <= limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_is_looked_at_without_an_observer() {
        let tap = Tap::new();
        drop(tap.subscribe());
        let mut looked_at = 0;
        tap.report([SentMessage::default()].into_iter().inspect(|_| looked_at += 1));
        assert_eq!(looked_at, 0);
    }

    #[test]
    fn all_votes_are_reported_and_a_sample_of_the_rest() {
        for (kind, expected) in [(MessageKind::Vote, 80), (MessageKind::Append, 8), (MessageKind::Heartbeat, 2)] {
            let tap = Tap::new();
            let observer = tap.subscribe();
            tap.report((0..80).map(|step| SentMessage { at_ms: step * 10, kind: kind.into(), ..Default::default() }));
            assert_eq!(observer.len(), expected, "{kind:?}");
        }
    }
}
