//! The state of a lesson: its pages and the reader's progress. This module never touches the cluster. The runner
//! (`io::lesson`) runs the commands and sends us the texts. A lesson consists of *steps*. Each step runs some commands
//! and shows some *pages* of text to the user, whom we call the *reader*.
//!
//! In slow motion, the cluster's time stops while the reader reads. At normal speed and in the simulator, a step's
//! commands keep running. Each page therefore remembers the moment it describes, and the screen stays at that moment
//! until the reader advances. The history is then played up to the next page.

use std::collections::BTreeSet;

use raftdeck_cluster::world::fact::{Fact, Record};
use raftdeck_scenario::{
    action::ActionKind,
    lesson::Lesson,
    part::{JOB_VIEW, LessonLine},
    statement::Statement,
};
use raftdeck_shared::ids::NodeId;

use super::view::{Pane, View};

/// A request from the reader to the runner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RunnerRequest {
    /// Begin a step, if the cluster is in the state that the step expects.
    Begin(usize),
    /// Run the step's commands, now that its leading texts have been read.
    RunCommands,
    /// Put the cluster into the state that a step needs, and begin the step.
    Restart(usize),
}

/// What the runner reports.
#[derive(Clone, Debug)]
pub enum RunnerReport {
    LessonLine(LessonLine),
    CommandStarted(String, ActionKind),
    /// The runner is waiting for the reader before it runs the step's commands.
    Ready,
    Ended,
    /// The cluster is not in the expected state, or a command failed.
    Failed(String),
}

/// The content of a page: a statement, a multiple-choice question, its answer, or an invitation to experiment.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Text {
    Say(String),
    Ask(String, Vec<(char, String)>),
    /// The correct choice, the explanation, and the reader's guess.
    Answer(char, String, Option<char>),
    Try(String),
}

#[derive(Clone, Debug)]
pub(crate) struct Page {
    pub(crate) step: usize,
    pub(crate) text: Text,
    /// What to show with the page: the view, the pane to focus, and the nodes to highlight.
    pub(crate) layout: Option<(View, Option<Pane>, BTreeSet<NodeId>)>,
    /// Whether the picture follows the newest job.
    pub(crate) follows_job: bool,
    /// The moment that the page describes, or `None` for the present.
    pub(crate) at_ms: Option<u64>,
    /// The start and end times of the last commands before this page.
    pub(crate) command_times: Option<(u64, u64)>,
    /// Whether to replay the effects of those commands event by event.
    pub(crate) replays: bool,
}

impl Page {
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

/// What the runner is doing. Apart from `Busy`, the variants correspond to those of [`RunnerReport`].
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Phase {
    #[default]
    Busy,
    Ready,
    Ended,
    Failed(String),
}

/// The reader's progress through a lesson.
#[derive(Clone, Debug)]
pub(crate) struct LessonState {
    pub(crate) title: String,
    pub(crate) steps: Vec<String>,
    pub(crate) pages: Vec<Page>,
    /// The index of the current page, or `None` before the first page.
    pub(crate) page_index: Option<usize>,
    pub(crate) phase: Phase,
    /// The step that the runner is on.
    pub(crate) step: usize,
    pub(crate) has_run_commands: bool,
    /// True if the reader has asked for the next page. That page appears as soon as time reaches it.
    pub(crate) wants_next_page: bool,
    /// While replaying event by event, the time at which the replay ends.
    pub(crate) replay_until_ms: Option<u64>,
    /// True while the reader explores freely. The console then shows the present, and all its keys work.
    pub(crate) is_exploring: bool,
    /// True if the reader changed the cluster during this step without being invited to.
    pub(crate) is_altered: bool,
    /// True if Esc has been pressed once. A second press leaves the lesson.
    pub(crate) is_exit_armed: bool,
    /// The reader's answer to the latest question.
    pub(crate) guess: Option<char>,
    /// The [`Page::layout`] for the pages that are added next.
    layout: Option<(View, Option<Pane>, BTreeSet<NodeId>)>,
    /// The same for [`Page::follows_job`].
    follows_job: bool,
    /// When the commands since the last text began.
    pub(crate) commands_since_ms: Option<u64>,
    /// The [`Page::command_times`] for the pages that are added next.
    command_times: Option<(u64, u64)>,
    /// True if the whole lesson was simulated before the reader began.
    pub(crate) is_simulated: bool,
    /// True if the lesson runs on real nodes in slow motion, so that time stops while a page is read.
    pub(crate) stops_time: bool,
    /// True if any page shows the keys view.
    pub(crate) shows_keys: bool,
}

impl LessonState {
    pub(crate) fn new(lesson: &Lesson) -> LessonState {
        LessonState {
            title: lesson.title.clone(),
            steps: lesson.steps.iter().map(|step| step.name.clone()).collect(),
            pages: Vec::new(),
            page_index: None,
            phase: Phase::Busy,
            step: 0,
            has_run_commands: false,
            wants_next_page: true,
            replay_until_ms: None,
            is_exploring: false,
 is_altered: false,
            is_exit_armed: false,
            guess: None,
            layout: None,
            follows_job: false,
            commands_since_ms: None,
            command_times: None,
            is_simulated: false,
            stops_time: lesson.is_slow_motion(),
            shows_keys: lesson.steps.iter().flat_map(|step| &step.lines).any(|line| {
                matches!(&line.command, Some(Statement::Lesson(LessonLine::Look { view, .. })) if view == View::Keys.name())
            }),
        }
    }

