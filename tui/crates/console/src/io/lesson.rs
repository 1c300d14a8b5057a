//! Runs a lesson on the console's cluster or in the simulator. On a real cluster, a *runner* executes the lesson's
//! script step by step, as the user (the *reader*) advances. It has its own thread, because it spends most of its time
//! blocked.
//!
//! Invariant: the runner changes the cluster only when the reader advances. The reader can use all of the console's
//! keys, so each step first checks that the cluster is still as the previous step left it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, bail};
use raftdeck_admin::{
    command::verbs::Verbs,
    connect::Target,
    scenario::{Interrupt, real::Real, state::State},
};
use raftdeck_cluster::history::simulation::Simulation;
use raftdeck_scenario::{
    action::ActionKind,
    lesson::Lesson,
    part::LessonLine,
    player::Player,
    statement::{Line, Statement},
};
use raftdeck_text::tone::Tone;
use tokio::runtime::Handle;

use super::streams::EventSender;
use crate::{
    model::{
        Model, Source,
        lesson::{LessonState, RunnerReport, RunnerRequest},
        msg::{Body, Msg},
    },
    update::{lesson, playback},
};

/// How long to let the nodes' reports reach the console, so that a text appears after the events it describes.
const REPORT_DELAY: Duration = Duration::from_millis(200);

/// Starts the lesson's runner. Dropping the returned `Interrupt` stops it.
pub(crate) fn start(
    target: &Target,
    verbs: Verbs,
    lesson: Lesson,
    sender: EventSender,
) -> (Interrupt, mpsc::Sender<RunnerRequest>) {
    let (requests, inbox) = mpsc::channel();
    let (interrupt, running) = Interrupt::new();
    let interrupted = Arc::clone(&running.interrupted);
    let world = Real::new(target.clone(), verbs, Arc::clone(&interrupted));
    let runtime = Handle::current();
    thread::spawn(move || {
        let (_running, _entered) = (running, runtime.enter()); // The lesson's clients need the runtime to connect.
        let player = Player::new(world);
        let runner = Runner {
            player,
            lesson,
            sender,
            states: Vec::new(),
            position: (0, 0),
            has_run_commands: false,
            interrupted,
        };
        runner.run(&inbox);
    });
    (interrupt, requests)
}

/// Simulates the whole lesson up front and shows its first page. The reader then navigates the recorded history.
pub(crate) async fn simulate(model: &mut Model, simulation: Simulation, lesson: &Lesson) -> anyhow::Result<()> {
    let mut stretches = super::simulator::start(&simulation).context("cannot simulate")?;
    let mut progress = LessonState::simulated(lesson);
    let mut first = stretches.recv().await.context("the simulation did not begin")?;
    // Separate the lesson's texts from the cluster's records. Only the latter go into the history.
    first.records.retain(|record| !progress.read(record));
    playback::open_simulation(model, simulation, first);
    while let Some(mut stretch) = stretches.recv().await {
        stretch.records.retain(|record| !progress.read(record));
        playback::add_simulator_output(model, stretch);
    }
    if let Source::Simulation(run) = &model.source
        && let Some((Tone::Bad, why)) = &run.ending
    {
        bail!("{why}");
    }
    model.lesson = Some(Box::new(progress));
    lesson::show_page(model, 0);
    Ok(())
}

fn starts_page(line: &Line) -> bool {
    matches!(
        line.command,
        Some(Statement::Lesson(LessonLine::Say(_) | LessonLine::Ask(_) | LessonLine::Answer(..) | LessonLine::Try(_)))
    )
}

struct Runner {
    player: Player<Real>,
    lesson: Lesson,
    sender: EventSender,
    /// The state of the cluster at the beginning of each step.
    states: Vec<State>,
    /// The index of the current step, and of its next line.
    position: (usize, usize),
    /// True once the current step has run commands, so the cluster may differ from the step's initial state.
    has_run_commands: bool,
    interrupted: Arc<AtomicBool>,
}

impl Runner {
    /// Sets up the cluster and begins the first step, then follows the reader's requests until the console exits.
    fn run(mut self, requests: &mpsc::Receiver<RunnerRequest>) {
        let setup = self.lesson.setup.clone();
        let mut done = setup.iter().try_for_each(|line| self.run_line(line));
        self.states.push(State::of(&mut self.player));
        done = done.and_then(|()| self.begin_step(0));
        loop {
            if let Err(why) = done {
                self.send(RunnerReport::Failed(why));
            }
            let Some(request) = self.next_request(requests) else { return };
            done = match request {
                RunnerRequest::Begin(step) => self.check(step).and_then(|()| self.begin_step(step)),
                // Once the step has run commands, the cluster no longer matches its saved state, so we skip the check.
                RunnerRequest::RunCommands if self.has_run_commands => self.run_commands(),
                RunnerRequest::RunCommands => self.check(self.position.0).and_then(|()| self.run_commands()),
                RunnerRequest::Restart(step) => self.restore(step).and_then(|()| self.begin_step(step)),
            };
        }
    }

