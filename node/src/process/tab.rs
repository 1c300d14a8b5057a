//! What a node shows in a terminal: its log and its events in colour, below them a line with its state, and its role in the title.
//!
//! The lines scroll as those of any program, so the terminal keeps their history. A restart in the same tab clears the screen, so the
//! node begins with the end of its log file.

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

use raftdeck_raft::NodeId;
use raftdeck_shared::{
    describe, job_events,
    plain::plain,
    system,
    wire::{self, FaultSpec, NodeStatus, Observation, Role, fault_spec::Fault, jobs_changed::Event, observation::What},
};
use time::{OffsetDateTime, UtcOffset, format_description::well_known::Rfc3339};
use tokio::{runtime::Handle, time::timeout};

use crate::context::NodeContext;

const LOOK_EVERY: Duration = Duration::from_millis(250);

/// A node that takes longer for its status is shown as silent. It is also how long the end waits for the terminal.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Most writes that wait for the terminal.
const FRAMES_MAX: usize = 1_000;

/// Most observations of one look.
const PAGE_MAX: usize = 10_000;

/// The end of the log file that is shown at the start.
const HISTORY_BYTES: u64 = 8 << 10;

/// The state of the node as it is drawn. None unless the log goes to a terminal.
static TAB: Mutex<Option<Shown>> = Mutex::new(None);

#[derive(Debug)]
struct Shown {
    /// To the only thread that writes: a terminal that is stopped must not hold up the node.
    frames: SyncSender<String>,
    /// Is closed when that thread has written all.
    written: Receiver<()>,
    /// Frames for which the queue had no room.
    dropped: u64,
    name: String,
    state: String,
    title: String,
    has_colours: bool,
}

/// Writes lines of the log above the state.
#[derive(Debug, Default)]
pub(super) struct Lines;

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        change(|shown| String::from_utf8_lossy(bytes).lines().map(|line| shown.line(line)).collect());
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
    let has_colours = env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let ((frames, queue), (writes, written)) = (mpsc::sync_channel::<String>(FRAMES_MAX), mpsc::channel());
    thread::spawn(move || {
        // A node outlives its terminal.
        queue.into_iter().for_each(|frame| drop(io::stderr().write_all(frame.as_bytes())));
        drop(writes);
    });
    let (name, state, title) = Default::default();
    *TAB.lock().expect("no holder panics") =
        Some(Shown { frames, written, dropped: 0, name, state, title, has_colours });
    let _ = log_file.map(|path| Lines.write(history(path)?.as_bytes())); // A new node has none.
    true
}

/// Leaves out the fields that a record has for log processors. Only a group other than the first adds to its sentence.
fn without_fields(mut text: &str) -> String {
    let mut group = None;
    while let Some((rest, field)) = text.rsplit_once(' ') {
        match field.split_once('=') {
            Some(("group", "0" | "1") | ("term" | "peer", _)) => {}
            Some(("group", number)) => group = Some(number),
            _ => break,
        }
        text = rest;
    }
    group.map_or_else(|| text.to_owned(), |number| format!("{text} (g{number})"))
}

fn history(log_file: &Path) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(log_file)?, Vec::new());
    let from = file.metadata()?.len().saturating_sub(HISTORY_BYTES);
    file.seek(SeekFrom::Start(from))?;
    file.take(HISTORY_BYTES).read_to_end(&mut bytes)?;
    // After a skip, the first line is incomplete.
    Ok(String::from_utf8_lossy(&bytes).split_inclusive('\n').skip((from > 0).into()).collect())
}

/// Removes the state, and gives stderr back.
pub(super) fn close() {
    change(|shown| {
        shown.state.clear();
        if shown.name.is_empty() { String::new() } else { shown.retitle(format!("{} down", shown.name)) }
    });
    let written = TAB.lock().expect("no holder panics").take().map(|shown| shown.written);
    let _ = written.map(|written| written.recv_timeout(STATUS_TIMEOUT)); // The log file has what is left.
}

/// Writes what `text` returns in the place of the state, and the state again behind it.
fn change(text: impl FnOnce(&mut Shown) -> String) {
    if let Some(shown) = &mut *TAB.lock().expect("no holder panics") {
        let text = text(shown);
        let gap = if shown.dropped > 0 { format!("{} writes were left out here\n", shown.dropped) } else { "".into() };
        // The state must not wrap, because only its last row would be erased.
        let frame = format!("\r\x1b[K{gap}{text}\x1b[?7l{}\x1b[?7h", shown.state);
        match shown.frames.try_send(frame) {
            Ok(()) => shown.dropped = 0,
            Err(_) => (shown.dropped, shown.title) = (shown.dropped + 1, String::new()),
        }
    }
}

impl Shown {
    fn paint(&self, colour: &str, text: &str) -> String {
        if self.has_colours { format!("\x1b[{colour}m{text}\x1b[0m") } else { text.to_owned() }
    }

