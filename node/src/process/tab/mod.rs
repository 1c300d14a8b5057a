//! The node's terminal display: a banner with its role and term, recent events below, and its role in the window title.
//!
//! A dedicated thread writes to the terminal, so a blocked terminal never stalls the node. Restarting in the same tab
//! clears the screen, so the node starts by showing the tail of its log file. If the node dies or hangs, its
//! [`watcher`] says so. In slow motion, the tab is for an audience, and has the [`narration`] instead of the log.

mod line;
mod narration;
mod screen;
mod state;
mod tmux;
pub(super) mod watcher;

use std::{
    env,
    fs::File,
    io::{self, IsTerminal as _, Read as _, Seek as _, SeekFrom, Write},
    path::Path,
    sync::{
        Arc, Mutex, Weak,
        mpsc::{self, Receiver, SyncSender},
    },
    thread,
    time::Duration,
};

use raftdeck_look::{
    banner::{self, OWN_TERMINAL_VARIABLE},
    terminal::{self, Colours},
    watcher::{REPORT_INTERVAL, Report},
};
use raftdeck_raft::NodeId;
use raftdeck_replica::{codec::summary, group::Replica};
use raftdeck_shared::{
    cluster_time, job_events,
    plain::plain,
    wire::{self, Observation, jobs_changed::Event, observation::What},
};
use rustix::{process, termios};
use tokio::{runtime::Handle, time::timeout};
use tracing::warn;

use self::{line::Line, narration::Narrator, screen::Screen, state::State, watcher::Watcher};
use crate::context::GroupContext;

/// How long we wait for the node's status, and how long `close` waits for the terminal.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Maximum number of updates queued for the terminal.
const UPDATES_MAX: usize = 1_000;

/// Maximum number of observations to read per poll.
const PAGE_MAX: usize = 10_000;

/// How much of the log file's tail to show on startup.
const HISTORY_BYTES: u64 = 8 << 10;

/// The open tab, or `None` if the log is not going to a terminal.
static TAB: Mutex<Option<Tab>> = Mutex::new(None);

#[derive(Debug)]
struct Tab {
    updates: SyncSender<Update>,
    /// Closed when the writer thread has finished.
    written: Receiver<()>,
    /// The number of lines dropped because the queue was full.
    dropped: u64,
}

#[derive(Debug)]
enum Update {
    Line(Line),
    State(State),
    /// From now on, show only the narration and errors.
    ForAudience,
    /// Sent once, before the first state.
    Watcher(Watcher),
}

/// A writer that adds log lines to the tab.
#[derive(Debug, Default)]
pub(super) struct Lines;

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(bytes).lines() {
            send(Update::Line(Line::parse(line)));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Takes over stderr if it is a terminal with cursor control. Returns whether it did.
pub(super) fn open(log_file: Option<&Path>) -> bool {
    if !io::stderr().is_terminal() || env::var_os("TERM").is_none_or(|terminal| terminal == "dumb") {
        return false;
    }
    let (updates, queue) = mpsc::sync_channel(UPDATES_MAX);
    let (writes, written) = mpsc::channel();
    thread::spawn(move || {
        write_updates(&queue);
        drop(writes);
    });
    *TAB.lock().expect("no holder panics") = Some(Tab { updates, written, dropped: 0 });
    // A new node has no log file yet.
    if let Some(Ok(history)) = log_file.map(history) {
        let _ = Lines.write(history.as_bytes());
    }
    true
}

/// Writes updates until the tab is closed. Ignores write errors, since the node may outlive its terminal.
fn write_updates(queue: &Receiver<Update>) {
    let mut screen = Screen::new(Colours::detect());
    let mut watcher: Option<Watcher> = None;
    while let Ok(first) = queue.recv() {
        let size = owned_terminal_size();
        if watcher.as_ref().is_some_and(|watcher| watcher.reporter.take_overdrawn()) {
            screen.mark_silent();
        }
        for update in std::iter::once(first).chain(queue.try_iter().take(UPDATES_MAX)) {
            match update {
                Update::Line(line) => screen.add(line),
                Update::ForAudience => screen.hide_log(),
                Update::State(state) => {
                    if let Some(watcher) = &watcher {
                        let banner_rows = size.map_or(0, |(_, rows)| banner::height(rows));
                        watcher.reporter.send(&Report::new(&state.banner, banner_rows));
                    }
                    screen.show(state);
                }
                Update::Watcher(connected) => watcher = Some(connected),
            }
        }
        let _ = io::stderr().write_all(screen.draw(size).as_bytes());
    }
    let _ = io::stderr().write_all(screen.finish(owned_terminal_size()).as_bytes());
    if let Some(watcher) = watcher {
        watcher.close();
    }
}

/// Returns the terminal's columns and rows, or `None` if the terminal is shared. We own it in a `raftdeck up` tab or as
/// a shell's foreground command. In the background or in a script, we must not draw over other programs' output.
fn owned_terminal_size() -> Option<(usize, usize)> {
    let is_in_foreground = termios::tcgetpgrp(io::stderr()).is_ok_and(|group| group == process::getpid());
    if !is_in_foreground && env::var_os(OWN_TERMINAL_VARIABLE).is_none() {
        return None;
    }
    terminal::size()
}

/// Returns the last lines of the log file.
fn history(log_file: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(log_file)?, Vec::new());
    let from = file.metadata()?.len().saturating_sub(HISTORY_BYTES);
    file.seek(SeekFrom::Start(from))?;
    file.take(HISTORY_BYTES).read_to_end(&mut bytes)?;
    // If we started in the middle of the file, skip the partial first line.
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip((from > 0).into()).collect())
}

