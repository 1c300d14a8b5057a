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
    part::Part,
    player::Player,
    statement::{Line, Statement},
};
use raftdeck_text::tone::Tone;
use tokio::runtime::Handle;

use super::streams::EventSender;
use crate::{
    model::{
        Model, Source,
        lesson::{LessonState, News, Order},
        msg::{Body, Msg},
    },
    update::{lesson, playback},
};

/// How long to let the nodes' reports reach the console, so that a text appears after the events it describes.
const SEEN_AFTER: Duration = Duration::from_millis(200);

/// Starts the lesson's runner. Dropping the returned `Interrupt` stops it.
pub(crate) fn start(
    target: &Target,
    verbs: Verbs,
    lesson: Lesson,
    sender: EventSender,
) -> (Interrupt, mpsc::Sender<Order>) {
    let (orders, inbox) = mpsc::channel();
    let (interrupt, running) = Interrupt::new();
    let interrupted = Arc::clone(&running.interrupted);
    let world = Real::new(target.clone(), verbs, Arc::clone(&interrupted));
    let runtime = Handle::current();
    thread::spawn(move || {
        let (_running, _entered) = (running, runtime.enter()); // The lesson's clients need the runtime to connect.
        let player = Player::new(world);
        let runner =
            Runner { player, lesson, sender, states: Vec::new(), begun: (0, 0), has_acted: false, interrupted };
        runner.run(&inbox);
    });
    (interrupt, orders)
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
        playback::take(model, stretch);
    }
    if let Source::Simulation(run) = &model.source
        && let Some((Tone::Bad, why)) = &run.ending
    {
        bail!("{why}");
    }
    model.lesson = Some(Box::new(progress));
    lesson::show(model, 0);
    Ok(())
}

/// Returns true if the line starts a new page of text.
fn is_page(line: &Line) -> bool {
    matches!(line.command, Some(Statement::Lesson(Part::Say(_) | Part::Ask(_) | Part::Answer(..) | Part::Try(_))))
}

struct Runner {
    player: Player<Real>,
    lesson: Lesson,
    sender: EventSender,
    /// The state of the cluster at the beginning of each step.
    states: Vec<State>,
    /// The index of the current step, and of its next line.
    begun: (usize, usize),
    /// True once the current step has run commands, so the cluster may differ from the step's initial state.
    has_acted: bool,
    interrupted: Arc<AtomicBool>,
}

impl Runner {
    /// Sets up the cluster and begins the first step, then follows the reader's orders until the console exits.
    fn run(mut self, orders: &mpsc::Receiver<Order>) {
        let setup = self.lesson.setup.clone();
        let mut done = setup.iter().try_for_each(|line| self.line(line));
        self.states.push(State::of(&mut self.player));
        done = done.and_then(|()| self.begin(0));
        loop {
            if let Err(why) = done {
                self.send(News::Wrong(why));
            }
            let Some(order) = self.next(orders) else { return };
            done = match order {
                Order::Begin(step) => self.check(step).and_then(|()| self.begin(step)),
                // Once the step has run commands, the cluster no longer matches its saved state, so we skip the check.
                Order::Act if self.has_acted => self.act(),
                Order::Act => self.check(self.begun.0).and_then(|()| self.act()),
                Order::Restart(step) => self.restore(step).and_then(|()| self.begin(step)),
            };
        }
    }

    /// Waits for the reader's next order. Returns `None` once the console has exited.
    fn next(&self, orders: &mpsc::Receiver<Order>) -> Option<Order> {
        while !self.interrupted.load(Ordering::Relaxed) {
            match orders.recv_timeout(SEEN_AFTER) {
                Ok(order) => return Some(order),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return None,
            }
        }
        None
    }

    /// Begins a step by sending its leading texts. The step's commands wait until the reader has read those.
    fn begin(&mut self, step: usize) -> Result<(), String> {
        let lines = &self.lesson.steps[step].lines;
        let is_text = |line: &Line| matches!(line.command, None | Some(Statement::Lesson(_) | Statement::Let(..)));
        let texts = lines.iter().take_while(|line| is_text(line)).count();
        self.begun = (step, texts);
        self.has_acted = false;
        lines[..texts].to_vec().iter().try_for_each(|line| self.line(line))?;
        let lines = &self.lesson.steps[step].lines;
        match (texts < lines.len(), lines[..texts].iter().any(is_page)) {
            (true, true) => self.send(News::Ready),
            (true, false) => return self.act(), // There is nothing to read first.
            (false, _) => self.end(step),
        }
        Ok(())
    }

    /// Finishes a step, saving the cluster's state for the next step to check or restore.
    fn end(&mut self, step: usize) {
        self.states.truncate(step + 1);
        self.states.push(State::of(&mut self.player));
        self.send(News::Ended);
    }

    /// Runs the rest of the step. In slow motion, time stops while a page is read, so we return before the next command
    /// that follows a page and wait for the reader.
    fn act(&mut self) -> Result<(), String> {
        let (step, next) = self.begun;
        let lines = self.lesson.steps[step].lines[next..].to_vec();
        self.has_acted = true;
        let mut has_page = false;
        for (offset, line) in lines.iter().enumerate() {
            let action = line.command.as_ref().and_then(Statement::action);
            if has_page && action.is_some_and(|action| action != ActionKind::Comment) && self.lesson.is_slow_motion() {
                self.begun = (step, next + offset);
                self.send(News::Ready);
                return Ok(());
            }
            has_page |= is_page(line);
            self.line(line)?;
        }
        self.end(step);
        Ok(())
    }

    /// Runs one line of the lesson. The error describes what happened instead of what the line expected.
    fn line(&mut self, line: &Line) -> Result<(), String> {
        let line = self.player.fill(line).map_err(|stop| stop.to_string())?;
        let Some(command) = line.command else { return Ok(()) };
        match &command {
            Statement::Cluster { .. } => return Ok(()),
            Statement::Lesson(part) => {
                self.send(News::Part(part.clone()));
                return Ok(());
            }
            Statement::Let(..) | Statement::Expect(_) => {}
            command => self.send(News::Acts(line.text, command.action().unwrap_or(ActionKind::Request))),
        }
        self.player.run(&command).map_err(|stop| stop.to_string())?;
        self.sender.retry.notify_waiters(); // Reconnect immediately in case the command started a node.
        if matches!(command, Statement::Until(..)) {
            thread::sleep(SEEN_AFTER);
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

    fn send(&self, news: News) {
        // The queue is closed once the console has ended.
        let _ = self.sender.queue.blocking_send(Msg { at: self.sender.clock.now(), body: Body::Lesson(news) });
    }
}
