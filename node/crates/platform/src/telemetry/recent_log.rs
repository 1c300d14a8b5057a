//! Keeps the last lines of the process log in memory, so that a remote console can show them.

use std::{collections::VecDeque, io, sync::Mutex};

const LINES_MAX: usize = 2000;
const LINE_BYTES_MAX: usize = 2000;

static LINES: Mutex<VecDeque<String>> = Mutex::new(VecDeque::new());

/// A writer that stores recent log lines. Each write must consist of whole lines.
#[derive(Debug, Default)]
pub struct RecentLog;

impl io::Write for RecentLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut lines = LINES.lock().expect("no holder panics");
        for line in String::from_utf8_lossy(bytes).lines() {
            if lines.len() == LINES_MAX {
                lines.pop_front();
            }
            lines.push_back(line[..line.floor_char_boundary(LINE_BYTES_MAX)].to_owned());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the stored lines, oldest first.
#[must_use]
pub fn lines() -> Vec<String> {
    LINES.lock().expect("no holder panics").iter().cloned().collect()
}
