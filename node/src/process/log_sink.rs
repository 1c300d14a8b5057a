//! A log destination that never blocks the process on a slow reader.

use std::{
    fs::File,
    io::{self, Write},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use tracing::{Level, Metadata, warn};
use tracing_subscriber::fmt::MakeWriter;

/// New records are dropped while this many bytes are queued for the reader.
const QUEUED_BYTES_MAX: usize = 1 << 20;

const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// A log output. Each write must contain exactly one complete record.
#[derive(Clone, Debug)]
pub(super) struct Sink {
    output: Output,
    /// Whether to prefix each line with its priority, as the systemd journal expects.
    is_journal: bool,
    level: Level,
}

#[derive(Clone, Debug)]
enum Output {
    /// A regular file has no reader to wait for, so we write directly. The last lines then survive a kill.
    File(Arc<File>),
    Queue(mpsc::Sender<Vec<u8>>, Arc<Backlog>),
}

#[derive(Debug, Default)]
struct Backlog {
    bytes: AtomicUsize,
    dropped: AtomicUsize,
}

impl Sink {
    pub(super) fn new(file: File, is_journal: bool) -> Sink {
        let output = if file.metadata().is_ok_and(|file| file.is_file()) {
            Output::File(Arc::new(file))
        } else {
            let (queue, records) = mpsc::channel();
            let backlog = Arc::new(Backlog::default());
            let output = Output::Queue(queue, Arc::clone(&backlog));
            thread::spawn(move || write_records(file, records, &backlog));
            output
        };
        Sink { output, is_journal, level: Level::INFO }
    }

    pub(super) fn record(&self, level: Level, text: &[u8]) {
        let prefix = if self.is_journal { priority(level) } else { "" };
        let mut record = Vec::new();
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            record.extend_from_slice(prefix.as_bytes());
            record.extend_from_slice(line);
        }
        match &self.output {
            // Ignore write errors. A full disk is reported separately.
            Output::File(file) => drop(file.as_ref().write_all(&record)),
            Output::Queue(_, backlog) if backlog.bytes.load(Ordering::Relaxed) >= QUEUED_BYTES_MAX => {
                backlog.dropped.fetch_add(1, Ordering::Relaxed);
            }
            Output::Queue(queue, backlog) => {
                backlog.bytes.fetch_add(record.len(), Ordering::Relaxed);
                let _ = queue.send(record); // The writer thread runs for as long as any sender exists.
            }
        }
    }

    /// Waits up to `DRAIN_TIMEOUT` for the reader to consume the queued records.
    pub(super) fn drain(&self) {
        let Output::Queue(_, backlog) = &self.output else { return };
        let started = Instant::now();
        while backlog.bytes.load(Ordering::Relaxed) > 0 && started.elapsed() < DRAIN_TIMEOUT {
            thread::sleep(DRAIN_PAUSE);
        }
    }
}

/// Writes the queued records. Once the queue is less than half full again, logs how many records were dropped.
fn write_records(mut file: File, records: mpsc::Receiver<Vec<u8>>, backlog: &Backlog) {
    for record in records {
        let _ = file.write_all(&record); // Keep running even if the reader has gone away.
        let queued = backlog.bytes.fetch_sub(record.len(), Ordering::Relaxed) - record.len();
        if queued < QUEUED_BYTES_MAX / 2
            && let dropped @ 1.. = backlog.dropped.swap(0, Ordering::Relaxed)
        {
            warn!("{dropped} records of the log were dropped, because its reader was too slow");
        }
    }
}

/// Returns the syslog priority prefix for a level.
fn priority(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.record(self.level, bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for Sink {
    type Writer = Sink;

    fn make_writer(&'a self) -> Sink {
        self.clone()
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> Sink {
        Sink { level: *metadata.level(), ..self.clone() }
    }
}

#[cfg(test)]
mod tests {
    use std::os::fd::OwnedFd;

    use super::*;

    #[test]
    fn a_stalled_reader_loses_whole_records_and_holds_up_nothing() {
        let (reader, writer) = io::pipe().unwrap();
        let sink = Sink::new(OwnedFd::from(writer).into(), true);
        let line = "x".repeat(1000);
        for _ in 0..3000 {
            sink.record(Level::WARN, format!("{line}\n{line}\n").as_bytes());
        }
        drop(sink);
        let text = io::read_to_string(reader).unwrap();
        assert!((QUEUED_BYTES_MAX..3 * QUEUED_BYTES_MAX).contains(&text.len()));
        assert!(text.lines().all(|read| read.strip_prefix("<4>") == Some(line.as_str())));
    }
}
