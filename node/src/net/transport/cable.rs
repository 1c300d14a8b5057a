//! Holds messages in flight in slow motion. Each stream has a *cable*: a queue in which the sender keeps each message
//! for `timing.message_delay_ms` of cluster time. During that time, an operator can drop the message.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, Weak},
    time::Duration,
};

use raftdeck_replica::codec::summary;
use raftdeck_shared::{
    cluster_time,
    wire::{RaftMessage, SentMessage},
};
use tokio::time::Instant;

/// Maximum number of frames on a cable. Further frames are dropped, as with any full transport queue.
const FRAMES_MAX: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Cables(Mutex<Vec<Weak<Cable>>>);

/// The frames in flight on one stream, oldest first.
#[derive(Debug)]
pub(super) struct Cable {
    delay: Duration,
    frames: Mutex<VecDeque<Frame>>,
}

#[derive(Debug)]
struct Frame {
    due: Instant,
    messages: Vec<RaftMessage>,
}

impl Cables {
    pub(super) fn open(&self, delay: Duration) -> Arc<Cable> {
        let cable = Arc::new(Cable { delay, frames: Mutex::default() });
        let mut cables = self.0.lock().expect("no holder panics");
        cables.retain(|known| known.strong_count() > 0);
        cables.push(Arc::downgrade(&cable));
        cable
    }

    /// Removes a message from its cable. Returns false if it is not in flight.
    pub(super) fn remove(&self, sent: &SentMessage) -> bool {
        self.0.lock().expect("no holder panics").iter().filter_map(Weak::upgrade).any(|cable| cable.remove(sent))
    }
}

impl Cable {
    fn frames(&self) -> MutexGuard<'_, VecDeque<Frame>> {
        self.frames.lock().expect("no holder panics")
    }

    pub(super) fn push(&self, messages: Vec<RaftMessage>) {
        let mut frames = self.frames();
        if frames.len() < FRAMES_MAX {
            frames.push_back(Frame { due: cluster_time::now() + self.delay, messages });
        }
    }

    /// Waits until the oldest frame is due and returns its messages. Returns `None` immediately if the cable is empty.
    pub(super) async fn arrival(&self) -> Option<Vec<RaftMessage>> {
        let due = self.frames().front()?.due;
        cluster_time::sleep_until(due).await;
        self.frames().pop_front().map(|frame| frame.messages)
    }

    fn remove(&self, sent: &SentMessage) -> bool {
        // Clear the fields that are only filled in for observers, so that we can compare with a plain summary.
        let wanted = Some(SentMessage { at_ms: 0, logical: 0, delay_ms: 0, ..*sent });
        for frame in &mut *self.frames() {
            if let Some(index) = frame.messages.iter().position(|message| summary::of_message(message) == wanted) {
                frame.messages.remove(index);
                return true;
            }
        }
        false
    }
}
