//! A queue for messages delayed by an injected link fault.
//!
//! Invariants:
//! - The queue is bounded by message count and by size. Excess messages are dropped, as with any full transport queue.
//! - Messages leave in arrival order regardless of their delays, except for those that the fault deliberately reorders.

use std::{collections::BTreeMap, time::Duration};

use raftdeck_platform::faults::Delivery;
use raftdeck_shared::cluster_time::sleep_until;
use tokio::time::Instant;

const MESSAGES_MAX: usize = 4096;

const BYTES_MAX: usize = 32 << 20;

#[derive(Debug)]
struct Delayed<T> {
    message: T,
    bytes: usize,
    /// The fault that delays this message, and when the delay began. `None` for a duplicate, to count the delay once.
    delayed_by: Option<(u64, Instant)>,
}

#[derive(Debug)]
pub(super) struct DelayLine<T> {
    /// Keyed by due time, then by sequence number.
    waiting: BTreeMap<(Instant, u64), Delayed<T>>,
    bytes: usize,
    last_number: u64,
    /// The due time of the last message that was not reordered.
    last_due: Option<Instant>,
}

/// Messages that are due to be sent, and how long they were delayed.
#[derive(Debug)]
pub(super) struct Due<T> {
    pub(super) messages: Vec<T>,
    /// The fault ID and duration of each delay.
    pub(super) delays: Vec<(u64, Duration)>,
}

impl<T: Clone> DelayLine<T> {
    pub(super) fn new() -> DelayLine<T> {
        DelayLine { waiting: BTreeMap::new(), bytes: 0, last_number: 0, last_due: None }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues a message according to its *fate*: whether the fault loses, delays, reorders or duplicates it. Returns
    /// false if the message was dropped because the queue is full.
    #[must_use]
    pub(super) fn push(&mut self, now: Instant, (message, bytes): (T, usize), fault: u64, delivery: Delivery) -> bool {
        let Delivery::Passes { delay, held_back, doubled } = delivery else { return true };
        // A message cannot leave before its predecessor. `held_back` is an extra delay that later messages do not wait
        // for, which is how they overtake this one.
        let mut due = self.last_due.map_or(now + delay, |last| last.max(now + delay));
        if held_back.is_zero() {
            self.last_due = Some(due);
        }
        due += held_back;
        let copies = 1 + usize::from(doubled);
        if self.waiting.len() + copies > MESSAGES_MAX || self.bytes + copies * bytes > BYTES_MAX {
            return false;
        }
        if doubled {
            self.insert(due, Delayed { message: message.clone(), bytes, delayed_by: None });
        }
        self.insert(due, Delayed { message, bytes, delayed_by: Some((fault, now)) });
        true
    }

    fn insert(&mut self, due: Instant, waiting: Delayed<T>) {
        self.last_number += 1;
        self.bytes += waiting.bytes;
        self.waiting.insert((due, self.last_number), waiting);
    }

    /// Makes all messages due immediately. Called when the fault ends.
    pub(super) fn release_all(&mut self, now: Instant) {
        // Give all messages the same due time, so that they leave in the order of their sequence numbers.
        let due = self.waiting.keys().next().map_or(now, |(first, _)| now.min(*first));
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        self.waiting = waiting.map(|((_, number), waiting)| ((due, number), waiting)).collect();
        self.last_due = None;
    }

    /// Waits until a message is due, or forever if the queue is empty.
    pub(super) async fn due(&self) {
        match self.waiting.keys().next() {
            Some((due, _)) => sleep_until(*due).await,
            None => std::future::pending().await,
        }
    }

    /// Takes as many due messages as fit in a frame.
    pub(super) fn take_due(&mut self, now: Instant, messages_max: usize, bytes_full: usize) -> Due<T> {
        let mut due = Due { messages: Vec::new(), delays: Vec::new() };
        let mut bytes = 0;
        while due.messages.len() < messages_max && bytes < bytes_full {
            let Some(first) = self.waiting.first_entry().filter(|first| first.key().0 <= now) else { break };
            let ((at, _), waiting) = first.remove_entry();
            bytes += waiting.bytes;
            self.bytes -= waiting.bytes;
            due.messages.push(waiting.message);
            if let Some((fault, since)) = waiting.delayed_by
                && at > since
            {
                due.delays.push((fault, now - since));
            }
        }
        due
    }

    /// Drops all messages, and returns the faults that delayed them.
    pub(super) fn drop_all(&mut self) -> impl Iterator<Item = u64> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting).into_values().filter_map(|waiting| Some(waiting.delayed_by?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn passes(delay_ms: u32, held_back_ms: u32) -> Delivery {
        Delivery::Passes { delay: MS * delay_ms, held_back: MS * held_back_ms, doubled: false }
    }

    /// Takes the messages that are due at this time after the start.
    fn due_after(line: &mut DelayLine<u32>, start: Instant, after_ms: u32) -> Vec<u32> {
        line.take_due(start + MS * after_ms, usize::MAX, usize::MAX).messages
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_is_sent_when_its_delay_is_over() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        assert!(line.push(start, (1, 10), 7, passes(50, 0)));
        line.due().await;
        assert_eq!(start.elapsed(), 50 * MS);
        let due = line.take_due(Instant::now(), 1, 1);
        assert_eq!((due.messages, due.delays, line.bytes), (vec![1], vec![(7, 50 * MS)], 0));
        assert!(line.is_empty());
    }

    #[test]
    fn only_messages_that_are_held_back_are_overtaken() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        for (message, delivery) in [(1, passes(50, 0)), (2, passes(10, 0)), (3, passes(10, 5)), (4, passes(10, 0))] {
            assert!(line.push(start, (message, 1), 7, delivery));
        }
        assert_eq!(due_after(&mut line, start, 49), [0; 0]);
        assert_eq!(due_after(&mut line, start, 50), [1, 2, 4]);
        assert_eq!(due_after(&mut line, start, 54), [0; 0]);
        assert_eq!(due_after(&mut line, start, 55), [3]);
    }

    #[test]
    fn a_duplicated_message_is_sent_twice_and_a_lost_one_never() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        assert!(line.push(start, (1, 1), 7, Delivery::Passes { delay: MS, held_back: Duration::ZERO, doubled: true }));
        assert!(line.push(start, (2, 1), 7, Delivery::Lost));
        let due = line.take_due(start + MS, usize::MAX, usize::MAX);
        assert_eq!((due.messages, due.delays), (vec![1, 1], vec![(7, MS)]), "its delay is counted once");
        assert!(line.is_empty());
    }