    /// Creates the state for a simulated lesson. [`LessonState::read`] then adds its pages.
    pub(crate) fn simulated(lesson: &Lesson) -> LessonState {
        LessonState {
            is_simulated: true,
            stops_time: false,
            phase: Phase::Ended,
            has_run_commands: true,
            ..LessonState::new(lesson)
        }
    }

    /// Consumes a script line of a simulated lesson. Returns false if the record concerns the cluster rather than the
    /// reader, and so belongs in the history.
    pub(crate) fn read(&mut self, record: &Record) -> bool {
        let Fact::Script { text, action } = &record.fact else { return false };
        let at_ms = record.at.run_ms;
        match (LessonLine::parse(text), action) {
            (None, _) if text.is_empty() => {} // Only time passes.
            // The first step is number 0, so only later steps advance the counter.
            (Some(LessonLine::Step(_)), _) => self.step += usize::from(!self.pages.is_empty()),
            (Some(part), _) => self.add(part, at_ms),
            (None, ActionKind::Comment | ActionKind::Check) => {}
            (None, _) => {
                self.commands_since_ms.get_or_insert(at_ms);
                return false;
            }
        }
        true
    }

    pub(crate) fn page(&self) -> Option<&Page> {
        self.pages.get(self.page_index?)
    }

    pub(crate) fn failure(&self) -> Option<&str> {
        if let Phase::Failed(why) = &self.phase { Some(why) } else { None }
    }

    /// Returns the number of the step on screen, counting from 1.
    pub(crate) fn step(&self) -> usize {
        self.page().map_or(self.step, |page| page.step) + 1
    }

    /// Returns true if the next page is waiting for a command to finish or for playback to reach it.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wants_next_page
    }

    /// Returns true if advancing shows the next event rather than the next page.
    pub(crate) fn is_replaying(&self) -> bool {
        self.replay_until_ms.is_some()
    }

    /// Returns true if the current step has ended and its last page is on screen.
    pub(crate) fn is_over(&self) -> bool {
        self.page_index.is_some_and(|index| index + 1 == self.pages.len())
            && self.phase == Phase::Ended
            && !self.is_replaying()
    }

    pub(crate) fn guess(&self) -> Option<char> {
        self.guess
    }

    pub(crate) fn reader_has_changed_cluster(&mut self) {
        let is_invited = self.page().is_some_and(|page| matches!(page.text, Text::Try(_)));
        self.is_altered |= self.is_exploring && !is_invited;
    }

    pub(crate) fn highlights(&self, node: Option<NodeId>) -> bool {
        if self.is_exploring {
            return false;
        }
        let layout = self.page().and_then(|page| page.layout.as_ref());
        layout.is_some_and(|(_, _, nodes)| node.is_some_and(|node| nodes.contains(&node)))
    }

    /// Returns the lesson's keys and their labels, for the footer.
    pub(crate) fn keys(&self) -> Vec<(String, &'static str)> {
        let key = |key: &str, what| (key.to_owned(), what);
        if self.is_exploring {
            return vec![key("esc", "back to the lesson")];
        }
        if self.failure().is_some() {
            return vec![key("r", "restart this step"), key("x", "look around"), key("esc", "leave")];
        }
        let next = match (self.replay_until_ms, self.wants_next_page) {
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
        if self.stops_time && self.wants_next_page {
            keys.extend([
                key("p", "stop or run"),
                key("]", "step"),
                key("- +", "speed"),
                key("esc", "leave"),
                key("?", "all keys"),
            ]);
            return keys;
        }
        // `b` also goes back, but we do not advertise it because on a question it selects an answer.
        keys.push(key("backspace", "back"));
        let free = if self.is_simulated { "look around" } else { "try it yourself" };
        keys.extend([key("s", "replay"), key("x", free), key("esc", "leave"), key("?", "all keys")]);
        keys
    }
}

impl LessonState {
    /// Adds one statement of the lesson's script. A text starts a new page. The other statements amend the last page,
    /// or set what later pages show.
    pub(crate) fn add(&mut self, part: LessonLine, now_ms: u64) {
        if let Some(since_ms) = self.commands_since_ms.take() {
            self.command_times = Some((since_ms, now_ms));
        }
        let text = match part {
            LessonLine::Title(_) | LessonLine::Simulated(_) | LessonLine::Step(_) => return,
            LessonLine::Look { view, pane, nodes } => {
                self.follows_job = view == JOB_VIEW;
                let view = View::ALL.into_iter().find(|known| known.name() == view).unwrap_or_default();
                let pane = Pane::ALL.into_iter().find(|known| Some(known.title().to_lowercase()) == pane);
                self.layout = Some((view, pane, nodes.into_iter().collect()));
                return;
            }
            LessonLine::Choice(letter, choice) => {
                if let Some(Page { text: Text::Ask(_, choices), .. }) = self.pages.last_mut() {
                    choices.push((letter, choice));
                }
                return;
            }
            LessonLine::Replay => {
                if let Some(page) = self.pages.last_mut() {
                    page.replays = true;
                }
                return;
            }
            LessonLine::Say(text) => Text::Say(text),
            LessonLine::Ask(text) => Text::Ask(text, Vec::new()),
            LessonLine::Answer(letter, why) => Text::Answer(letter, why, None),
            LessonLine::Try(text) => Text::Try(text),
        };
        // A page describes the present if the step has not run a command yet, or if time stops for reading.
        let at_ms = (self.has_run_commands && !self.stops_time).then_some(now_ms);
        let page = Page {
            step: self.step,
            text,
            layout: self.layout.clone(),
            follows_job: self.follows_job,
            at_ms,
            command_times: self.command_times,
            replays: false,
        };
        self.pages.push(page);
    }
}
