//! The whole state of the console: the cluster now and in the past (`live`, `history`), and what the operator looks at. `update`
//! changes it, and `views` draw it.
//!
//! The views draw `Model::shown`: the present or a moment of the past. Commands always apply to the present.

pub(crate) mod bindings;
pub(crate) mod form;
pub(crate) mod keymap;
pub(crate) mod lesson;
pub(crate) mod lists;
pub mod msg;
pub(crate) mod text_field;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use raftdeck_control::commands::Command;
use raftdeck_shared::{ids::Index, wire};

use self::{
    bindings::Place,
    form::Form,
    keymap::Keymap,
    lesson::Progress,
    msg::ActId,
    text_field::Field,
    view::{Pane, View},
};
use crate::{
    history::{
        facts::History,
        past::Playback,
        simulation::{Goal, Run},
    },
    style::theme::{Skin, Tone},
    world::{
        World,
        events::Stamp,
        fact::{Fact, Record, Slot, Time},
        filter::Filter,
        hidden::Hidden,
        jobs,
        order::Order,
        placement::Placement,
        schedules::Flow,
    },
};

/// Time between two frames while time is played.
pub(crate) const FRAME: Duration = Duration::from_millis(33);

/// Shortest time between two frames that are drawn because of messages from nodes.
pub(crate) const NEWS_EVERY: Duration = Duration::from_millis(50);

/// Time between two frames while a value on the screen changes by itself: every tenth of a second, or every second.
const AGES: Duration = Duration::from_millis(250);
const AGES_SLOWLY: Duration = Duration::from_secs(1);

/// Interval between two reads of the keys. A lesson needs them as they were at the moment of each text.
const KEYS_EVERY: Duration = Duration::from_millis(500);
const KEYS_OF_LESSON_EVERY: Duration = Duration::from_millis(50);

/// The smallest terminal on which panes and dialogs are drawn.
pub(crate) const COLUMNS_MIN: u16 = 60;
pub(crate) const ROWS_MIN: u16 = 16;

/// How long a toast stays, and one that reports a failure.
const TOAST_MS: u64 = 6_000;
const TOAST_BAD_MS: u64 = 12_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Button {
    #[default]
    Cancel,
    Go,
}

/// The question before a command runs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Confirm {
    pub(crate) command: Command,
    /// The button that Enter presses.
    pub(crate) button: Button,
    /// The phrase that is asked for when the quorum would be lost.
    pub(crate) typed: Field,
}

/// The list of `:` and `?`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Palette {
    pub(crate) field: Field,
    pub(crate) at: usize,
    /// A row was selected with the arrows since the text changed last.
    pub(crate) is_selected: bool,
    /// Opened by `?`: shows the legend.
    pub(crate) help: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Dialog {
    Palette(Palette),
    /// The filter of the view, while it is typed.
    Filter(Field),
    Confirm(Box<Confirm>),
    Form(Form),
}

/// The operator's place in each list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Browse {
    /// The row under the cursor, from the top of the view.
    pub(crate) rows: BTreeMap<View, usize>,
    /// The last message that is shown; without one, the newest are followed.
    pub(crate) message: Option<Stamp>,
    pub(crate) hidden: BTreeSet<Hidden>,
    pub(crate) jobs_by: jobs::By,
    pub(crate) jobs_reversed: bool,
    pub(crate) jobs_marked: BTreeSet<u64>,
    /// All jobs that match the filter are marked, also those of other pages.
    pub(crate) jobs_all: bool,
    /// The first id after each page before the one that is shown.
    pub(crate) jobs_pages: Vec<u64>,
    /// How many jobs match a filter, and when they were counted.
    pub(crate) counted: Option<(wire::ListRequest, Arc<wire::JobSummary>)>,
    pub(crate) counted_run_ms: Option<u64>,
    pub(crate) job: u64,
    pub(crate) log: LogText,
    pub(crate) flow: Option<Arc<Flow>>,
    pub(crate) placement: Placement,
    /// When the shown jobs or log were requested last.
    pub(crate) requested_run_ms: Option<u64>,
}

/// The end of a node's log file, as it was read last.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogText {
    pub(crate) of: Option<Slot>,
    pub(crate) lines: Vec<String>,
    /// Why it could not be read.
    pub(crate) why: String,
    /// The line under the cursor; without one, the newest are followed. While there is one, the file is not read.
    pub(crate) held: Option<usize>,
}

impl Browse {
    pub(crate) fn row(&self, view: View) -> usize {
        self.rows.get(&view).copied().unwrap_or_default()
    }

    /// Removes the marks of jobs.
    pub(crate) fn unmark_jobs(&mut self) {
        self.jobs_marked.clear();
        self.jobs_all = false;
    }

    /// Lists the newest jobs again, and counts those that match.
    pub(crate) fn restart_jobs(&mut self) {
        self.jobs_all = false;
        self.jobs_pages.clear();
        (self.requested_run_ms, self.counted_run_ms) = (None, None);
    }
}

/// A message to the operator that disappears by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Toast {
    pub(crate) tone: Tone,
    pub(crate) text: String,
    pub(crate) until_run_ms: u64,
}