    #[test]
    fn the_queue_is_bounded_in_messages_and_bytes() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        let taken = (0..2 * MESSAGES_MAX).filter(|_| line.push(start, (0, 1), 7, passes(10_000, 0))).count();
        assert_eq!(taken, MESSAGES_MAX);
        assert_eq!(line.drop_all().count(), MESSAGES_MAX);
        let big = BYTES_MAX / 4;
        let taken = (0..10).filter(|_| line.push(start, (0, big), 7, passes(10_000, 0))).count();
        assert_eq!((taken, line.bytes), (4, BYTES_MAX));
        due_after(&mut line, start, 10_000);
        assert_eq!(line.bytes, 0);
    }

    #[test]
    fn messages_are_taken_up_to_the_limits_of_a_frame() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        (0..5).for_each(|n| assert!(line.push(start, (n, 10), 7, passes(0, 0))));
        assert_eq!(line.take_due(start, 2, usize::MAX).messages, [0, 1]);
        assert_eq!(line.take_due(start, 5, 15).messages, [2, 3]);
        assert_eq!(line.take_due(start, 5, 15).messages, [4]);
    }

    #[test]
    fn after_the_fault_all_messages_are_sent_in_order() {
        let (mut line, start) = (DelayLine::new(), Instant::now());
        for (message, delivery) in [(1, passes(50, 9)), (2, passes(50, 0)), (3, passes(90, 0))] {
            assert!(line.push(start, (message, 1), 7, delivery));
        }
        line.release_all(start + MS);
        assert_eq!(due_after(&mut line, start, 1), [1, 2, 3]);
        assert!(line.push(start + MS, (4, 1), 8, passes(1, 0)));
        assert_eq!(due_after(&mut line, start, 2), [4]);
    }
}
