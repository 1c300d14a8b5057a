//! The console: shows a cluster on one screen and runs commands on it.
//!
//! ```text
//!   node tasks --+--> queue --+                              +--> view(&Model) --> screen, at most 30 times a second
//!   commands ----+            +--> update(&mut Model, Msg)
//!   keys ------------> queue --+                              +--> commands --> tasks, which answer into the queue
//! ```
//!
//! - `update` depends only on the model and a message, which carries its own timestamp. `view` depends only on the
//!   model. Neither does IO, so replaying the same messages produces the same screens.
//! - Everything the cluster reports is stored in the `history` as timestamped records, called *facts*. This lets the
//!   console show the past and replay recordings.
//! - The event loop waits for a message, drains the queue, and draws if something changed. It never waits for the
//!   network. Key presses are drawn immediately, while messages from nodes are handled in batches, at most twenty times
//!   a second. An idle console draws nothing, and its header shows the time of the last change.
//! - A node that is down is shown as down. It never makes the console exit.
//!
//! The modules are layered on top of `raftdeck_cluster`, and each imports only the layers before it: `lists` declares
//! the lists, `model` holds the UI state, `update` changes the model, `views` draws it, and `io` has the event loop,
//! the network, the terminal and files.

pub mod io;
pub(crate) mod lists;
pub mod model;
pub mod style;
#[cfg(test)]
mod tests;
pub(crate) mod update;
mod views;

use std::{io::IsTerminal as _, path::Path};

use anyhow::{Context as _, bail};
use raftdeck_admin::{caller::Caller, connect::Target, signals::Signals};
use raftdeck_cluster::history::simulation::Simulation;
use raftdeck_cluster::{
    history::{
        recording::{self, Writer},
        simulation::SimulationBatch,
    },
    world::fact::Fact,
};
use raftdeck_scenario::lesson::Lesson;
use raftdeck_shared::task;
use tokio::sync::{mpsc, oneshot};

use crate::{
    io::{
        config,
        ending::{self, End},
        event_loop::{EventLoop, KEYS_MAX, listen_for_continue, read_keys},
        rpc::Rpc,
        settings::model,
        streams::{EventSender, sender},
        terminal::Screen,
    },
    model::{Model, lesson::LessonState, msg::Msg},
    update::{clock, playback, update},
};

pub use self::{
    io::{
        headless::Headless,
        settings::{ConsoleArgs, context},
    },
    style::theme::Theme,
};

/// If the event loop is still running this long after a signal, we assume it is blocked.
const STUCK_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

/// Runs the console until the operator quits, or SIGTERM, SIGHUP or SIGINT arrives. Restores the terminal before it returns.
pub async fn run(target: &Target, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    need_terminal("raftdeck watch")?;
    let (sender, inbox) = sender();
    let mut rpc = Rpc::open(target, &sender)?;
    if let Some(ledger) = &console_args.ledger {
        rpc.follow_ledger(ledger.clone());
    }
    open(model(Some(target), console_args, sender.clock.now()), Some(rpc), None, (sender, inbox), console_args).await
}

/// Opens the console on a cluster that was started for a lesson. The lesson's text appears below the views.
pub async fn learn(target: &Target, lesson: Lesson, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    let (sender, inbox) = sender();
    let mut model = model(Some(target), console_args, sender.clock.now());
    model.lesson = Some(Box::new(LessonState::new(&lesson)));
    let mut rpc = Rpc::open(target, &sender)?;
    let target = Target { caller: Caller::Silent, ..target.clone() };
    // Keep `_interrupt` alive until the console exits, because dropping it stops the lesson.
    let (_interrupt, requests) = io::lesson::start(&target, console_args.verbs.clone(), lesson, sender.clone());
    rpc.lesson = Some(requests);
    open(model, Some(rpc), None, (sender, inbox), console_args).await
}

/// Opens the console on a recording, and plays it from the beginning.
pub async fn replay(file: &Path, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    let records = recording::read(file).map_err(anyhow::Error::msg)?;
    need_terminal("raftdeck replay FILE --svg PICTURE")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    playback::open_recording(&mut model, records);
    open(model, None, None, (sender, inbox), console_args).await
}

/// Shows a simulation in the console. The operator controls its time.
pub async fn simulate(simulation: Simulation, console_args: &ConsoleArgs) -> anyhow::Result<()> {
    need_terminal("raftdeck sim, in a pipe")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    let mut batches = io::simulator::start(&simulation).context("cannot simulate")?;
    let first = batches.recv().await.context("the simulation did not begin")?;
    playback::open_simulation(&mut model, simulation, first);
    open(model, None, Some(batches), (sender, inbox), console_args).await
}

/// Runs a lesson on a simulated cluster, and shows it in the console.
pub async fn learn_simulated(
    simulation: Simulation,
    lesson: &Lesson,
    console_args: &ConsoleArgs,
) -> anyhow::Result<()> {
    need_terminal("raftdeck learn NAME --print")?;
    let (sender, inbox) = sender();
    let mut model = model(None, console_args, sender.clock.now());
    io::lesson::simulate(&mut model, simulation, lesson).await?;
    open(model, None, None, (sender, inbox), console_args).await
}

