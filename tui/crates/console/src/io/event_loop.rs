//! The event loop: receives messages, updates the model, runs the effects that `update` returns, and redraws on change.

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::bail;
use crossterm::event::{self, Event, KeyCode, KeyEvent, MouseButton, MouseEventKind};
use raftdeck_admin::{
    signals::{self, Signals},
    terminal_input,
};
use raftdeck_cluster::{
    history::{recording::Writer, simulation::SimulationBatch},
    world::{
        World,
        fact::{NodeMsg, Slot},
        node::Node,
    },
};
use raftdeck_shared::cluster_time;
use raftdeck_text::cells::clean;
use ratatui::{buffer::Buffer, layout::Rect};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    editor,
    ending::End,
    rpc::Rpc,
    screenshot,
    settings::{self, ConsoleArgs},
    streams::{self, Clock, EventSender},
    terminal::{self, Screen},
};
use crate::{
    model::{
        Drawn, FRAME, Model, NODE_BATCH_INTERVAL,
        msg::{Body, Effect, Msg},
        view::View,
    },
    update::{playback, update},
    views,
};

/// Capacity of the message queue. When it is full, the events that nodes report (*observations*) are dropped and
/// counted.
pub(crate) const QUEUE_MAX: usize = 4096;

/// Capacity of the queue for terminal input.
pub(crate) const KEYS_MAX: usize = 256;

const WHEEL_LINES: isize = 3;

/// How long we hold the terminal's input lock per poll. Other readers, such as an editor, wait at most this long.
const INPUT_POLL_TIMEOUT: Duration = Duration::from_millis(250);

/// How long a Ctrl-C that ended the editor may take to reach our own signal listeners.
const SIGNAL_DELAY: Duration = Duration::from_millis(200);

fn next_event() -> io::Result<Event> {
    loop {
        let _input = terminal_input::lock();
        if event::poll(INPUT_POLL_TIMEOUT)? {
            return event::read();
        }
    }
}

/// Forwards terminal input to `queue`. This needs its own thread, because a read cannot be interrupted. It runs until
/// the process exits or the terminal is closed. Dropping `_gone` tells the event loop that the input has ended.
pub(crate) fn read_keys(queue: &mpsc::Sender<Msg>, clock: Clock, _gone: oneshot::Sender<()>) {
    while let Ok(event) = next_event() {
        let body = match event {
            Event::Key(key) => Body::Key(key),
            Event::Paste(text) => Body::Paste(text),
            Event::Resize(columns, rows) => Body::Resize(columns, rows),
            Event::Mouse(mouse) if mouse.kind == MouseEventKind::ScrollUp => Body::Wheel(-WHEEL_LINES),
            Event::Mouse(mouse) if mouse.kind == MouseEventKind::ScrollDown => Body::Wheel(WHEEL_LINES),
            Event::Mouse(mouse) if mouse.kind == MouseEventKind::Down(MouseButton::Left) => {
                Body::Click(mouse.column, mouse.row)
            }
            Event::FocusGained | Event::FocusLost | Event::Mouse(_) => continue,
        };
        if queue.blocking_send(Msg { at: clock.now(), body }).is_err() {
            return;
        }
    }
}

pub(crate) fn listen_for_continue() -> io::Result<Signal> {
    signal(SignalKind::from_raw(rustix::process::Signal::CONT.as_raw()))
}

async fn await_after<T>(time: Instant, future: impl Future<Output = T>) -> T {
    sleep_until(time).await;
    future.await
}

/// Receives the simulator's next batch of output. Never returns if there is no simulation.
async fn next_simulation_batch(batches: &mut Option<mpsc::Receiver<SimulationBatch>>) -> Option<SimulationBatch> {
    match batches {
        Some(batches) => batches.recv().await,
        None => std::future::pending().await,
    }
}

/// Returns true if the message requires a redraw. A status that repeats the previous one does not: the screen is still
/// correct as of the time shown in its header.
pub(crate) fn changes_screen(model: &Model, body: &Body) -> bool {
    // A single new sample of metrics only moves the graphs of the queues view. Ignore it in other views, so that an
    // idle cluster causes no redraws.
    if let Body::Journal(page) = body
        && matches!(&page.records[..], [record] if record.figures.is_some())
    {
        return model.view == View::Queues;
    }
    let Body::Node(slot, node_msg) = body else { return true };
    // While the past is shown, messages from nodes only update the live state, which is not on screen.
    if model.playback.is_some() {
        return false;
    }
    let before = model.live.node(*slot).filter(|node| node.live()).and_then(Node::last_status);
    match (node_msg, before) {
        // The picture schedules its own frames while messages are in flight.
        (NodeMsg::Sent(_), _) => false,
        (NodeMsg::Status(status), Some(before)) => !status.has_only_aged(before),
        _ => true,
    }
}

