//! Runs scenarios and lessons on real clusters. A scenario is a script of faults, requests and expectations. We use the
//! same files as the simulator, but check the expectations against what the real nodes report.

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

/// How long to wait for an interrupted scenario to stop. Its current command may be waiting for a node.
const END_TIMEOUT: Duration = Duration::from_secs(20);

/// Plays a scenario's lines on a real cluster, calling `report` before each command. On failure, the error names the
/// line and what was found instead. Dropping the future stops the scenario before its next command.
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
            // Skip lines without a command, and the `cluster` line, since the cluster is already running.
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

/// Stops a scenario on drop, and waits for it. Otherwise the scenario could start a node after we stopped the rest.
#[derive(Debug)]
pub struct Interrupt {
    interrupted: Arc<AtomicBool>,
    has_ended: mpsc::Receiver<()>,
}

/// Held by the thread of a scenario while it runs.
#[derive(Debug)]
pub struct Running {
    /// Set when the scenario should stop immediately.
    pub interrupted: Arc<AtomicBool>,
    _ended: mpsc::Sender<()>,
}

impl Interrupt {
    pub fn new() -> (Interrupt, Running) {
        let interrupted = Arc::new(AtomicBool::new(false));
        let (ended, has_ended) = mpsc::channel();
        (Interrupt { interrupted: Arc::clone(&interrupted), has_ended }, Running { interrupted, _ended: ended })
    }
}

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.interrupted.store(true, Ordering::Relaxed);
        let _ = self.has_ended.recv_timeout(END_TIMEOUT); // Returns on disconnect or timeout.
    }
}
