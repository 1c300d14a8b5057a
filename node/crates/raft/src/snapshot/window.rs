//! Decides which chunks of a snapshot a leader sends to one follower.
//!
//! Each request of the follower acknowledges what it has stored. The window starts with one chunk, and grows by one with
//! each acknowledgement, so it doubles with each round trip. A repeated request means that a chunk was lost or is late.
//! We then send one chunk at a time until the follower has all that was in flight, so that a slow link is not filled
//! with copies.

use std::collections::VecDeque;

use crate::SnapshotId;

/// How many chunks a follower accepts beyond the one that it needs next.
pub(crate) const CHUNKS_AHEAD: u32 = 8;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct ChunkWindow {
    /// The snapshot and the offset of the follower's last request.
    requested: Option<(SnapshotId, u64)>,
    /// The ends of the chunks that were sent and not acknowledged, in order.
    in_flight: VecDeque<u64>,
    /// The offset of the chunk that the driver is reading.
    reading: Option<u64>,
    /// How many chunks may be in flight after the first.
    ahead: u32,
    /// The window only grows once the follower has stored this many bytes.
    grows_from: u64,
}

impl ChunkWindow {
    /// Records that the follower has stored `offset` bytes, and accepts `ahead_max` chunks beyond the next one.
    pub(crate) fn requested(&mut self, id: SnapshotId, offset: u64, ahead_max: u32) {
        let last_offset = self.requested.filter(|(last_id, _)| *last_id == id).map(|(_, offset)| offset);
        if last_offset.is_some_and(|last| last < offset) {
            self.in_flight.retain(|end| *end > offset);
            self.reading.take_if(|reading| *reading < offset);
            if offset >= self.grows_from {
                self.ahead = (self.ahead + 1).min(ahead_max).min(CHUNKS_AHEAD);
            }
        } else if last_offset == Some(offset) {
            let sent = self.in_flight.back().copied().unwrap_or(offset);
            *self = ChunkWindow { grows_from: self.grows_from.max(sent), ..ChunkWindow::default() };
        } else {
            *self = ChunkWindow::default();
        }
        self.requested = Some((id, offset));
    }

    /// Returns the offset of the chunk that the driver should read now, if any. `bytes` is the size of the snapshot.
    pub(crate) fn next_read(&mut self, bytes: u64) -> Option<u64> {
        let (_, stored) = self.requested?;
        let offset = self.in_flight.back().copied().unwrap_or(stored);
        if self.reading.is_some() || self.in_flight.len() > self.ahead as usize || offset >= bytes {
            return None;
        }
        self.reading = Some(offset);
        self.reading
    }

    /// Records a chunk that the driver has read. Returns whether it is still wanted.
    pub(crate) fn read(&mut self, id: SnapshotId, offset: u64, bytes: u64) -> bool {
        let is_wanted = self.requested.is_some_and(|(wanted, _)| wanted == id) && self.reading == Some(offset);
        if is_wanted {
            self.reading = None;
            self.in_flight.push_back(offset + bytes);
        }
        is_wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Index;

    const ID: SnapshotId = SnapshotId { index: Index(3), checksum: 7 };

    /// Returns the offsets that are sent after a request. Each of the 100 chunks has one byte.
    fn request(window: &mut ChunkWindow, offset: u64, ahead_max: u32) -> Vec<u64> {
        window.requested(ID, offset, ahead_max);
        let mut sent = Vec::new();
        while let Some(offset) = window.next_read(100) {
            assert!(window.read(ID, offset, 1));
            sent.push(offset);
        }
        sent
    }

    fn round_trips(ahead_max: u32) -> usize {
        let mut window = ChunkWindow::default();
        let mut sent = vec![request(&mut window, 0, ahead_max)];
        while let Some(last) = sent.last().filter(|last| !last.is_empty()) {
            sent.push(last.iter().flat_map(|offset| request(&mut window, offset + 1, ahead_max)).collect());
        }
        assert_eq!(sent.concat(), Vec::from_iter(0..100));
        sent.len() - 1
    }

    #[test]
    fn a_follower_gets_each_chunk_once_and_as_many_at_a_time_as_it_accepts() {
        assert_eq!([0, CHUNKS_AHEAD, u32::MAX].map(round_trips), [100, 14, 14]);
    }

    #[test]
    fn after_a_repeated_request_the_chunks_that_were_in_flight_go_one_by_one() {
        let mut window = ChunkWindow::default();
        let sent = [0, 1, 2, 2, 3, 4, 5].map(|offset| request(&mut window, offset, CHUNKS_AHEAD));
        assert_eq!(sent, [&[0][..], &[1, 2], &[3, 4], &[2], &[3], &[4], &[5, 6]]);
    }
}
