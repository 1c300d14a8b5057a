//! The console: shows a cluster on one screen and runs commands on it.
//!
//! ```text
//!   node tasks --+--> queue --+                              +--> view(&Model) --> screen, at most 30 times a second
//!   commands ----+            +--> update(&mut Model, Msg)
//!   keys ------------> queue --+                              +--> commands --> tasks, which answer into the queue
//! ```
//!
//! - `update` is a function of the model and a message that carries its own time; `view` is a function of the model.
//!   Neither does IO, so a list of messages gives the same screens again.
//! - Everything that came from outside is kept as facts (`history`), so the console can show the past and replay a recording.
//! - The loop waits for a message, takes all that are queued, and draws if something changed. It never waits for the network. The
//!   effect of a key is drawn at once; messages of nodes are taken at most twenty times a second. If nothing changes, nothing is
//!   drawn, and the header shows the time of the last change.
//! - A node that is down is shown as down; it never ends the console.
//!
//! Folders: `state` is what the nodes reported and what follows from it; `history` is the same at any time, and recordings;
//! `commands` are those of the operator; `views` draw; `input` has keys, lists and the palette; `io` has the event loop, the
//! network, the terminal and files.

mod commands;
mod history;
mod input;
mod io;
mod state;
#[cfg(test)]
mod tests;
mod views;

use std::{
    io::IsTerminal as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, bail};
use raftdeck_shared::{client::Client, cluster::BUILT_IN_HANDLERS};
use raftdeck_sim::Lesson;
use tokio::sync::{mpsc, oneshot};

use self::{
    history::recording::{self, Writer},
    input::config::{self, Config},
    io::{
        event_loop::{EventLoop, KEYS_MAX, QUEUE_MAX, continued, read_keys},
        rpc::Rpc,
        terminal::Screen,
    },
    state::{lesson::Progress, update::update},
    views::theme::{Glyphs, Skin},
};
// What several files of the console need.
use self::{
    commands::form::{Form, FormSpec},
    history::{Goal, Stop, playback},
    input::{Action, Binding, Direction, Field, Hidden, Keymap, Place, When, navigation},
    io::{Clock, Stretch},
    state::{
        Button, Cmd, Confirm, Conn, Dialog, Election, Fact, Filter, Index, Loss, Model, NEVER, Node, NodeId, Order,
        Pane, Record, Source, Stamp, Status, Term, View, World, event_text, lists,
    },
    views::{Tone, clean, span_ms, text::natural},
};
pub use self::{
    io::{headless::Headless, simulator::Simulation},
    views::theme::Theme,
};
// `raftdeck watch` follows the nodes as the console does.
pub(crate) use self::{
    io::{EventSender, streams::watch},
    state::{Body, Msg, NodeMsg, Slot, Time},
};
use crate::{
    cluster::{Caller, Member, Target},
    signals::Signals,
};

/// A loop that has not ended this long after a signal is blocked.
const STUCK_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

/// The options of the command line for the console. They win over the config file.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(next_help_heading = "Console")]
pub struct ConsoleArgs {
    /// View only: disable all actions
    #[arg(long, global = true)]
    pub read_only: bool,
    /// Colours: dark, light, colour-blind or mono
    #[arg(long, global = true, value_name = "THEME", value_parser = Theme::parse)]
    pub theme: Option<Theme>,
    /// Draw with ASCII characters only
    #[arg(long, global = true)]
    pub ascii: bool,
    /// Config file [default: ~/.config/raftdeck/console.toml]
    #[arg(long, global = true, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// Runs the console until the operator quits, or SIGTERM, SIGHUP or SIGINT arrives. Restores the terminal before it returns.
pub async fn run(target: &Target, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    need_terminal("raftdeck watch --plain")?;
    let (sender, inbox) = sender();
    let rpc = rpc(target, &sender)?;
    open(model(Some(target), console_args, sender.clock.now()), Some(rpc), None, sender, inbox).await
}

/// Opens the console on a cluster that was started for a lesson, with the lesson below the views.
pub async fn learn(target: &Target, lesson: Lesson, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    let (sender, inbox) = sender();
    let mut model = model(Some(target), console_args, sender.clock.now());
    model.lesson = Some(Box::new(Progress::new(&lesson)));
    let mut rpc = rpc(target, &sender)?;
    let target = Target { caller: Caller::Console, ..target.clone() };
    let (_interrupt, orders) = io::lesson::start(&target, lesson, sender.clone());
    rpc.lesson = Some(orders);
    open(model, Some(rpc), None, sender, inbox).await
}

pub async fn replay(file: &Path, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    let records = recording::read(file).map_err(anyhow::Error::msg)?;
    need_terminal("raftdeck replay FILE --svg PICTURE")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    playback::open_recording(&mut model, records);
    open(model, None, None, sender, inbox).await
}

/// Shows a simulation in the console. The operator controls its time.
pub async fn simulate(simulation: Simulation, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    need_terminal("raftdeck sim, in a pipe")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    let mut stretches = simulation.start().context("cannot simulate")?;
    let first = stretches.recv().await.context("the simulation did not begin")?;
    playback::open_simulation(&mut model, simulation, first);
    open(model, None, Some(stretches), sender, inbox).await
}

/// Shows a lesson in the simulator.
pub async fn learn_simulated(
    simulation: Simulation,
    lesson: &Lesson,
    console_args: &ConsoleArgs,
) -> anyhow::Result<()> {
    need_terminal("raftdeck learn NAME --print")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    io::lesson::simulate(&mut model, simulation, lesson).await?;
    open(model, None, None, sender, inbox).await
}

/// Records what the nodes report, without a screen, until SIGINT, SIGTERM, SIGHUP or `until` ends it. Returns the number of
/// facts and of nodes.
pub async fn record(target: &Target, file: &Path, until: impl Future<Output = ()>) -> anyhow::Result<(u64, usize)> {
    let (sender, mut inbox) = sender();
    sender.select(target.group);
    let rpc = rpc(target, &sender)?;
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    let mut model = model(Some(target), &ConsoleArgs::default(), sender.clock.now());
    if let Some(group) = target.group {
        model.add_fact(Fact::Group(group));
    }
    let begun = Writer::begin(file, &model.live, &model.history);
    let mut writer = begun.with_context(|| format!("cannot write {}", file.display()))?;
    let mut until = std::pin::pin!(until);
    loop {
        let mut batch = Vec::new();
        tokio::select! {
            Some(msg) = inbox.recv() => batch.push(msg),
            () = sender.newest.changed() => {}
            _ = signals.next() => break,
            () = &mut until => break,
        }
        batch.extend(sender.newest.take());
        for cmd in batch.into_iter().flat_map(|msg| update(&mut model, msg)) {
            rpc.start(cmd);
        }
        writer.follow(&model.history).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok((writer.written, model.live.nodes.len()))
}

/// Returns the page of all keys and its rows, with the changes of the config file; or the mistakes in that file.
pub fn keys(console_args: &ConsoleArgs) -> Result<(String, Vec<[String; 4]>), Vec<String>> {
    let config = config::read(console_args.config.as_deref());
    if config.mistakes.is_empty() { Ok((config.keys.page(), config.keys.table())) } else { Err(config.mistakes) }
}

pub(crate) fn need_terminal(instead: &str) -> anyhow::Result<()> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        bail!("the console needs a terminal; without one, use: {instead}");
    }
    if std::env::var_os("TERM").is_some_and(|terminal| terminal == "dumb") {
        bail!("the console needs a terminal that can move its cursor, and TERM is dumb; use: {instead}");
    }
    Ok(())
}