/// Merges the latest statuses and the queued messages into the order in which the model must apply them.
///
/// A status normally goes first: if it accounts for observations that are still queued, the model holds it back until
/// they arrive. But a status must not overtake the snapshot that opens its stream, or the model would attribute it to
/// the previous stream and process.
pub(crate) fn merge_in_order(live: &World, statuses: Vec<Msg>, queue: Vec<Msg>) -> Vec<Msg> {
    let reopened = |msg: &Msg| match &msg.body {
        Body::Node(slot, NodeMsg::Snapshot(_)) => Some(*slot),
        _ => None,
    };
    let reopened: BTreeSet<Slot> = queue.iter().filter_map(reopened).collect();
    let is_open = |slot: &Slot| !reopened.contains(slot) && live.node(*slot).is_some_and(Node::connected);
    let goes_first = |msg: &Msg| matches!(&msg.body, Body::Node(slot, _) if is_open(slot));
    let (before_queue, after_queue): (Vec<Msg>, Vec<Msg>) = statuses.into_iter().partition(goes_first);
    before_queue.into_iter().chain(queue).chain(after_queue).collect()
}

pub(crate) struct EventLoop {
    pub(crate) model: Model,
    pub(crate) screen: Screen,
    /// The connections to the cluster. `None` if the console shows a recording or a simulation.
    pub(crate) rpc: Option<Rpc>,
    /// The simulator's output, if the console shows a simulation.
    pub(crate) batches: Option<mpsc::Receiver<SimulationBatch>>,
    pub(crate) inbox: mpsc::Receiver<Msg>,
    /// Key presses have their own queue, so that they never wait behind messages from nodes.
    pub(crate) keys: mpsc::Receiver<Msg>,
    pub(crate) sender: EventSender,
    pub(crate) signals: Signals,
    /// Fires when the process is continued after being suspended.
    pub(crate) continued: Signal,
    /// Completes when the terminal's input ends.
    pub(crate) input_gone: oneshot::Receiver<()>,
    /// The recording in progress, if any.
    pub(crate) writer: Option<Writer>,
    pub(crate) console_args: ConsoleArgs,
}

