//! Collects the output of a program or webhook in bounded memory. It becomes the job's result only if it is whole.

use std::collections::VecDeque;

use raftdeck_shared::worker::{JobError, Outcome};
use raftdeck_types::limits::{ERROR_BYTES_MAX, RESULT_BYTES_MAX};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// How many bytes to read from a pipe at a time.
const CHUNK_BYTES: usize = 8 * 1024;

/// How much of the end of a long output stays readable. It must fit into the job's error, beside the reason.
const END_BYTES: usize = ERROR_BYTES_MAX - 200;

/// The last bytes of a stream, and its total length.
#[derive(Debug, Default)]
pub(super) struct Tail {
    kept: VecDeque<u8>,
    total_bytes: u64,
}

impl Tail {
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
        let excess = self.kept.len().saturating_sub(RESULT_BYTES_MAX);
        self.kept.drain(..excess);
    }

    /// Returns the whole output. If that is too long, the job has no result, and the reason includes its last lines.
    pub(super) fn into_result(self) -> Outcome {
        let kept = Vec::from(self.kept);
        if self.total_bytes == kept.len() as u64 {
            return Ok(kept.into());
        }
        let text = String::from_utf8_lossy(&kept);
        let text = text.trim_end();
        let end = &text[text.ceil_char_boundary(text.len().saturating_sub(END_BYTES))..];
        let lines = end.split_once('\n').map_or(end, |(_, whole_lines)| whole_lines);
        let why = format!("it is {} bytes, the limit is {RESULT_BYTES_MAX}", self.total_bytes);
        Err(JobError::NoResult(format!("{why}\nthe output ends with:\n{lines}")))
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

    fn tail(stream: &[u8]) -> Tail {
        let mut tail = Tail::default();
        stream.chunks(700).for_each(|chunk| tail.push(chunk));
        tail
    }

    #[test]
    fn output_is_whole_or_missing() {
        for whole in [vec![], vec![b'x'; RESULT_BYTES_MAX]] {
            assert_eq!(tail(&whole).into_result(), Ok(whole.into()));
        }
        assert!(matches!(tail(&vec![b'x'; RESULT_BYTES_MAX + 1]).into_result(), Err(JobError::NoResult(_))));
    }

    #[test]
    fn the_end_of_any_long_output_fits_into_an_error() {
        for stream in [b"line\n".repeat(18_000), vec![0xFF; 90_000], "é".repeat(45_000).into_bytes()] {
            let Err(JobError::NoResult(why)) = tail(&[&stream, &b"last"[..]].concat()).into_result() else {
                panic!("it has a result")
            };
            let ack = raftdeck_shared::wire::Ack::without_result(None, &why);
            assert!(ack.result.starts_with(b"no result: it is 90004 bytes") && ack.result.ends_with(b"last"));
        }
    }

    #[test]
    fn the_last_line_is_plain_text() {
        assert_eq!(tail(b"one\n\x1b[31mtwo\x07 \n\n \n").last_line().unwrap(), "two");
        assert_eq!(tail(b" \n").last_line(), None);
    }
}