/// Where the facts come from.
#[derive(Clone, Debug, Default)]
pub(crate) enum Source {
    #[default]
    Cluster,
    Recording,
    Simulation(Box<Run>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    /// The present, whatever moment is shown.
    pub(crate) now: Time,
    pub(crate) live: World,
    pub(crate) history: History,
    /// The moment of the past that is shown, if it is not the present.
    pub(crate) playback: Option<Playback>,
    pub(crate) source: Source,
    /// The lesson that is taken.
    pub(crate) lesson: Option<Box<Progress>>,

    pub(crate) view: View,
    /// The views to which `esc` goes back, each once; the last was the one before.
    pub(crate) views_before: Vec<View>,
    pub(crate) focus: Pane,
    /// The focused pane fills the screen.
    pub(crate) zoom: bool,
    /// The node under the cursor.
    pub(crate) cursor: usize,
    /// The cursor no longer goes to the first leader, because there was one, or because a key was pressed.
    pub(crate) is_cursor_placed: bool,
    /// The nodes that the next command is for.
    pub(crate) marked: BTreeSet<Slot>,
    pub(crate) order: Order,
    pub(crate) browse: Browse,
    /// The newest index in the logs pane; none follows the log.
    pub(crate) log_held: Option<Index>,
    /// The events pane shows every observation.
    pub(crate) every: bool,
    /// The line that is held at the bottom of the events pane.
    pub(crate) reading: Option<Stamp>,
    pub(crate) filters: BTreeMap<View, Filter>,
    pub(crate) dialog: Option<Dialog>,
    /// The terminal is too small to show what keys would do, so only those that leave the console work.
    pub(crate) is_cramped: bool,
    pub(crate) toast: Option<Toast>,
    /// The next toasts.
    pub(crate) notices: Vec<String>,

    acts: u64,
    /// The commands that run: each with its words, and whether it is a submit.
    pub(crate) pending: BTreeMap<u64, (String, bool)>,
    /// The last command, as it is typed on the command line.
    pub(crate) same_as: String,
    /// The file that is recorded to.
    pub(crate) recording: Option<String>,

    pub(crate) handlers: Vec<String>,
    pub(crate) read_only: bool,
    /// The nodes run in a folder of this machine.
    pub(crate) is_local: bool,
    /// The options of the command line that name this cluster.
    pub(crate) flags: Vec<String>,
    pub(crate) mouse: bool,
    pub(crate) keys: Keymap,
    pub(crate) skin: Skin,
}

impl Model {
    pub(crate) fn new(cluster_id: String, skin: Skin) -> Model {
        let live = World { cluster_id, ..World::default() };
        Model { history: History::of_live(live.clone()), live, skin, ..Model::default() }
    }

    /// The world that is drawn.
    pub(crate) fn shown(&self) -> &World {
        self.playback.as_ref().map_or(&self.live, |playback| &playback.world)
    }

    /// Takes a fact that comes now.
    pub(crate) fn add_fact(&mut self, fact: Fact) {
        self.add_record(Record { at: self.now, fact });
    }

    /// Takes a fact with a time of its own.
    pub(crate) fn add_record(&mut self, record: Record) {
        self.live.apply(record.at, &record.fact);
        let position = self.history.push(record, &self.live);
        if let Some(playback) = &mut self.playback {
            playback.add_record(&self.history, position);
        }
    }

    /// A frame of this size is on the screen.
    pub(crate) fn drawn(&mut self, columns: u16, rows: u16) {
        self.is_cramped = is_too_small(columns, rows);
    }

    /// Where a key is pressed.
    pub(crate) fn place(&self) -> Place {
        Place { view: self.view, focus: self.focus, zoom: self.zoom }
    }

    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filters.get(&self.view).filter(|f| !f.is_empty())
    }

    /// The time from the last frame to the next, if something on the screen changes without a message.
    pub(crate) fn redraw_after(&self) -> Option<Duration> {
        let live = self.playback.is_none();
        if self.playing() {
            Some(FRAME)
        } else if self.toast.is_some() || self.needs_data() || (live && self.live.changes_quickly()) {
            Some(AGES)
        } else {
            (live && self.live.changes_slowly()).then_some(AGES_SLOWLY)
        }
    }

    /// Whether the view shows jobs or a log, which have to be requested.
    pub(crate) fn needs_data(&self) -> bool {
        self.playback.is_none() && matches!(self.view, View::Jobs | View::Job | View::Log | View::Flow)
    }

    /// The interval at which the keys are to be read, if they are needed.
    pub(crate) fn keys_every(&self) -> Option<Duration> {
        match &self.lesson {
            Some(lesson) if lesson.shows_keys => Some(KEYS_OF_LESSON_EVERY),
            _ => (self.view == View::Keys).then_some(KEYS_EVERY),
        }
    }

    /// What the simulation runs to.
    pub(crate) fn goal(&self) -> Option<&Goal> {
        match &self.source {
            Source::Simulation(run) => run.goal.as_ref(),
            Source::Cluster | Source::Recording => None,
        }
    }

    pub(crate) fn playing(&self) -> bool {
        self.playback.as_ref().is_some_and(|playback| playback.playing)
    }

    pub(crate) fn notify(&mut self, tone: Tone, text: impl Into<String>) {
        let stays_ms = if tone == Tone::Bad { TOAST_BAD_MS } else { TOAST_MS };
        self.toast = Some(Toast { tone, text: text.into(), until_run_ms: self.now.run_ms.saturating_add(stays_ms) });
    }

    /// Registers a command or a submit that starts to run. The marks were for this one.
    pub(crate) fn begin(&mut self, what: String, is_submit: bool) -> ActId {
        self.marked.clear();
        self.acts += 1;
        self.pending.insert(self.acts, (what, is_submit));
        ActId(self.acts)
    }
}

/// Whether a terminal of this size has no room for panes and dialogs.
pub(crate) fn is_too_small(columns: u16, rows: u16) -> bool {
    columns < COLUMNS_MIN || rows < ROWS_MIN
}