impl EventLoop {
    /// Runs the loop until the console exits. Keys are handled immediately. Messages from nodes are batched every
    /// [`NODE_BATCH_INTERVAL`], so that the loop does not wake up for each message.
    pub(crate) async fn run(&mut self) -> anyhow::Result<End> {
        let [mut last_frame, mut last_taken, mut last_tick] = [Instant::now(); 3];
        self.draw()?;
        let mut changed = false;
        loop {
            let mut batch = Vec::new();
            let mut queue = Vec::new();
            let mut urgent = false;
            let due = last_taken + NODE_BATCH_INTERVAL;
            let tick_interval = self.model.tick_interval();
            // Sleep until there is input, a batch from the nodes, a tick, a frame to draw, or a signal.
            tokio::select! {
                Some(msg) = self.keys.recv() => batch.push(msg),
                Some(msg) = await_after(due, self.inbox.recv()) => queue.push(msg),
                () = await_after(due, self.sender.newest.changed()) => {}
                Some(simulated) = next_simulation_batch(&mut self.batches), if playback::needs_simulation(&self.model) => {
                    batch.push(self.msg(Body::SimulationBatch(Box::new(simulated))));
                }
                () = sleep_until(last_tick + tick_interval.unwrap_or_default()), if tick_interval.is_some() => {}
                () = sleep_until(last_frame + self.model.frame_interval()), if changed => {}
                _ = self.continued.recv() => {
                    self.screen.resume()?;
                    urgent = true;
                }
                _ = self.signals.next() => return Ok(End::Forced),
                _ = &mut self.input_gone => bail!("the terminal's input ended"),
            }
            // Drain the queues, up to a limit so that a busy cluster cannot keep us here.
            last_taken = Instant::now();
            let statuses = self.sender.newest.take();
            while queue.len() < QUEUE_MAX + KEYS_MAX
                && let Ok(msg) = self.keys.try_recv().or_else(|_| self.inbox.try_recv())
            {
                queue.push(msg);
            }
            batch.extend(merge_in_order(&self.model.live, statuses, queue));
            // Ticks have their own timer, so that a busy cluster's stream of messages and frames cannot affect them.
            if tick_interval.is_some_and(|every| self.model.playing() || last_tick.elapsed() >= every) {
                last_tick = Instant::now();
                urgent |= self.model.playback.is_none() && self.model.is_picture_moving();
                batch.push(self.msg(Body::Tick));
            }
            // Apply the messages and run their effects. User input makes the next frame urgent.
            'batch: for mut msg in batch {
                // Use the current size rather than the event's: we may already have drawn at the new size.
                if let Body::Resize(columns, rows) = &mut msg.body {
                    let size = self.screen.size()?;
                    *columns = size.width;
                    *rows = size.height;
                }
                if cfg!(debug_assertions) {
                    panic_if_asked(&msg.body);
                }
                urgent |= matches!(
                    msg.body,
                    Body::Key(_) | Body::Paste(_) | Body::Resize(..) | Body::Wheel(_) | Body::Click(..)
                );
                changed = changed || changes_screen(&self.model, &msg.body);
                for effect in update(&mut self.model, msg) {
                    match effect {
                        Effect::Quit => return Ok(End::Quit),
                        Effect::Edit(text) => {
                            if let Some(end) = self.edit(text).await? {
                                return Ok(end);
                            }
                        }
                        // Discard the rest of the batch, which belongs to the previous cluster.
                        Effect::Context(name) if self.switch_context(&name).await => break 'batch,
                        effect => self.execute(effect).await?,
                    }
                }
            }
            changed |= self.simulate();
            // Tell the node tasks what the screen now needs: how often to poll the keys, and which group to watch.
            if let Some(rpc) = &self.rpc {
                rpc.set_key_poll_interval(self.model.key_poll_interval());
                // Every command and read of this process waits while time is stopped.
                let live = &self.model.live;
                cluster_time::follow_nodes(live.has_clock().then(|| live.clock.newest()));
            }
            self.sender.select(self.model.live.selected);
            self.record();
            // Draw input immediately. Other changes wait for the frame interval.
            if urgent || (changed && last_frame.elapsed() >= self.model.frame_interval()) {
                self.draw()?;
                last_frame = Instant::now();
                changed = false;
            }
        }
    }

    /// Switches to the cluster of the named context. If that is not possible, shows the reason and returns false.
    async fn switch_context(&mut self, name: &str) -> bool {
        let console_args =
            ConsoleArgs { context: Some(name.to_owned()), hint: None, ledger: None, ..self.console_args.clone() };
        let (sender, inbox) = streams::sender();
        let sender = EventSender { clock: self.sender.clock, ..sender };
        let target = match self.model.pending.values().next() {
            Some(pending) => Err(format!("{} still runs: see :commands", pending.title)),
            None if self.model.recording.is_some() => Err("this cluster is being recorded: stop that first".into()),
            None => settings::target(&console_args),
        };
        let (rpc, target) =
            match target.and_then(|target| Ok((Rpc::open(&target, &sender).map_err(|e| e.to_string())?, target))) {
                Ok(opened) => opened,
                Err(why) => {
                    self.notice(Err(io::Error::other(why)));
                    return false;
                }
            };
        if let Some(before) = self.rpc.replace(rpc) {
            before.close().await;
        }
        let new = settings::model(Some(&target), &console_args, sender.clock.now());
        // Start from a fresh model, but keep the appearance, the mouse setting and the command history.
        let Model { skin, mouse, command_history, .. } = std::mem::replace(&mut self.model, new);
        self.model.skin = skin;
        self.model.mouse = mouse;
        self.model.command_history = command_history;
        self.sender = sender;
        self.inbox = inbox;
        self.writer = None;
        true
    }

    /// Draws a frame and records its layout, which later input is interpreted against.
    fn draw(&mut self) -> io::Result<()> {
        let mut area = Rect::ZERO;
        let mut drawn = Drawn::default();
        self.screen.draw(|frame| {
            area = frame.area();
            drawn = views::draw(&self.model, frame);
        })?;
        self.model.set_screen_size(area.width, area.height);
        self.model.last_frame = drawn;
        Ok(())
    }

    /// Applies simulator output for as long as playback needs more, but for at most one frame's time so that keys stay
    /// responsive. Returns true if any output was applied.
    fn simulate(&mut self) -> bool {
        let until = Instant::now() + FRAME;
        let mut any = false;
        while playback::needs_simulation(&self.model)
            && Instant::now() < until
            && let Some(simulated) = self.batches.as_mut().and_then(|batches| batches.try_recv().ok())
        {
            let msg = self.msg(Body::SimulationBatch(Box::new(simulated)));
            update(&mut self.model, msg);
            any = true;
        }
        any
    }

    fn msg(&self, body: Body) -> Msg {
        Msg { at: self.sender.clock.now(), body }
    }

    /// Runs an effect on the terminal or on local files. Passes any other effect to [`Rpc`].
    async fn execute(&mut self, effect: Effect) -> io::Result<()> {
        match effect {
            Effect::Suspend => self.suspend().await?,

            Effect::Repaint => self.screen.repaint()?,
            Effect::Mouse(on) => self.screen.mouse(on)?,
            Effect::Copy(text) => {
                self.screen.copy(&text)?;
                copy_to_tmux(text);
            }
            Effect::Screenshot => {
                let mut buffer = Buffer::empty(self.screen.size()?);
                views::render(&self.model, buffer.area, &mut buffer);
                let theme = self.model.skin.theme;
                let written = screenshot::write(buffer, theme, Path::new("."), self.sender.clock.now().unix_ms);
                self.notice(written.map(|path| format!("screen written to {}, .ansi and .svg", path.display())));
            }
            Effect::Record(true) => {
                let path = PathBuf::from(format!("raftdeck-{}.jsonl", self.sender.clock.now().unix_ms));
                match Writer::begin(&path, &self.model.live, &self.model.history) {
                    Ok(writer) => {
                        self.model.recording = Some(path.display().to_string());
                        self.writer = Some(writer);
                        self.notice(Ok(format!("recording to {}; R ends it", path.display())));
                    }
                    Err(e) => self.notice(Err(e)),
                }
            }
            Effect::Record(false) => {
                if let Some(writer) = self.writer.take() {
                    let path = raftdeck_text::shell_path(&writer.path);
                    self.notice(Ok(format!("recorded; to replay: raftdeck replay {path}")));
                }
            }
            effect => {
                if let Some(rpc) = &self.rpc {
                    rpc.start(effect);
                }
            }
        }
        Ok(())
    }

    fn notice(&mut self, outcome: io::Result<String>) {
        self.apply_now(Body::Notice(outcome.map_err(|e| clean(&e.to_string()))));
    }

    /// Applies a message to the model immediately, without going through the queue.
    fn apply_now(&mut self, body: Body) {
        let msg = self.msg(body);
        for effect in update(&mut self.model, msg) {
            if let Some(rpc) = &self.rpc {
                rpc.start(effect);
            }
        }
    }

    /// Appends new facts to the recording. An error, such as a full disk, stops the recording but not the console.
    fn record(&mut self) {
        if let Some(Err(e)) = self.writer.as_mut().map(|writer| writer.follow(&self.model.history)) {
            self.writer = None;
            self.model.recording = None;
            self.notice(Err(io::Error::other(format!("the recording ends here: {e}"))));
        }
    }

    /// Hands the terminal to the editor until the editor exits. Returns `Some` if a signal told the console to exit
    /// meanwhile.
    async fn edit(&mut self, text: String) -> io::Result<Option<End>> {
        signals::ignore_interrupt(true);
        terminal::leave();
        let editing = async {
            let edited = tokio::task::spawn_blocking(move || editor::edit(&text)).await;
            sleep(SIGNAL_DELAY).await;
            edited
        };
        let edited = self.signals.or("the editor", editing).await;
        signals::ignore_interrupt(false);
        let Ok(edited) = edited else { return Ok(Some(End::Forced)) };
        self.screen.resume()?;
        self.apply_now(match edited {
            Ok(text) => Body::Edited(text),
            Err(error) => Body::Notice(Err(clean(&format!("{error:#}; the field is unchanged")))),
        });
        Ok(None)
    }

    /// Suspends the process until the shell resumes it. Without job control, returns at once.
    async fn suspend(&mut self) -> io::Result<()> {
        self.screen.suspend()?;
        // A timeout means that the process was never stopped.
        let _ = timeout(Duration::from_secs(1), self.continued.recv()).await;
        self.screen.resume()
    }
}

/// Test hook for checking that a panic restores the terminal; debug builds only. If `RAFTDECK_TEST_PANIC` is set, F12
/// panics: in the event loop if the value is `here`, and otherwise on another thread.
fn panic_if_asked(body: &Body) {
    let Body::Key(KeyEvent { code: KeyCode::F(12), .. }) = body else { return };
    match std::env::var("RAFTDECK_TEST_PANIC").as_deref() {
        Ok("here") => panic!("asked to"),
        Ok(_) => drop(std::thread::spawn(|| panic!("asked to")).join()),
        Err(_) => {}
    }
}

/// Inside tmux, also copies the text to tmux's paste buffer, because tmux may be configured not to forward OSC 52.
fn copy_to_tmux(text: String) {
    if std::env::var_os("TMUX").is_none() {
        return;
    }
    tokio::task::spawn_blocking(move || {
        let mut load = Command::new("tmux");
        load.args(["load-buffer", "-"]).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        // Errors are ignored, since the text has already been sent to the terminal.
        if let Ok(mut child) = load.spawn() {
            if let Some(mut pipe) = child.stdin.take() {
                let _ = pipe.write_all(text.as_bytes());
            }
            let _ = child.wait();
        }
    });
}
