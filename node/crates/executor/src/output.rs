//! Keeps the tail of an output stream. When output is too long, its end usually says the most about what happened.

use std::collections::VecDeque;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// How many bytes to read from a pipe at a time.
const CHUNK_BYTES: usize = 8 * 1024;

/// The last bytes of a stream, and its total length.
///
/// Memory use is bounded by the limit plus one chunk.
#[derive(Debug)]
pub(super) struct Tail {
    bytes_max: usize,
    kept: VecDeque<u8>,
    total_bytes: u64,
}

impl Tail {
    pub(super) fn new(bytes_max: usize) -> Tail {
        Tail { bytes_max, kept: VecDeque::new(), total_bytes: 0 }
    }

    /// Reads from the pipe until EOF or an error.
    pub(super) async fn read_from(&mut self, mut pipe: impl AsyncRead + Unpin) {
        let mut chunk = vec![0; CHUNK_BYTES];
        while let Ok(count @ 1..) = pipe.read(&mut chunk).await {
            self.push(&chunk[..count]);
        }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.total_bytes += bytes.len() as u64;
        self.kept.extend(bytes);
        let excess = self.kept.len().saturating_sub(self.bytes_max);
        self.kept.drain(..excess);
    }

    /// Returns the kept bytes. If any were dropped, they are prefixed with a line that says how many. That line counts
    /// towards the limit, and is omitted if it does not fit.
    pub(super) fn into_bytes(self) -> Bytes {
        let kept: Vec<u8> = self.kept.into();
        if self.total_bytes == kept.len() as u64 {
            return kept.into();
        }
        let line = |rest: usize| format!("[{} bytes dropped]\n", self.total_bytes - rest as u64);
        let mut rest = kept.len();
        // Making room for the line drops more bytes, which can add a digit to the count, so repeat until it fits.
        while line(rest).len() + rest > self.bytes_max {
            match self.bytes_max.checked_sub(line(rest).len()) {
                Some(fits) => rest = fits,
                None => return kept.into(),
            }
        }
        [line(rest).as_bytes(), &kept[kept.len() - rest..]].concat().into()
    }

    /// Returns the tail of `output`, or all of it if it fits.
    pub(super) fn truncate(output: &Bytes, bytes_max: usize) -> Bytes {
        if output.len() <= bytes_max {
            return output.clone();
        }
        let mut tail = Tail::new(bytes_max);
        output.chunks(CHUNK_BYTES).for_each(|chunk| tail.push(chunk));
        tail.into_bytes()
    }

    /// Returns the last non-blank line, without control characters.
    pub(super) fn last_line(&self) -> Option<String> {
        let kept: Vec<u8> = self.kept.iter().copied().collect();
        let uncoloured = raftdeck_shared::plain::without_colours(&kept);
        let text = String::from_utf8_lossy(&uncoloured);
        let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
        Some(line.trim().chars().filter(|c| !c.is_control()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tail(bytes_max: usize, stream: &[u8]) -> Tail {
        let mut tail = Tail::new(bytes_max);
        stream.chunks(7).for_each(|chunk| tail.push(chunk));
        tail
    }

    #[test]
    fn short_output_is_kept_unchanged() {
        assert_eq!(tail(10, b"0123456789").into_bytes(), "0123456789");
        assert_eq!(tail(0, b"").into_bytes(), "");
    }

    #[test]
    fn long_output_keeps_its_end_and_counts_the_rest() {
        assert_eq!(tail(24, b"0123456789abcdefghijklmnopqrstuvwxyz").into_bytes(), "[31 bytes dropped]\nvwxyz");
        assert_eq!(tail(3, b"0123456789").into_bytes(), "789");
    }

    #[test]
    fn the_limit_and_the_count_hold_for_every_length() {
        for bytes_max in 0..60 {
            for length in 0..250 {
                let stream: Vec<u8> = (b'A'..=b'Z').cycle().take(length).collect();
                let kept = tail(bytes_max, &stream).into_bytes();
                assert!(kept.len() <= bytes_max);
                let (dropped, rest) = match kept.strip_prefix(b"[") {
                    Some(line) => {
                        let text = std::str::from_utf8(line).unwrap();
                        let (number, rest) = text.split_once(" bytes dropped]\n").unwrap();
                        (number.parse().unwrap(), rest.as_bytes())
                    }
                    None => (length - kept.len(), &kept[..]),
                };
                assert_eq!(dropped + rest.len(), length);
                assert!(stream.ends_with(rest));
            }
        }
    }

    #[test]
    fn the_last_line_is_plain_text() {
        assert_eq!(tail(99, b"one\n\x1b[31mtwo\x07 \n\n \n").last_line().unwrap(), "two");
        assert_eq!(tail(99, b" \n").last_line(), None);
    }
}