pub(crate) fn sender() -> (EventSender, mpsc::Receiver<Msg>) {
    let (queue, inbox) = mpsc::channel(QUEUE_MAX);
    (
        EventSender {
            queue,
            newest: Arc::default(),
            retry: Arc::default(),
            group: Default::default(),
            clock: Clock::start(),
        },
        inbox,
    )
}

/// Opens the channels and starts a task for each node, without waiting for any node.
fn rpc(target: &Target, sender: &EventSender) -> anyhow::Result<Rpc> {
    let jobs = Client::with_credentials(target.credentials.clone(), target.addresses())?;
    let rpc = Rpc::new(jobs, Some(Target { caller: Caller::Console, ..target.clone() }), sender.clone());
    for (at, api) in target.addresses().enumerate() {
        rpc.reach(Slot(at), &api);
    }
    Ok(rpc)
}

/// The model before any node was heard. Without a target, there is no cluster: it shows a recording or a simulation.
fn model(target: Option<&Target>, console_args: &ConsoleArgs, now: Time) -> Model {
    let Config { theme, ascii, mouse, read_only, keys, colors, mistakes } =
        config::read(console_args.config.as_deref());
    // The command line wins over NO_COLOR and a dumb terminal, and these over the config file.
    let found = match Theme::detect() {
        Theme::Mono => Theme::Mono,
        detected => theme.unwrap_or(detected),
    };
    let mut skin = Skin::new(console_args.theme.unwrap_or(found), Glyphs::choose(console_args.ascii || ascii));
    skin.own = colors;
    let file = target.and_then(|target| target.file.as_ref());
    let mut model = Model::new(file.map_or_else(String::new, |file| file.cluster_id.clone()), skin);
    model.now = now;
    if let Some(target) = target {
        (model.is_local, model.flags) = (target.folder.is_some(), target.flags.clone());
        for Member { id, name, api, .. } in &target.members {
            let name = clean(name.as_ref().unwrap_or(api));
            model.add_fact(Fact::Member { id: id.map(NodeId), name, api: api.clone() });
        }
    }
    let own_handlers = file.into_iter().flat_map(|file| file.handlers.keys().cloned());
    model.handlers = BUILT_IN_HANDLERS.map(str::to_owned).into_iter().chain(own_handlers).collect();
    model.read_only = console_args.read_only || read_only;
    (model.mouse, model.keys, model.notices) = (mouse, keys, mistakes);
    model
}

/// Sets up the terminal and runs the event loop.
async fn open(
    model: Model,
    rpc: Option<Rpc>,
    stretches: Option<mpsc::Receiver<Stretch>>,
    sender: EventSender,
    inbox: mpsc::Receiver<Msg>,
) -> anyhow::Result<()> {
    let signals = Signals::listen().context("cannot listen for signals")?;
    let continued = continued().context("cannot listen for signals")?;
    let mut screen = Screen::enter().context("cannot take the terminal")?;
    if model.mouse {
        screen.mouse(true)?;
    }
    let (gone, input_gone) = oneshot::channel();
    let (queue, keys) = mpsc::channel(KEYS_MAX);
    let clock = sender.clock;
    std::thread::spawn(move || read_keys(&queue, clock, gone));
    let stuck = tokio::spawn(end_if_stuck(Signals::listen().context("cannot listen for signals")?));
    let ended =
        EventLoop { model, screen, rpc, stretches, inbox, keys, sender, signals, continued, input_gone, writer: None }
            .run()
            .await;
    stuck.abort();
    ended
}

/// If nothing reads the terminal, a write blocks, and the loop cannot handle a signal in the middle of a frame. This ends the
/// process all the same.
async fn end_if_stuck(mut signals: Signals) {
    signals.next().await;
    tokio::time::sleep(STUCK_AFTER).await;
    std::process::exit(1);
}
