//! What a node shows in a terminal: a banner with its role and term, its newest events below that, and its role in the title.
//!
//! Only one thread writes to the terminal, so a terminal that takes no output never holds up the node. A restart in the same tab
//! clears the screen, so the node begins with the end of its log file.

mod line;
mod screen;
mod state;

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

use raftdeck_look::{banner::OWN_TERMINAL_VARIABLE, terminal::Colours};
use raftdeck_raft::NodeId;
use raftdeck_shared::{
    job_events,
    wire::{self, Observation, jobs_changed::Event, observation::What},
};
use rustix::{process, termios};
use tokio::{runtime::Handle, time::timeout};

use self::{line::Line, screen::Screen, state::State};
use crate::context::GroupContext;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A node that takes longer for its status is shown as silent. It is also how long the end waits for the terminal.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Most updates that wait for the terminal.
const UPDATES_MAX: usize = 1_000;

/// Most observations of one look.
const PAGE_MAX: usize = 10_000;

/// The end of the log file that is shown at the start.
const HISTORY_BYTES: u64 = 8 << 10;

/// None unless the log goes to a terminal.
static TAB: Mutex<Option<Tab>> = Mutex::new(None);

#[derive(Debug)]
struct Tab {
    updates: SyncSender<Update>,
    /// Is closed when the thread that writes has finished.
    written: Receiver<()>,
    /// The lines for which the queue had no room.
    dropped: u64,
}

#[derive(Debug)]
enum Update {
    Line(Line),
    State(State),
}

/// Adds lines of the log to the tab.
#[derive(Debug, Default)]
pub(super) struct Lines;

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(bytes).lines() {
            send(Update::Line(Line::of_log(line)));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Takes stderr if it is a terminal that can move its cursor. Returns whether it is.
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
    let _ = log_file.map(|path| Lines.write(history(path)?.as_bytes())); // A new node has none.
    true
}

/// Writes until the tab is closed. Errors are ignored, because a node outlives its terminal.
fn write_updates(queue: &Receiver<Update>) {
    let mut screen = Screen::new(Colours::detect());
    while let Ok(first) = queue.recv() {
        for update in std::iter::once(first).chain(queue.try_iter().take(UPDATES_MAX)) {
            match update {
                Update::Line(line) => screen.add(line),
                Update::State(state) => screen.show(state),
            }
        }
        let _ = io::stderr().write_all(screen.draw(own_size()).as_bytes());
    }
    let _ = io::stderr().write_all(screen.finish(own_size()).as_bytes());
}

/// Returns the columns and rows of the terminal if this node has it to itself. That is so in a tab of `raftdeck up`, and for the
/// foreground command of a shell. A node in the background or in a script must not draw over the output of other programs.
fn own_size() -> Option<(usize, usize)> {
    let is_in_foreground = termios::tcgetpgrp(io::stderr()).is_ok_and(|group| group == process::getpid());
    if !is_in_foreground && env::var_os(OWN_TERMINAL_VARIABLE).is_none() {
        return None;
    }
    let size = termios::tcgetwinsize(io::stderr()).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then_some((size.ws_col.into(), size.ws_row.into()))
}

fn history(log_file: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(log_file)?, Vec::new());
    let from = file.metadata()?.len().saturating_sub(HISTORY_BYTES);
    file.seek(SeekFrom::Start(from))?;
    file.take(HISTORY_BYTES).read_to_end(&mut bytes)?;
    // After a skip, the first line is incomplete.
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip((from > 0).into()).collect())
}

/// Shows that the node is down, and gives stderr back.
pub(super) fn close() {
    let written = TAB.lock().expect("no holder panics").take().map(|tab| tab.written);
    let _ = written.map(|written| written.recv_timeout(STATUS_TIMEOUT)); // The log file has what is left.
}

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

/// Keeps the terminal up to date.
pub(super) fn follow(context: &Arc<GroupContext>) {
    if TAB.lock().expect("no holder panics").is_some() {
        let (context, runtime) = (Arc::downgrade(context), Handle::current());
        thread::spawn(move || look(&context, &runtime));
    }
}

fn look(context: &Weak<GroupContext>, runtime: &Handle) {
    let mut next = 1;
    let mut own_name = String::new();
    while let Some(context) = context.upgrade().filter(|_| TAB.lock().expect("no holder panics").is_some()) {
        if let Ok(Ok(status)) = runtime.block_on(async { timeout(STATUS_TIMEOUT, context.status()).await }) {
            let observations = context.observer.page(next, PAGE_MAX).observations;
            next = observations.last().map_or(next, |last| last.seq + 1);
            if let Some(started) = started_jobs(&observations, &status.name) {
                send(Update::Line(Line::now(started)));
            }
            send(Update::State(State::of(&status, &|node: NodeId| context.book.name_of(node))));
            own_name = status.name;
        } else {
            send(Update::State(State::silent(&own_name)));
        }
        thread::sleep(LOOK_EVERY);
    }
}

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