    /// A line of the log with its local time, and with a colour for its level.
    fn line(&self, line: &str) -> String {
        let line = plain(line);
        let (stamp, rest) = line.split_once(' ').unwrap_or_default();
        let Ok(at) = OffsetDateTime::parse(stamp, &Rfc3339) else { return self.paint("31", &line) + "\n" };
        match rest.trim_start().split_once(' ').unwrap_or_default() {
            ("INFO", text) => self.event(at, "0", &without_fields(text)),
            (level @ "WARN", text) => self.event(at, "33", &format!("{level} {text}")),
            (level @ "ERROR", text) => self.event(at, "1;31", &format!("{level} {text}")),
            (_, text) => self.event(at, "2", text),
        }
    }

    fn event(&self, at: OffsetDateTime, colour: &str, text: &str) -> String {
        let (hour, minute, second, ms) =
            at.to_offset(UtcOffset::local_offset_at(at).unwrap_or(UtcOffset::UTC)).to_hms_milli();
        let at = format!("{hour:02}:{minute:02}:{second:02}.{ms:03}");
        format!("{} {}\n", self.paint("2", &at), self.paint(colour, text))
    }

    fn retitle(&mut self, title: String) -> String {
        if std::mem::replace(&mut self.title, title) == self.title {
            return String::new();
        }
        system::title_sequence(&self.title)
    }
}

/// Keeps the terminal up to date.
pub(super) fn follow(context: &Arc<NodeContext>) {
    if TAB.lock().expect("no holder panics").is_some() {
        let (context, runtime) = (Arc::downgrade(context), Handle::current());
        thread::spawn(move || look(&context, &runtime));
    }
}

fn look(context: &Weak<NodeContext>, runtime: &Handle) {
    let mut next = 1;
    while let Some(context) = context.upgrade().filter(|_| TAB.lock().expect("no holder panics").is_some()) {
        let Ok(Ok(status)) = runtime.block_on(async { timeout(STATUS_TIMEOUT, context.status()).await }) else {
            change(|shown| {
                shown.state = shown.paint("7;31", &format!(" {} does not answer ", shown.name));
                shown.retitle(format!("{} ?", shown.name))
            });
            thread::sleep(LOOK_EVERY);
            continue;
        };
        let observations = context.observer.page(next, PAGE_MAX).observations;
        next = observations.last().map_or(next, |last| last.seq + 1);
        let name = |node: NodeId| context.book.name_of(node);
        let (title, state, colour) = describe_state(&status, &name);
        let started = started_jobs(&observations, &status.name);
        let is_new = |shown: &Shown| shown.state != shown.paint(colour, &state) || shown.title != title;
        if started.is_some() || TAB.lock().expect("no holder panics").as_ref().is_some_and(is_new) {
            change(|shown| {
                (shown.state, shown.name) = (shown.paint(colour, &state), status.name.clone());
                let started = started.map(|text| shown.event(OffsetDateTime::now_utc(), "36", &text));
                shown.retitle(title.clone()) + &started.unwrap_or_default()
            });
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

/// Returns the title, the state and its colour. Role and term are those of group 1.
fn describe_state(status: &NodeStatus, name: &dyn Fn(NodeId) -> String) -> (String, String, &'static str) {
    let NodeStatus { name: own, term, commit, executing, .. } = status;
    let is_pause = |fault: &wire::Fault| matches!(fault.spec, Some(FaultSpec { fault: Some(Fault::Pause(_)), .. }));
    if status.faults.iter().any(is_pause) {
        return (format!("{own} frozen"), format!(" {own} frozen in T{term} "), "7;31");
    }
    let (star, colour) = match status.role() {
        // Both sides of a cut have faults, but only one of them has no leader.
        _ if !status.faults.is_empty() && status.leader == 0 => ("", "7;31"),
        Role::Leader => ("★ ", "7;32"),
        _ if status.leader == 0 => ("", "7;33"),
        _ => ("", "7"),
    };
    let leader =
        if status.leader == 0 { "no leader".into() } else { format!("leader {}", name(NodeId(status.leader))) };
    let mut state = format!(" {own} {star}{}  T{term}  {leader}  commit {commit}  ", describe::role(status.role()));
    state += &format!("running jobs {executing} ");
    if !status.groups.is_empty() {
        let led = status.groups.iter().filter(|group| group.leader == status.node).count();
        state += &format!(" leads {led} of {} groups ", status.groups.len());
    }
    if !status.faults.is_empty() {
        state += &format!(" faults {} ", status.faults.len());
    }
    (format!("{own} {star}T{term}"), state, colour)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_ends_with_its_sentence() {
        assert_eq!(without_fields("n1 votes for n2 in T1 group=1 term=1 peer=2"), "n1 votes for n2 in T1");
        assert_eq!(without_fields("n1 votes for n2 in T1 group=3 term=1"), "n1 votes for n2 in T1 (g3)");
        assert_eq!(without_fields("started pid=7"), "started pid=7");
    }
}
