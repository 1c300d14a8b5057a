//! Scenarios and lessons outside of the simulator. The same files run on real clusters, judged by what the nodes report.

mod clients;
mod host;
pub mod library;
pub mod real;
pub mod state;
pub mod support;
pub mod throwaway;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::Duration,
};

use raftdeck_scenario::{
    player::Player,
    statement::{Line, Statement},
    world::Stop,
};
use raftdeck_shared::task;

use self::real::Real;
use crate::{command::verbs::Verbs, connect::Target};

/// An interrupted scenario ends within this time: its last command may wait for a node.
const END_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs the lines of a scenario on a real cluster. `report` gets each command before it runs. The error names the line, and what
/// was found instead. If this call is given up, the scenario ends before the next command.
pub async fn play(
    target: &Target,
    verbs: Verbs,
    lines: Vec<Line>,
    mut report: impl FnMut(&Line) + Send + 'static,
) -> Result<(), String> {
    let (_interrupt, running) = Interrupt::new();
    let mut player = Player::new(Real::new(target.clone(), verbs, Arc::clone(&running.interrupted)));
    let run = move || {
        let _running = running;
        lines.iter().try_for_each(|line| {
            let stopped = |stop: Stop| format!("line {}: {}: {stop}", line.number, line.text.trim());
            let line = player.fill(line).map_err(stopped)?;
            let Some(command) = line.command.as_ref().filter(|command| !matches!(command, Statement::Cluster { .. }))
            else {
                return Ok(());
            };
            report(&line);
            player.run(command).map(drop).map_err(stopped)
        })
    };
    task::spawn_blocking(run).await.map_err(|error| format!("the scenario crashed: {error}"))?
}

/// Ends a scenario when it is dropped, and waits for that: else the scenario might start a node after the others were stopped.
#[derive(Debug)]
pub struct Interrupt {
    interrupted: Arc<AtomicBool>,
    has_ended: mpsc::Receiver<()>,
}

/// Held by the thread of a scenario while it runs.
#[derive(Debug)]
pub struct Running {
    /// Set when the scenario is to end at once.
    pub interrupted: Arc<AtomicBool>,
    _ended: mpsc::Sender<()>,
}

impl Interrupt {
    pub fn new() -> (Interrupt, Running) {
        let (interrupted, (ended, has_ended)) = (Arc::new(AtomicBool::new(false)), mpsc::channel());
        (Interrupt { interrupted: Arc::clone(&interrupted), has_ended }, Running { interrupted, _ended: ended })
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.interrupted.store(true, Ordering::Relaxed);
        let _ = self.has_ended.recv_timeout(END_TIMEOUT); // It is closed at the end, or the time is over.
    }
}
