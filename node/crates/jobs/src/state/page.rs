//! A page holds the packed records of up to 64 jobs with consecutive ids.
//!
//! Neighbouring jobs mostly differ only in their ids, times and payload digests. A page therefore keeps the first
//! record that it receives as its *model*, and stores each record as the bytes that differ from the model. `block.rs`
//! writes pages to disk unchanged, so this layout is a storage format.

use std::ops::Range;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The number of slots in a page.
pub(super) const PAGE_SLOTS: u64 = u64::BITS as u64;

/// The memory overhead of a page, excluding its bytes.
const EMPTY_BYTES: u64 = 96;

/// Records are compared in groups of this many bytes, with a one-byte mask for each group.
const GROUP: usize = u8::BITS as usize;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "(u64, Bytes)", into = "(u64, Bytes)")]
pub(super) struct Page {
    /// A bitmap of the occupied slots.
    present: u64,
    /// The model, followed by each record's difference in slot order. Each part has a two-byte length prefix.
    bytes: Vec<u8>,
}

impl From<(u64, Bytes)> for Page {
    fn from((present, bytes): (u64, Bytes)) -> Page {
        Page { present, bytes: bytes.into() }
    }
}

impl From<Page> for (u64, Bytes) {
    fn from(page: Page) -> (u64, Bytes) {
        (page.present, page.bytes.into())
    }
}

impl Page {
    pub(super) fn len(&self) -> usize {
        self.present.count_ones() as usize
    }

    pub(super) fn is_empty(&self) -> bool {
        self.present == 0
    }

    pub(super) fn has(&self, slot: u64) -> bool {
        self.present & (1 << slot) != 0
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        if self.is_empty() { 0 } else { EMPTY_BYTES + self.bytes.len() as u64 }
    }

    /// Returns the end offset of the part that begins at `start`.
    fn end(&self, start: usize) -> usize {
        start + 2 + usize::from(u16::from_le_bytes([self.bytes[start], self.bytes[start + 1]]))
    }

    /// Returns the byte range of a slot's part, including its length prefix. For a free slot, this is the empty range
    /// where the part would go.
    fn part(&self, slot: u64) -> Range<usize> {
        // Walk past the model, and past one part for each occupied slot before this one.
        let occupied_before = (self.present & ((1 << slot) - 1)).count_ones();
        let start = (0..=occupied_before).fold(0, |start, _| self.end(start));
        start..if self.has(slot) { self.end(start) } else { start }
    }

    fn model(&self) -> &[u8] {
        &self.bytes[2..self.end(0)]
    }

    pub(super) fn get(&self, slot: u64) -> Option<Vec<u8>> {
        self.has(slot).then(|| restore(&self.bytes[self.part(slot)][2..], self.model()))
    }

    /// Inserts a record of 1 to 50,000 bytes into a free slot.
    pub(super) fn insert(&mut self, slot: u64, record: &[u8]) {
        // The first record becomes the model.
        if self.is_empty() {
            self.bytes = [&(record.len() as u16).to_le_bytes(), record].concat();
        }
        let part = difference(record, self.model());
        let bytes = 2 + part.len();
        let end = self.bytes.len();
        // If no later slot is occupied, the part goes at the end and we need not search.
        let at = if self.present < (1 << slot) { end } else { self.part(slot).start };
        if end + bytes > self.bytes.capacity() {
            // Reserve room for up to sixteen records, because neighbours usually arrive together.
            let records = self.present.count_ones().clamp(1, 16).min(self.present.count_zeros());
            self.bytes.reserve_exact(bytes * records as usize);
        }
        // Append the part, and then rotate it into position.
        self.bytes.extend((part.len() as u16).to_le_bytes());
        self.bytes.extend_from_slice(&part);
        self.bytes[at..].rotate_right(bytes);
        self.present |= 1 << slot;
    }

    pub(super) fn remove(&mut self, slot: u64) {
        self.bytes.drain(self.part(slot));
        self.present &= !(1 << slot);
        if self.bytes.len() < self.bytes.capacity() / 2 {
            self.bytes.shrink_to_fit();
        }
    }
}

/// Encodes a record relative to the model. Each group becomes a mask followed by the bytes that differ. The final byte
/// says how many bytes the last group is short of a full group.
fn difference(record: &[u8], model: &[u8]) -> Vec<u8> {
    let mut part = Vec::with_capacity(record.len() + record.len() / GROUP + 2);
    for (number, group) in record.chunks(GROUP).enumerate() {
        let model_bytes = model.get(number * GROUP..).unwrap_or_default();
        let mask_at = part.len();
        part.push(0);
        if model_bytes.first_chunk::<GROUP>().is_some_and(|model_bytes| group.first_chunk() == Some(model_bytes)) {
            continue;
        }
        for (bit, byte) in group.iter().enumerate().filter(|(bit, byte)| model_bytes.get(*bit).unwrap_or(&0) != *byte) {
            part[mask_at] |= 1 << bit;
            part.push(*byte);
        }
    }
    part.push((record.len().next_multiple_of(GROUP) - record.len()) as u8);
    part
}

/// Reverses [`difference`]: starts from the model, and overwrites the bytes that each mask marks.
fn restore(part: &[u8], model: &[u8]) -> Vec<u8> {
    let mut record = Vec::with_capacity(model.len() + 2 * GROUP);
    record.extend_from_slice(model);
    let (padding, groups) = part.split_last().expect("a difference is not empty");
    let mut bytes = groups.iter();
    let mut start = 0;
    while let Some(&(mut mask)) = bytes.next() {
        record.resize(record.len().max(start + GROUP), 0);
        while mask != 0 {
            record[start + mask.trailing_zeros() as usize] = *bytes.next().expect("each bit of a mask has its byte");
            // Clear the lowest set bit.
            mask &= mask - 1;
        }
        start += GROUP;
    }
    record.truncate(start - usize::from(*padding));
    record
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raftdeck_state_machine::digest;

    use super::*;

    #[test]
    fn any_records_come_back_as_they_were() {
        let (mut page, mut records) = (Page::default(), BTreeMap::new());
        for step in 0..5_000_u64 {
            let draw = |stream: u64| digest(&(step, stream));
            // Using few slots often empties the page, which then takes a new model.
            let place = PAGE_SLOTS - 1 - draw(0) % if step < 2_500 { 2 } else { PAGE_SLOTS };
            if records.remove(&place).is_some() {
                page.remove(place);
            } else {
                let record = Vec::from_iter((0..=draw(1) % 40).map(|at| (draw(2 + at) % 3) as u8));
                page.insert(place, &record);
                records.insert(place, record);
            }
            for place in [place, draw(99) % PAGE_SLOTS] {
                assert_eq!(page.get(place).as_ref(), records.get(&place), "step {step}");
            }
        }
    }
}
