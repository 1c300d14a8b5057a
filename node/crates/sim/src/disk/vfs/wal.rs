//! Makes SQLite's write-ahead log deterministic, by deriving its salts from the drive's seed.
//!
//! SQLite takes the salts from a process-wide random generator, so two runs of the same seed would write different
//! bytes. A salt only has to differ from the previous one, so we can substitute our own in the header and in every
//! frame, and recompute the checksums. SQLite only reads them back during recovery, and finds a consistent log.
//!
//! SQLite writes a frame in two parts: first the header, then the page. We can only compute the checksum once we have
//! the page. Until then the checksum field holds zeros, which SQLite does not accept as valid.

use super::file::File;

const HEADER_BYTES: usize = 32;
const FRAME_HEADER_BYTES: usize = 24;

/// The state of one open log.
#[derive(Debug, Default)]
pub(super) struct Writer {
    /// The number of complete frames since the last header.
    frames: usize,
    /// The checksum up to the last complete frame.
    sum: Option<[u32; 2]>,
}

impl Writer {
    /// Performs a write from SQLite, substituting our own salts.
    pub(super) fn write(&mut self, file: &mut File, offset: usize, data: &[u8], mut draw: impl FnMut() -> u64) {
        // The log header holds the salts in bytes 16..24, and the checksum of its first 24 bytes in 24..32.
        if offset == 0 && data.len() == HEADER_BYTES {
            let mut header = [0; HEADER_BYTES];
            header.copy_from_slice(data);
            header[16..24].copy_from_slice(&draw().to_be_bytes());
            let sum = checksum(is_big_endian(&header), [0, 0], &header[..24]);
            write_words(&mut header[24..], sum);
            file.write(0, &header);
            *self = Writer { frames: 0, sum: Some(sum) };
            return;
        }
        let Some((frame, offset_in_frame)) = frame_at(file, offset) else { return file.write(offset, data) };
        let start = offset - offset_in_frame;
        match offset_in_frame {
            0 if data.len() == FRAME_HEADER_BYTES => {
                // A frame header holds the page number and database size (0..8), the salts (8..16) and the checksum
                // (16..24). Keep the first part, and copy our salts from the log header.
                let mut header = [0; FRAME_HEADER_BYTES];
                header[..8].copy_from_slice(&data[..8]);
                header[8..16].copy_from_slice(&file.bytes()[16..24]);
                file.write(offset, &header);
                // When SQLite changes a frame in an open transaction, it rewrites the later headers without their
                // pages.
                if frame < self.frames {
                    self.sum = None;
                    self.write_frame_checksum(file, frame, start);
                }
            }
            FRAME_HEADER_BYTES => {
                file.write(offset, data);
                self.write_frame_checksum(file, frame, start);
            }
            _ => file.write(offset, data),
        }
    }

    /// Writes the checksum of a complete frame, which starts at the file offset `start`.
    fn write_frame_checksum(&mut self, file: &mut File, frame: usize, start: usize) {
        let bytes = file.bytes();
        let page = start + FRAME_HEADER_BYTES..start + FRAME_HEADER_BYTES + page_bytes(bytes);
        // Each checksum continues from the previous one. Unless we have that cached, read it from the previous frame's
        // header, or from the log header for the first frame.
        let previous_sum = match self.sum {
            Some(sum) if self.frames == frame => sum,
            _ if frame == 0 => read_words(&bytes[24..32]),
            _ => read_words(&bytes[start - page.len() - 8..start - page.len()]),
        };
        let big_endian = is_big_endian(bytes);
        let sum = checksum(big_endian, checksum(big_endian, previous_sum, &bytes[start..start + 8]), &bytes[page]);
        let mut stored = [0; 8];
        write_words(&mut stored, sum);
        file.write(start + 16, &stored);
        self.sum = (frame >= self.frames).then_some(sum);
        self.frames = self.frames.max(frame + 1);
    }
}

/// Returns the number of the frame at a file offset, and the offset within that frame.
fn frame_at(file: &File, offset: usize) -> Option<(usize, usize)> {
    let frame_bytes = FRAME_HEADER_BYTES + page_bytes(file.bytes().get(..HEADER_BYTES)?);
    let after_header = offset.checked_sub(HEADER_BYTES)?;
    Some((after_header / frame_bytes, after_header % frame_bytes))
}

fn page_bytes(header: &[u8]) -> usize {
    read_words(&header[8..16])[0] as usize
}

fn is_big_endian(header: &[u8]) -> bool {
    header[3] & 1 == 1
}

/// Decodes two big-endian words.
fn read_words(bytes: &[u8]) -> [u32; 2] {
    let word = |start: usize| u32::from_be_bytes([bytes[start], bytes[start + 1], bytes[start + 2], bytes[start + 3]]);
    [word(0), word(4)]
}

/// Encodes a checksum as two big-endian words.
fn write_words(bytes: &mut [u8], sum: [u32; 2]) {
    bytes[..4].copy_from_slice(&sum[0].to_be_bytes());
    bytes[4..8].copy_from_slice(&sum[1].to_be_bytes());
}

/// Computes SQLite's WAL checksum: <https://www.sqlite.org/fileformat2.html#checksum_algorithm>.
fn checksum(big_endian: bool, [mut one, mut two]: [u32; 2], bytes: &[u8]) -> [u32; 2] {
    let word = |b: &[u8]| {
        let word = [b[0], b[1], b[2], b[3]];
        if big_endian { u32::from_be_bytes(word) } else { u32::from_le_bytes(word) }
    };
    for pair in bytes.chunks_exact(8) {
        one = one.wrapping_add(word(&pair[..4])).wrapping_add(two);
        two = two.wrapping_add(word(&pair[4..])).wrapping_add(one);
    }
    [one, two]
}