    /// Waits for the reader's next request. Returns `None` once the console has exited.
    fn next_request(&self, requests: &mpsc::Receiver<RunnerRequest>) -> Option<RunnerRequest> {
        while !self.interrupted.load(Ordering::Relaxed) {
            match requests.recv_timeout(REPORT_DELAY) {
                Ok(request) => return Some(request),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
            }
        }
        None
    }

    /// Begins a step by sending its leading texts. The step's commands wait until the reader has read those.
    fn begin_step(&mut self, step: usize) -> Result<(), String> {
        let lines = &self.lesson.steps[step].lines;
        let is_text = |line: &Line| matches!(line.command, None | Some(Statement::Lesson(_) | Statement::Let(..)));
        let texts = lines.iter().take_while(|line| is_text(line)).count();
        self.position = (step, texts);
        self.has_run_commands = false;
        lines[..texts].to_vec().iter().try_for_each(|line| self.run_line(line))?;
        let lines = &self.lesson.steps[step].lines;
        match (texts < lines.len(), lines[..texts].iter().any(starts_page)) {
            (true, true) => self.send(RunnerReport::Ready),
            (true, false) => return self.run_commands(), // There is nothing to read first.
            (false, _) => self.end_step(step),
        }
        Ok(())
    }

    /// Finishes a step, saving the cluster's state for the next step to check or restore.
    fn end_step(&mut self, step: usize) {
        self.states.truncate(step + 1);
        self.states.push(State::of(&mut self.player));
        self.send(RunnerReport::Ended);
    }

    /// Runs the rest of the step. In slow motion, time stops while a page is read, so we return before the next command
    /// that follows a page and wait for the reader.
    fn run_commands(&mut self) -> Result<(), String> {
        let (step, next) = self.position;
        let lines = self.lesson.steps[step].lines[next..].to_vec();
        self.has_run_commands = true;
        let mut has_page = false;
        for (offset, line) in lines.iter().enumerate() {
            let action = line.command.as_ref().and_then(Statement::action);
            if has_page && action.is_some_and(|action| action != ActionKind::Comment) && self.lesson.is_slow_motion() {
                self.position = (step, next + offset);
                self.send(RunnerReport::Ready);
                return Ok(());
            }
            has_page |= starts_page(line);
            self.run_line(line)?;
        }
        self.end_step(step);
        Ok(())
    }

    /// Runs one line of the lesson. The error describes what happened instead of what the line expected.
    fn run_line(&mut self, line: &Line) -> Result<(), String> {
        let line = self.player.fill(line).map_err(|stop| stop.to_string())?;
        let Some(command) = line.command else { return Ok(()) };
        match &command {
            Statement::Cluster { .. } => return Ok(()),
            Statement::Lesson(part) => {
                self.send(RunnerReport::LessonLine(part.clone()));
                return Ok(());
            }
            Statement::Let(..) | Statement::Expect(_) => {}
            command => {
                self.send(RunnerReport::CommandStarted(line.text, command.action().unwrap_or(ActionKind::Request)));
            }
        }
        self.player.run(&command).map_err(|stop| stop.to_string())?;
        self.sender.retry.notify_waiters(); // Reconnect immediately in case the command started a node.
        if matches!(command, Statement::Until(..)) {
            thread::sleep(REPORT_DELAY);
        }
        Ok(())
    }

    /// Checks that the cluster is still as the previous step left it.
    fn check(&mut self, step: usize) -> Result<(), String> {
        // We only know the expected state if this runner finished the previous step.
        let Some(state) = self.states.get(step) else { return Ok(()) };
        state.compare(&State::of(&mut self.player))
    }

    /// Puts the cluster back into the state that it had at the beginning of the step.
    fn restore(&mut self, step: usize) -> Result<(), String> {
        let Some(state) = self.states.get(step) else { return Ok(()) };
        state.restore(&mut self.player).map_err(|stop| stop.to_string())
    }

    fn send(&self, report: RunnerReport) {
        // The queue is closed once the console has ended.
        let _ = self.sender.queue.blocking_send(Msg { at: self.sender.clock.now(), body: Body::Lesson(report) });
    }
}