/// Leaves the log to its file and to `raftdeck logs`. Call this before the node logs its addresses.
pub(super) fn hide_log() {
    send(Update::ForAudience);
}

/// Shows the node as down and releases stderr.
pub(super) fn close() {
    let written = TAB.lock().expect("no holder panics").take().map(|tab| tab.written);
    let _ = written.map(|written| written.recv_timeout(STATUS_TIMEOUT)); // Any remaining lines are in the log file.
}

/// Queues an update without blocking. If the queue is full, drops the update and later reports how many lines were
/// lost.
fn send(update: Update) {
    let Some(tab) = &mut *TAB.lock().expect("no holder panics") else { return };
    if tab.dropped > 0 {
        let notice = Line::now(format!("{} lines were left out here", tab.dropped));
        if tab.updates.try_send(Update::Line(notice)).is_ok() {
            tab.dropped = 0;
        }
    }
    let is_line = matches!(update, Update::Line(_));
    if tab.updates.try_send(update).is_err() && is_line {
        tab.dropped += 1;
    }
}

/// Spawns a thread that polls the node's status and updates the tab, if a tab is open.
pub(super) fn follow(context: &Arc<GroupContext>) {
    if TAB.lock().expect("no holder panics").is_some() {
        let (context, runtime) = (Arc::downgrade(context), Handle::current());
        thread::spawn(move || poll_status(&context, &runtime));
    }
}

/// Polls the node's status and observations, until the node stops or the tab is closed.
fn poll_status(context: &Weak<GroupContext>, runtime: &Handle) {
    if env::var_os(OWN_TERMINAL_VARIABLE).is_none() && owned_terminal_size().is_some() {
        tmux::allow_title();
    }
    match Watcher::connect() {
        Ok(watcher) => send(Update::Watcher(watcher)),
        Err(error) => warn!("this terminal will not show it if the node is killed: {error}"),
    }
    let mut next = 1;
    let mut narrator = Narrator::default();
    while let Some(context) = context.upgrade()
        && TAB.lock().expect("no holder panics").is_some()
    {
        // Read these first, so that the status knows all entries that they mention.
        let mut observations = context.observer.page(next, PAGE_MAX).observations;
        if let Ok(Some(status)) = runtime.block_on(async { timeout(STATUS_TIMEOUT, status_of(&context)).await }) {
            next = observations.last().map_or(next, |last| last.seq + 1);
            if let Some(started) = started_jobs(&observations, &status.name) {
                send(Update::Line(Line::now(started)));
            }
            let name_of = |node: NodeId| context.book.name_of(node);
            if status.message_delay_ms > 0 {
                observations.retain(|observation| [0, status.group].contains(&observation.group));
                for text in narrator.lines(&observations, &status, &name_of) {
                    send(Update::Line(Line::now(plain(&text))));
                }
            }
            send(Update::State(State::from_status(&status, &name_of)));
        }
        thread::sleep(REPORT_INTERVAL);
    }
}

/// Returns the node's status. In slow motion, it has the summaries of the last entries.
async fn status_of(context: &GroupContext) -> Option<wire::NodeStatus> {
    let mut status = context.status().await.ok()?;
    if status.message_delay_ms > 0 {
        let with_x = cluster_time::is_controlled();
        let summarise = move |replica: &Replica, _| summary::of_last_entries(replica.raft(), with_x);
        status.entries = context.handle.query(summarise).await.ok()?;
    }
    Some(status)
}

/// Describes the jobs that `worker` has claimed in these observations. Returns `None` if there are none.
fn started_jobs(observations: &[Observation], worker: &str) -> Option<String> {
    let claims = observations.iter().filter_map(|observation| match &observation.what {
        Some(What::Job(wire::JobsChanged { event: Some(Event::Claimed(claim)), .. })) if claim.worker == worker => {
            claim.jobs
        }
        _ => None,
    });
    let all = claims.reduce(|all, next| wire::JobIds { last: next.last, count: all.count + next.count, ..all })?;
    Some(if all.count == 1 { format!("runs {}", job_events::jobs(&all)) } else { format!("runs {} jobs", all.count) })
}
