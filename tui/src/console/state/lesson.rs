//! A lesson beside the views: its pages, and how far its reader is. It has no cluster: the lesson's runner (`io::lesson`) runs the
//! commands and sends what is to be read.
//!
//! The commands of a step run on while the reader reads. So each page keeps the moment that it is about, and the screen shows that
//! moment until the reader goes on; then time is played up to the next page.

use std::collections::BTreeSet;

use crossterm::event::{KeyCode, KeyEvent};
use raftdeck_sim::{ActionKind, Command, Lesson, Part};

use super::{Cmd, Fact, Model, NodeId, Pane, Record, Tone, View};
use crate::console::{Direction, Stop, playback};

/// What the reader wants of the runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Begin a step, if the cluster is as the step needs it.
    Begin(usize),
    /// Run the commands of the step; its first texts were read.
    Act,
    /// Put the cluster into the state that a step needs, and begin the step.
    Restart(usize),
}

/// What the runner reports.
#[derive(Clone, Debug)]
pub(crate) enum News {
    Part(Part),
    /// A command runs.
    Acts(String, ActionKind),
    /// The commands of the step wait for the reader.
    Ready,
    /// The step is over.
    Ended,
    /// The cluster is not as the step needs it, or a command has failed.
    Wrong(String),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Text {
    Say(String),
    Ask(String, Vec<(char, String)>),
    /// The right choice, why, and what the reader has guessed.
    Answer(char, String, Option<char>),
    Try(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) step: usize,
    pub(crate) text: Text,
    look: Option<(View, Option<Pane>, BTreeSet<NodeId>)>,
    /// The moment that it is about; none for the present.
    at_ms: Option<u64>,
    /// When the last commands before it began and had ended.
    acts: Option<(u64, u64)>,
    /// What these commands caused is shown event by event.
    replays: bool,
}

impl Page {
    /// The number of words to read.
    pub(crate) fn words(&self) -> usize {
        let count = |text: &str| text.split_whitespace().count();
        match &self.text {
            Text::Say(text) | Text::Answer(_, text, _) | Text::Try(text) => count(text),
            Text::Ask(question, choices) => {
                count(question) + choices.iter().map(|(_, text)| count(text)).sum::<usize>()
            }
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
enum Phase {
    #[default]
    Busy,
    Ready,
    Ended,
    Wrong(String),
}

/// How far the reader is.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    pub(crate) title: String,
    pub(crate) steps: Vec<String>,
    pages: Vec<Page>,
    /// The page that is shown; none before the first.
    at: Option<usize>,
    phase: Phase,
    /// The step that runs.
    step: usize,
    /// The step has run a command.
    has_acted: bool,
    /// The next page is shown as soon as time has come to it.
    turns: bool,
    /// Events are gone through until this time.
    replays_to: Option<u64>,
    /// The reader explores freely: the console shows the present, and all its keys work.
    pub(crate) is_free: bool,
    /// Esc was pressed once.
    leaves: bool,
    guess: Option<char>,
    look: Option<(View, Option<Pane>, BTreeSet<NodeId>)>,
    /// When the commands since the last text began.
    acts_since: Option<u64>,
    acts: Option<(u64, u64)>,
    /// It was simulated to its end before the reader began.
    pub(crate) is_simulated: bool,
    /// One of its pages points at the keys view.
    pub(crate) shows_keys: bool,
}

impl Progress {
    pub(crate) fn new(lesson: &Lesson) -> Progress {
        Progress {
            title: lesson.title.clone(),
            steps: lesson.steps.iter().map(|step| step.name.clone()).collect(),
            pages: Vec::new(),
            at: None,
            phase: Phase::Busy,
            step: 0,
            has_acted: false,
            turns: true,
            replays_to: None,
            is_free: false,
            leaves: false,
            guess: None,
            look: None,
            acts_since: None,
            acts: None,
            is_simulated: false,
            shows_keys: lesson.steps.iter().flat_map(|step| &step.lines).any(|line| {
                matches!(&line.command, Some(Command::Lesson(Part::Look { view, .. })) if view == View::Keys.name())
            }),
        }
    }

    /// A lesson in the simulator, before [`Progress::read`] has taken its lines.
    pub(crate) fn simulated(lesson: &Lesson) -> Progress {
        Progress { is_simulated: true, phase: Phase::Ended, has_acted: true, ..Progress::new(lesson) }
    }

    /// Takes a line of a simulated lesson. Returns false if it is not for the reader, but for the cluster.
    pub(crate) fn read(&mut self, record: &Record) -> bool {
        let Fact::Script { text, action } = &record.fact else { return false };
        let at_ms = record.at.run_ms;
        match (Part::parse(text), action) {
            (None, _) if text.is_empty() => {} // Only time passes.
            (Some(Part::Step(_)), _) => self.step += usize::from(!self.pages.is_empty()),
            (Some(part), _) => self.add(part, at_ms),
            (None, ActionKind::Comment | ActionKind::Check) => {}
            (None, _) => {
                self.acts_since.get_or_insert(at_ms);
                return false;
            }
        }
        true
    }

    pub(crate) fn page(&self) -> Option<&Page> {
        self.pages.get(self.at?)
    }

    pub(crate) fn wrong(&self) -> Option<&str> {
        if let Phase::Wrong(why) = &self.phase { Some(why) } else { None }
    }

    /// The step that is shown, from 1.
    pub(crate) fn step(&self) -> usize {
        self.page().map_or(self.step, |page| page.step) + 1
    }

    /// Whether the next page has to wait: for a command, or for the time that is played.
    pub(crate) fn waits(&self) -> bool {
        self.turns
    }

    /// Whether each step shows the next event.
    pub(crate) fn replays(&self) -> bool {
        self.replays_to.is_some()
    }

    /// Whether the last page is shown.
    pub(crate) fn is_over(&self) -> bool {
        self.at.is_some_and(|at| at + 1 == self.pages.len()) && self.phase == Phase::Ended && !self.replays()
    }

    pub(crate) fn guess(&self) -> Option<char> {
        self.guess
    }

    /// Whether the page points at a node.
    pub(crate) fn lights(&self, node: Option<NodeId>) -> bool {
        let look = self.page().and_then(|page| page.look.as_ref()).filter(|_| !self.is_free);
        look.is_some_and(|(_, _, nodes)| node.is_some_and(|node| nodes.contains(&node)))
    }

    /// The keys of the lesson, for the footer.
    pub(crate) fn keys(&self) -> Vec<(String, &'static str)> {
        let key = |key: &str, what| (key.to_owned(), what);
        if self.is_free {
            return vec![key("esc", "back to the lesson")];
        }
        if self.wrong().is_some() {
            return vec![key("r", "restart this step"), key("x", "look around"), key("esc", "leave")];
        }
        let next = match (self.replays_to, self.turns) {
            (Some(_), _) => "next event",
            (None, true) => "skip",
            (None, false) => "next",
        };
        let has_ended = self.is_over() && self.step() >= self.steps.len();
        let mut keys = if has_ended { Vec::new() } else { vec![key("space", next)] };
        if let Some(Page { text: Text::Ask(_, choices), .. }) = self.page() {
            let letters: Vec<String> = choices.iter().map(|(letter, _)| letter.to_string()).collect();
            keys.push((letters.join(" "), "guess"));
        }
        // `b` goes back, too, but on a question it is a guess.
        keys.push(key("backspace", "back"));
        let free = if self.is_simulated { "look around" } else { "try it yourself" };
        keys.extend([key("s", "replay"), key("x", free), key("esc", "leave"), key("?", "all keys")]);
        keys
    }
}

/// Takes what the runner reports.
pub(crate) fn take(model: &mut Model, news: News) {
    let now_ms = model.now.run_ms;
    let is_replay = matches!(news, News::Part(Part::Replay));
    if let News::Acts(text, action) = &news {
        model.add_fact(Fact::Script { text: text.clone(), action: *action });
    }
    let Some(lesson) = model.lesson.as_mut() else { return };
    match news {
        News::Acts(..) => {
            // What prepares the cluster belongs to no step.
            lesson.has_acted = !lesson.pages.is_empty();
            lesson.acts_since.get_or_insert(now_ms);
        }
        News::Ready => lesson.phase = Phase::Ready,
        News::Ended => lesson.phase = Phase::Ended,
        News::Wrong(why) => (lesson.phase, lesson.turns) = (Phase::Wrong(why), false),
        News::Part(part) => lesson.add(part, now_ms),
    }
    turn(model);
    // It may have come after its page was shown.
    if is_replay && model.lesson.as_ref().is_some_and(|lesson| lesson.at.is_some_and(|at| at + 1 == lesson.pages.len()))
    {
        replay(model);
    }
}

impl Progress {
    fn add(&mut self, part: Part, now_ms: u64) {
        if let Some(since_ms) = self.acts_since.take() {
            self.acts = Some((since_ms, now_ms));
        }
        let text = match part {
            Part::Title(_) | Part::Simulated(_) | Part::Step(_) => return,
            Part::Look { view, pane, nodes } => {
                let view = View::ALL.into_iter().find(|known| known.name() == view).unwrap_or_default();
                let pane = Pane::ALL.into_iter().find(|known| Some(known.title().to_lowercase()) == pane);
                self.look = Some((view, pane, nodes.into_iter().collect()));
                return;
            }
            Part::Choice(letter, choice) => {
                if let Some(Page { text: Text::Ask(_, choices), .. }) = self.pages.last_mut() {
                    choices.push((letter, choice));
                }
                return;
            }
            Part::Replay => {
                if let Some(page) = self.pages.last_mut() {
                    page.replays = true;
                }
                return;
            }
            Part::Say(text) => Text::Say(text),
            Part::Ask(text) => Text::Ask(text, Vec::new()),
            Part::Answer(letter, why) => Text::Answer(letter, why, None),
            Part::Try(text) => Text::Try(text),
        };
        // As long as the step has not acted, it is about the present.
        let at_ms = self.has_acted.then_some(now_ms);
        let page = Page { step: self.step, text, look: self.look.clone(), at_ms, acts: self.acts, replays: false };
        self.pages.push(page);
    }
}

/// Shows the next page if there is one, and if time has come to it.
pub(crate) fn turn(model: &mut Model) {
    let shown_ms = model.playback.as_ref().map(|playback| playback.at_ms());
    let Some(lesson) = model.lesson.as_mut().filter(|lesson| lesson.turns && !lesson.is_free) else { return };
    let next = lesson.at.map_or(0, |at| at + 1);
    let Some(page) = lesson.pages.get(next) else { return };
    if page.at_ms.is_none_or(|at_ms| shown_ms.is_none_or(|shown_ms| shown_ms >= at_ms)) {
        show(model, next);
    }
}

/// Shows a page with the moment and the place that it is about.
pub(crate) fn show(model: &mut Model, at: usize) {
    let Some(lesson) = model.lesson.as_mut() else { return };
    (lesson.at, lesson.turns, lesson.replays_to, lesson.is_free) = (Some(at), false, None, false);
    let Some(page) = lesson.pages.get_mut(at) else { return };
    match &mut page.text {
        Text::Ask(..) => lesson.guess = None,
        Text::Answer(_, _, guessed) => *guessed = guessed.or(lesson.guess),
        Text::Say(_) | Text::Try(_) => {}
    }
    let (at_ms, replays, look) = (page.at_ms, page.replays, page.look.clone());
    if let Some((view, pane, nodes)) = look {
        model.view = view;
        model.focus = pane.unwrap_or_default();
        let first = model.live.nodes.iter().position(|node| node.id.is_some_and(|id| nodes.contains(&id)));
        model.cursor = first.unwrap_or(model.cursor);
    }
    go(model, at_ms);
    if replays {
        replay(model);
    }
}

/// Shows a moment of the past, or the present.
fn go(model: &mut Model, at_ms: Option<u64>) {
    match at_ms {
        Some(at_ms) => {
            playback::to(model, at_ms);
            playback::hold(model);
        }
        None => model.playback = None,
    }
}

/// Goes back to where the last commands began, or to the first campaign after that if the view is about elections. From there
/// on, each step shows the next event.
fn replay(model: &mut Model) {
    let acts = model.lesson.as_ref().and_then(|lesson| lesson.page()?.acts);
    let Some((since_ms, until_ms)) = acts else { return };
    go(model, Some(since_ms));
    if model.view == View::Election && playback::is_followed(model, Stop::CAMPAIGN, until_ms) {
        playback::jump(model, Direction::Forward, Stop::CAMPAIGN);
    }
    replay_to(model, until_ms);
}

/// What a step of a replay shows: among messages each one, else only what matters.
fn step_of(model: &Model) -> Stop {
    if model.view == View::Messages { Stop::OBSERVATION } else { Stop::EVENT }
}

/// Sets the end of a replay. There is none if no event is left.
fn replay_to(model: &mut Model, until_ms: u64) {
    let is_followed = playback::is_followed(model, step_of(model), until_ms);
    if let Some(lesson) = &mut model.lesson {
        lesson.replays_to = is_followed.then_some(until_ms);
    }
}

/// Goes on: to the next event, the next page, or the next step.
fn next(model: &mut Model) -> Vec<Cmd> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    if let Some(until_ms) = lesson.replays_to {
        playback::jump(model, Direction::Forward, step_of(model));
        replay_to(model, until_ms);
        return Vec::new();
    }
    let next = lesson.at.map_or(0, |at| at + 1);
    if next < lesson.pages.len() {
        let at_ms = lesson.pages[next].at_ms;
        // Once more: do not wait until time has come to it.
        if std::mem::replace(&mut lesson.turns, true) {
            show(model, next);
            return Vec::new();
        }
        turn(model);
        if let Some(at_ms) = at_ms.filter(|_| model.lesson.as_ref().is_some_and(|lesson| lesson.turns)) {
            playback::play_to(model, at_ms);
        }
        return Vec::new();
    }
    let order = match lesson.phase {
        Phase::Ready => Order::Act,
        Phase::Ended if lesson.step + 1 < lesson.steps.len() => Order::Begin(lesson.step + 1),
        Phase::Ended => {
            model.notify(Tone::Good, "The lesson is over. x: try it yourself   esc: leave");
            return Vec::new();
        }
        Phase::Busy | Phase::Wrong(_) => {
            let waits = lesson.phase == Phase::Busy;
            lesson.turns = waits;
            if waits && model.playback.is_some() && !model.playing() {
                playback::pause(model); // Plays on, up to the present, until there is a page.
            }
            return Vec::new();
        }
    };
    begin(model, order)
}

/// Gives an order, and shows the present until there is something to read.
fn begin(model: &mut Model, order: Order) -> Vec<Cmd> {
    let Some(lesson) = model.lesson.as_mut() else { return Vec::new() };
    (lesson.phase, lesson.turns, lesson.is_free) = (Phase::Busy, true, false);
    if let Order::Begin(step) | Order::Restart(step) = order {
        (lesson.step, lesson.has_acted) = (step, false);
        lesson.pages.retain(|page| page.step != step);
        lesson.at = lesson.pages.len().checked_sub(1);
    }
    model.playback = None;
    vec![Cmd::Lesson(order)]
}

/// Handles a key of the lesson. Returns none if the key means what it does without a lesson.
pub(crate) fn key(model: &mut Model, event: &KeyEvent) -> Option<Vec<Cmd>> {
    let lesson = model.lesson.as_mut()?;
    let has_left_once = std::mem::take(&mut lesson.leaves);
    if !event.modifiers.difference(crossterm::event::KeyModifiers::SHIFT).is_empty() {
        return None;
    }
    if lesson.is_free {
        if event.code != KeyCode::Esc {
            return None;
        }
        match lesson.at {
            Some(at) => show(model, at),
            None => lesson.is_free = false,
        }
        return Some(Vec::new());
    }
    let is_choice = |letter: char| match lesson.page().map(|page| &page.text) {
        Some(Text::Ask(_, choices)) => choices.iter().any(|(known, _)| *known == letter),
        _ => false,
    };
    Some(match event.code {
        KeyCode::Char(' ') => next(model),
        KeyCode::Char(letter) if is_choice(letter) => {
            lesson.guess = Some(letter);
            Vec::new()
        }
        KeyCode::Backspace | KeyCode::Char('b') => {
            if let Some(before) = lesson.at.and_then(|at| at.checked_sub(1)) {
                show(model, before);
            }
            Vec::new()
        }
        KeyCode::Char('r') if lesson.wrong().is_some() => {
            let step = lesson.step;
            begin(model, Order::Restart(step))
        }
        KeyCode::Char('s') => {
            replay(model);
            Vec::new()
        }
        KeyCode::Char('x') => {
            lesson.is_free = true;
            if !lesson.is_simulated {
                model.playback = None;
            }
            Vec::new()
        }
        KeyCode::Esc if has_left_once => vec![Cmd::Quit],
        KeyCode::Esc => {
            lesson.leaves = true;
            model.notify(Tone::Warn, "Press esc again to leave the lesson; its cluster is removed");
            Vec::new()
        }
        _ => return None,
    })
}
