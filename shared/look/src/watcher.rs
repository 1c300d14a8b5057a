//! Keeps a node's banner and title true when the node cannot draw them, because it is dead, stopped or hangs.
//!
//! The watcher is another process: the keeper of a tab that Raftdeck has opened, and otherwise a child of the node. The
//! node sends it a [`Report`] over a socket several times a second. If the reports stop, the watcher draws over the
//! banner, and sends a byte back so that the node redraws its screen if it recovers. The socket closes when the node
//! dies, whatever the cause.

use std::{
    fmt,
    io::{self, BufRead as _, BufReader, ErrorKind, Read as _, Write as _},
    os::unix::net::UnixStream,
    time::Duration,
};

use rustix::{process, termios};

use crate::{
    banner::{Banner, Outage},
    terminal::{self, Colours},
};

/// How often a node should report.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// A node that sends no report for this long is shown as silent.
const SILENCE: Duration = Duration::from_millis(1_250);

const SAVE_CURSOR: &str = "\x1b7";
const RESTORE_CURSOR: &str = "\x1b8";

/// What a node shows in its terminal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub name: String,
    pub term: Option<u64>,
    /// The banner's height, or 0 if the node shares the terminal and only sets its title.
    pub banner_rows: usize,
    process_group: i32,
}

impl Report {
    pub fn new(banner: &Banner, banner_rows: usize) -> Report {
        let process_group = process::getpgrp().as_raw_pid();
        Report { name: banner.name.clone(), term: banner.term, banner_rows, process_group }
    }

    fn parse(line: &str) -> Option<Report> {
        let mut fields = line.strip_suffix('\n')?.splitn(4, ' ');
        Some(Report {
            process_group: fields.next()?.parse().ok()?,
            banner_rows: fields.next()?.parse().ok()?,
            term: fields.next()?.parse().ok(),
            name: fields.next()?.to_owned(),
        })
    }

    /// Replaces what the node has shown.
    pub fn show(&self, outage: Outage) {
        draw_over(&outage.title(&self.name), &outage.banner(&self.name, self.term), self.banner_rows);
    }

    /// Returns true if the node drew a banner, but another program now has the terminal.
    fn has_lost_terminal(&self) -> bool {
        let foreground = termios::tcgetpgrp(io::stderr());
        self.banner_rows > 0 && foreground.is_ok_and(|group| group.as_raw_pid() != self.process_group)
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.term.map_or_else(|| "-".to_owned(), |term| term.to_string());
        write!(f, "{} {} {term} {}", self.process_group, self.banner_rows, self.name)
    }
}

/// The node's end of the socket. It never blocks, and ignores errors, since a node works without its watcher.
#[derive(Debug)]
pub struct Reporter(UnixStream);

impl Reporter {
    pub fn new(socket: UnixStream) -> io::Result<Reporter> {
        socket.set_nonblocking(true)?;
        Ok(Reporter(socket))
    }

    pub fn send(&self, report: &Report) {
        let _ = (&self.0).write_all(format!("{report}\n").as_bytes());
    }

    /// Returns true if the watcher has drawn over the node's screen since the last call.
    pub fn take_overdrawn(&self) -> bool {
        matches!((&self.0).read(&mut [0]), Ok(1))
    }
}

/// Watches a node until its socket closes. Returns its last report, with which the caller shows that it is down.
pub fn watch(mut socket: &UnixStream) -> Option<Report> {
    let _ = socket.set_read_timeout(Some(SILENCE)); // On macOS, this fails if the node has died already.
    let mut lines = BufReader::new(socket);
    let mut last: Option<Report> = None;
    let mut is_overdrawn = false;
    loop {
        let mut line = String::new();
        match lines.read_line(&mut line) {
            Ok(1..) => {
                let Some(report) = Report::parse(&line) else { continue };
                // After a quick Ctrl-Z and `bg`, the node runs on but can no longer update its banner.
                if let Some(last) = last.filter(|last| last.banner_rows > 0 && report.banner_rows == 0) {
                    last.show(Outage::Suspended);
                    let _ = socket.write_all(&[0]); // The next read notices a closed socket.
                }
                last = Some(report);
                is_overdrawn = false;
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                let Some(last) = last.as_mut().filter(|_| !is_overdrawn) else { continue };
                if last.has_lost_terminal() {
                    last.show(Outage::Suspended);
                    last.banner_rows = 0; // From now on, the screen is the shell's.
                } else {
                    last.show(Outage::Silent);
                }
                let _ = socket.write_all(&[0]); // The next read notices a closed socket.
                is_overdrawn = true;
            }
            Ok(0) | Err(_) => return last,
        }
    }
}

/// Sets the title, and draws a banner over the top rows without moving the cursor. With 0 rows, only sets the title.
pub fn draw_over(title: &str, banner: &Banner, banner_rows: usize) {
    let mut codes = terminal::title_sequence(title);
    if let Some((columns, _)) = terminal::size().filter(|_| banner_rows > 0) {
        let drawn = banner.draw(columns, banner_rows, Colours::detect());
        codes += &format!("{SAVE_CURSOR}{drawn}{RESTORE_CURSOR}");
    }
    // One write, so that a shell's prompt cannot land in the middle. The terminal may be gone.
    let _ = io::stderr().write_all(codes.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_watcher_returns_the_last_report_of_a_node_that_has_died() {
        let (node, watcher) = UnixStream::pair().unwrap();
        let reports = [None, Some(7)].map(|term| Report::new(&Outage::Frozen.banner("n1", term), 4));
        let reporter = Reporter::new(node).unwrap();
        reports.iter().for_each(|report| reporter.send(report));
        assert!(!reporter.take_overdrawn());
        drop(reporter);
        assert_eq!(watch(&watcher).as_ref(), reports.last());
    }
}
