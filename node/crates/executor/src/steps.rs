//! A program records a step by writing the line `NAME [VALUE]` to a named pipe. On stderr, a payload that the program
//! logs could pass for a step.

use std::{
    fs, io,
    os::unix::fs::fchown,
    path::{Path, PathBuf},
    pin::Pin,
    task::{Context, Poll},
};

use nix::{sys::stat::Mode, unistd::mkfifo};
use raftdeck_shared::worker::Job;
use raftdeck_types::limits::{NAME_BYTES_MAX, STEP_BYTES_MAX};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, BufReader, ReadBuf},
    net::unix::pipe::{OpenOptions, Receiver, Sender},
    sync::oneshot,
};

use crate::sandbox::Account;

pub(super) struct StepPipe {
    reader: Reader,
    opening: Opening,
}

/// Reads the pipe until its opening is dropped and it is empty. It does not wait for the pipe's end, which macOS does
/// not report, and which a stray process could put off.
struct Reader {
    pipe: Receiver,
    /// `None` once the opening is dropped.
    closed: Option<oneshot::Receiver<()>>,
}

impl AsyncRead for Reader {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.closed.take_if(|closed| Pin::new(closed).poll(cx).is_ready());
        if self.closed.is_some() {
            return Pin::new(&mut self.pipe).poll_read(cx, buffer);
        }
        // Read directly, since tokio may not have heard of the last bytes yet. An empty pipe fails, which is its end.
        let read = nix::unistd::read(&self.pipe, buffer.initialize_unfilled()).unwrap_or(0);
        buffer.advance(read);
        Poll::Ready(Ok(()))
    }
}

/// Keeps the pipe open for further steps. Dropping it removes the pipe.
pub(super) struct Opening {
    path: PathBuf,
    /// Without a writer of our own, the pipe would end each time that the program closes it.
    _writer: Sender,
    _is_open: oneshot::Sender<()>,
}

impl StepPipe {
    pub(super) fn create(path: &Path, owner: Option<Account>) -> io::Result<StepPipe> {
        mkfifo(path, Mode::S_IRUSR | Mode::S_IWUSR)?;
        let pipe = OpenOptions::new().open_receiver(path)?;
        let (is_open, closed) = oneshot::channel();
        let opening =
            Opening { path: path.to_owned(), _writer: OpenOptions::new().open_sender(path)?, _is_open: is_open };
        if let Some(Account { uid, gid }) = owner {
            fchown(&pipe, Some(uid), Some(gid))?;
        }
        Ok(StepPipe { reader: Reader { pipe, closed: Some(closed) }, opening })
    }

    /// Returns a future that records steps, until the opening is dropped and the pipe is empty.
    pub(super) fn record(self, job: &Job) -> (Opening, impl Future<Output = ()>) {
        (self.opening, read_steps(self.reader, job))
    }
}

impl Drop for Opening {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path); // The next start of the node removes a leftover.
    }
}

async fn read_steps(pipe: Reader, job: &Job) {
    let mut pipe = BufReader::new(pipe);
    let mut line = Vec::new();
    // Whether we are in the rest of a line that was too long.
    let mut is_skipping = false;
    while let Ok(1..) = (&mut pipe).take(STEP_BYTES_MAX as u64).read_until(b'\n', &mut line).await {
        let is_complete = line.ends_with(b"\n");
        if is_complete && !is_skipping {
            record_step(job, &String::from_utf8_lossy(line.trim_ascii_end()));
        } else if !is_skipping {
            job.log(&format!("a step is not recorded: expected a line break within {STEP_BYTES_MAX} bytes"));
        }
        is_skipping = !is_complete;
        line.clear();
        // Yield regularly: one read can contain thousands of lines, and this thread also sends heartbeats.
        tokio::task::consume_budget().await;
    }
}

/// The name must be usable in a shell environment variable.
fn record_step(job: &Job, line: &str) {
    let (name, value) = line.split_once(' ').unwrap_or((line, ""));
    let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_valid && (1..=NAME_BYTES_MAX).contains(&name.len()) {
        job.finish_step(name, value.to_owned().into());
    } else {
        job.log(&format!("step name is {name:?}, expected up to {NAME_BYTES_MAX} of a-z A-Z 0-9 _"));
    }
}