/// Records what the nodes report to a file, without a screen, until `until` completes or SIGINT, SIGTERM or SIGHUP
/// arrives. Returns the number of facts written and the number of nodes.
pub async fn record(target: &Target, file: &Path, until: impl Future<Output = ()>) -> anyhow::Result<(u64, usize)> {
    let (sender, mut inbox) = sender();
    sender.select(target.group);
    let rpc = Rpc::open(target, &sender)?;
    let mut signals = Signals::of(&target.caller).context("cannot listen for signals")?;
    let mut model = model(Some(target), &ConsoleArgs::default(), sender.clock.now());
    if let Some(group) = target.group {
        model.add_fact(Fact::Group(group));
    }
    let begun = Writer::begin(file, &model.live, &model.history);
    let mut writer = begun.with_context(|| format!("cannot write {}", file.display()))?;
    let mut until = std::pin::pin!(until);
    // Run the console's usual `update` on each message, and append the new facts to the file.
    loop {
        let mut batch = Vec::new();
        tokio::select! {
            Some(msg) = inbox.recv() => batch.push(msg),
            () = sender.newest.changed() => {}
            _ = signals.next() => break,
            () = &mut until => break,
        }
        batch.extend(sender.newest.take());
        for effect in batch.into_iter().flat_map(|msg| update(&mut model, msg)) {
            rpc.start(effect);
        }
        writer.follow(&model.history).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok((writer.written, model.live.nodes.len()))
}

/// Returns the key bindings as table rows, with the config file's overrides applied. If the config file has errors,
/// returns those instead.
pub fn keys(console_args: &ConsoleArgs) -> Result<Vec<[String; 4]>, Vec<String>> {
    let config = config::read(console_args.config.as_deref());
    if config.errors.is_empty() { Ok(config.keys.table(&console_args.verbs)) } else { Err(config.errors) }
}

/// Fails unless the console can use the terminal. The error suggests the command `instead`.
pub fn need_terminal(instead: &str) -> anyhow::Result<()> {
    if !std::io::stdout().is_terminal() || !std::io::stdin().is_terminal() {
        bail!("the console needs a terminal; without one, use: {instead}");
    }
    if std::env::var_os("TERM").is_some_and(|terminal| terminal == "dumb") {
        bail!("the console needs a terminal that can move its cursor, and TERM is dumb; use: {instead}");
    }
    Ok(())
}

/// Sets up the terminal and runs the event loop. `rpc` is set for a real cluster, and `batches` (the simulator's
/// output) for a simulation that is still running.
async fn open(
    model: Model,
    rpc: Option<Rpc>,
    batches: Option<mpsc::Receiver<SimulationBatch>>,
    (sender, inbox): (EventSender, mpsc::Receiver<Msg>),
    console_args: &ConsoleArgs,
) -> anyhow::Result<()> {
    let signals = Signals::listen().context("cannot listen for signals")?;
    let continued = listen_for_continue().context("cannot listen for signals")?;
    let mut screen = Screen::enter().context("cannot take the terminal")?;
    if model.mouse == Some(true) {
        screen.mouse(true)?;
    }
    let (gone, input_gone) = oneshot::channel();
    let (queue, keys) = mpsc::channel(KEYS_MAX);
    let clock = sender.clock;
    std::thread::spawn(move || read_keys(&queue, clock, gone));
    let stuck = task::spawn(end_if_stuck(Signals::listen().context("cannot listen for signals")?));
    let writer = None;
    let console_args = console_args.clone();
    let mut console = EventLoop {
        model,
        screen,
        rpc,
        batches,
        inbox,
        keys,
        sender,
        signals,
        continued,
        input_gone,
        writer,
        console_args,
    };
    let ended = console.run().await;
    // Restore the terminal first, so that the messages printed during shutdown stay visible.
    let EventLoop { mut model, screen, rpc, inbox, .. } = console;
    drop(screen);
    stuck.abort();
    // If we have slowed or stopped the cluster's clock, return it to normal speed.
    if let (Some(rpc), Some(setting)) = (&rpc, clock::release(&mut model)) {
        let _ = rpc.set_clock(setting).await; // If this fails, time resumes when the last setting expires.
    }
    ending::finish(model, inbox, ended.as_ref().copied().unwrap_or(End::Forced)).await;
    if let Some(rpc) = rpc {
        rpc.close().await;
    }
    ended.map(drop)
}

/// Exits the process if the event loop does not react to a signal. This happens when nothing reads the terminal: a
/// write blocks in the middle of a frame, and the loop never gets to see the signal.
async fn end_if_stuck(mut signals: Signals) {
    signals.next().await;
    tokio::time::sleep(STUCK_AFTER).await;
    std::process::exit(1);
}
