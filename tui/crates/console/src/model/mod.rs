//! The console's entire state: the cluster's present and past (`live`, `history`), and the state of the UI. `update`
//! changes the model, and `views` draws it.
//!
//! The views draw `Model::shown`: the present or a moment of the past. Commands always apply to the present.
//!
//! Terms used throughout the console:
//! - a *fact* is one record in the history, such as a node's status, and a `World` is the cluster state built from
//!   facts;
//! - a *slot* is a node's index in the console's list of nodes;
//! - the *picture* draws the nodes and their messages, and is the main pane in the cluster view's *picture layout*;
//! - a *verb* is the declaration of a CLI command, such as `kill`;
//! - `run_ms` is the time since the console started, in milliseconds.

pub(crate) mod argument;
pub(crate) mod bindings;
pub(crate) mod clock;
pub(crate) mod form;
mod form_hints;
mod form_task;
pub(crate) mod history;
pub(crate) mod keymap;
pub(crate) mod lesson;
pub(crate) mod listing;
pub mod msg;
pub(crate) mod picture;
pub(crate) mod production;
pub(crate) mod range;
pub(crate) mod section;
pub(crate) mod text_field;
pub(crate) mod view;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crossterm::event::KeyEvent;
use raftdeck_admin::{
    command::{Command, Verb, verbs::Verbs},
    load::ledger::Tally,
};
use raftdeck_cluster::world::{calls::Call, log::runs::Runs};
use raftdeck_cluster::{
    history::{
        facts::History,
        past::Playback,
        simulation::{Goal, SimulationProgress},
    },
    world::{
        World,
        events::{
            self, Stamp,
            filter::{FieldType, Filter},
        },
        fact::{Fact, Record, Slot, Time},
        log::entries::EntryId,
        messages::traffic::Flight,
        order::Order,
    },
};
use raftdeck_shared::{
    ids::{GroupId, Index},
    wire::SentMessage,
};
use raftdeck_text::tone::Tone;
use raftdeck_types::Role;
use ratatui::layout::Rect;

use self::{
    bindings::{Action, KeyContext},
    clock::ClockControl,
    form::Form,
    keymap::Keymap,
    lesson::LessonState,
    listing::{Listing, Page},
    msg::CommandId,
    range::Range,
    text_field::Field,
    view::{Pane, View},
};
use crate::{
    lists::{commands::Output, declaration::List},
    style::theme::Skin,
};

/// Frame interval during playback.
pub(crate) const FRAME: Duration = Duration::from_millis(33);

/// Frame interval while messages travel in the live picture, and in the overview's small version of the picture.
const PICTURE_FRAME: Duration = Duration::from_millis(55);
const SMALL_PICTURE_FRAME: Duration = Duration::from_millis(100);

/// Minimum interval between redraws caused by messages from nodes.
pub(crate) const NODE_BATCH_INTERVAL: Duration = Duration::from_millis(50);

/// The same interval for the overview, whose numbers would be unreadable at a higher rate.
const OVERVIEW_FRAME: Duration = Duration::from_millis(200);

/// Redraw intervals while the screen shows an age or a countdown: `AGE_TICK` for tenths of a second, and
/// `SLOW_AGE_TICK` for whole seconds.
const AGE_TICK: Duration = Duration::from_millis(250);
const SLOW_AGE_TICK: Duration = Duration::from_secs(1);

/// How often to poll the key-value store. A lesson polls fastest, because each page shows the keys as of its moment.
const KEY_POLL_INTERVAL: Duration = Duration::from_millis(500);
const LESSON_KEY_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The smallest terminal on which panes and dialogs are drawn.
pub(crate) const COLUMNS_MIN: u16 = 60;
pub(crate) const ROWS_MIN: u16 = 16;

/// How long a toast stays on screen, unless it tells of a failure.
const TOAST_MS: u64 = 4_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Button {
    #[default]
    Cancel,
    Confirm,
}

/// The confirmation dialog shown before a command runs.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Confirm {
    pub(crate) command: Command,
    /// The commands for the other marked rows.
    pub(crate) more: Vec<Command>,
    /// The id of the request that looks up what the command would affect. The operator cannot confirm until it
    /// finishes.
    pub(crate) lookup: Option<CommandId>,
    /// The form that produced the command, if any.
    pub(crate) form: Option<Form>,
    /// The button that Enter presses.
    pub(crate) button: Button,
    /// Input for the phrase that the operator must type if the command would lose the quorum, or all data of some kind.
    pub(crate) typed: Field,
    /// The first visible line, if the text has to scroll.
    pub(crate) top: usize,
}

/// The command palette, opened by `:` or `?`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Palette {
    pub(crate) field: Field,
    pub(crate) selected: usize,
    /// True if a row has been selected with the arrow keys since the text last changed.
    pub(crate) is_selected: bool,
    /// True if opened by `?`, which also shows the legend.
    pub(crate) help: bool,
    /// The index of the line recalled from the command history.
    pub(crate) recalled: Option<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Dialog {
    Palette(Palette),
    /// The view's filter, while the operator types it.
    Filter(Field),
    Confirm(Box<Confirm>),
    Form(Form),
    /// The console is waiting for the commands with these ids to finish before it exits.
    Leaving(BTreeSet<u64>),
}

/// The operator's position in each list and view.
#[derive(Clone, Debug, Default)]
pub(crate) struct Browse {
    /// The selected election.
    pub(crate) election: usize,
    pub(crate) history: history::Position,
    /// Keyed by list name.
    pub(crate) listings: BTreeMap<&'static str, Listing>,
    pub(crate) focused: BTreeMap<View, &'static List>,
    pub(crate) page: Option<Page>,
    pub(crate) log: LogText,
}

/// The tail of a node's log, as last read.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogText {
    pub(crate) node: Option<Slot>,
    pub(crate) lines: Vec<String>,
    pub(crate) error: String,
    /// The line under the cursor, or `None` to follow new lines. The log is not refreshed while a line is selected.
    pub(crate) selected_line: Option<usize>,
    pub(crate) asked_run_ms: Option<u64>,
    pub(crate) read_run_ms: Option<u64>,
}

/// The reads of the job that the picture follows.
#[derive(Clone, Debug, Default)]
pub(crate) struct JobPoll {
    pub(crate) is_in_flight: bool,
    /// The last request: its job, the applied index of the node that was asked, and its `run_ms`.
    pub(crate) asked: Option<(u64, u64, u64)>,
    /// The job and the applied index of the newest reply.
    pub(crate) newest: (u64, u64),
    pub(crate) error: Option<String>,
}

/// A running command.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pending {
    pub(crate) title: String,
    /// True if the command's title and error must stay out of recordings.
    pub(crate) is_private: bool,
    pub(crate) verb: Option<&'static Verb>,
    pub(crate) begun_run_ms: u64,
    /// True once we have told the operator that the command waits for the stopped clock.
    pub(crate) is_wait_explained: bool,
    /// The nodes that this command has killed, if it succeeds.
    pub(crate) victims: Vec<Slot>,
    /// True for a submit whose job the picture will follow.
    pub(crate) is_staged: bool,
    /// The form to reopen if the command is refused.
    pub(crate) form: Option<Form>,
}

/// What a click on a part of the screen means.
#[derive(Clone, Debug)]
pub(crate) enum Hit {
    Key(KeyEvent),
    Action(Action),
    Button(Button),
    Pane(Pane),
    Node(Slot),
    Message(SentMessage),
    Group(GroupId),
    Row(&'static List, String),
    Column(&'static List, usize),
    /// The time of an episode in History.
    Moment(u64),
    /// One of History's ranges.
    Zoom(usize),
}

/// What the last frame drew, and where.
#[derive(Clone, Debug, Default)]
pub(crate) struct Drawn {
    /// The clickable areas. Later entries are on top of earlier ones.
    pub(crate) hits: Vec<(Rect, Hit)>,
    /// The messages drawn in the picture.
    pub(crate) flights: Vec<Flight>,
    /// The box (*card*) of each node in the picture.
    pub(crate) cards: Vec<(Rect, Slot)>,
    /// The areas of the labels on the picture's links.
    pub(crate) labels: Vec<Rect>,
    /// The client's calls, each with the area of its box.
    pub(crate) calls: Vec<(Rect, Call)>,
    /// The logs as runs of entries, with the time at which they were counted.
    pub(crate) runs: Option<(u64, Runs)>,
    /// Whether the overview's graph is on screen.
    pub(crate) has_graph: bool,
    /// The log entry boxes, each with its node and entry.
    pub(crate) entries: Vec<(Rect, Slot, EntryId)>,
    /// The problems in the live overview, each with the time it first appeared there.
    pub(crate) problems_seen: Option<BTreeMap<String, Option<u64>>>,
    /// The width of the lanes in History.
    pub(crate) lane_cells: usize,
    /// The maximum scroll position of the open page.
    pub(crate) top_max: Option<usize>,
}

/// A message to the operator that disappears by itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Toast {
    pub(crate) tone: Tone,
    pub(crate) text: String,
    /// `None` if it stays until the next key.
    pub(crate) until_run_ms: Option<u64>,
}

/// Where the facts come from.
#[derive(Clone, Debug, Default)]
pub(crate) enum Source {
    #[default]
    Cluster,
    Recording,
    Simulation(Box<SimulationProgress>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Model {
    /// The current time, even while the screen shows the past.
    pub(crate) now: Time,
    pub(crate) live: World,
    pub(crate) history: History,
    /// Set while the screen shows a moment of the past.
    pub(crate) playback: Option<Playback>,
    pub(crate) source: Source,
    pub(crate) clock: ClockControl,
    pub(crate) lesson: Option<Box<LessonState>>,

    pub(crate) view: View,
    /// The views that `esc` goes back through, without duplicates. The most recent is last.
    pub(crate) views_before: Vec<View>,
    pub(crate) focus: Pane,
    /// True if the focused pane fills the screen.
    pub(crate) zoom: bool,
    /// True if the operator has toggled the cluster view away from its default layout (the overview or the picture).
    pub(crate) is_layout_switched: bool,
    /// True while a slow replay forces the picture layout. Returning to the present clears this.
    pub(crate) is_replay_shown: bool,
    /// True if the matrix of links is shown instead of the picture.
    pub(crate) shows_matrix: bool,
    pub(crate) opened_message: Option<SentMessage>,
    /// The job that a lesson or a view of the past follows. In the present, the choice is a fact, so that it is recorded.
    pub(crate) chosen_job: Option<u64>,
    pub(crate) job_poll: JobPoll,
    /// The slot of the node under the cursor.
    pub(crate) cursor: usize,
    /// The cursor initially jumps to the first leader. This is set once it has done so, or once a key is pressed.
    pub(crate) is_cursor_placed: bool,
    /// The marked nodes, which the next command applies to.
    pub(crate) marked: BTreeSet<Slot>,
    /// The nodes that this console has killed and that have not come back yet.
    pub(crate) killed: BTreeSet<Slot>,
    pub(crate) order: Order,
    pub(crate) range: Range,
    pub(crate) browse: Browse,
    /// The newest index shown in the logs pane, or `None` to follow the log.
    pub(crate) logs_pane_end: Option<Index>,
    /// True if the events pane shows every observation, rather than only the important ones.
    pub(crate) shows_all_events: bool,
    /// The line pinned to the bottom of the events pane while the operator has scrolled back.
    pub(crate) events_pane_end: Option<Stamp>,
    /// Keyed by the name of the list or view.
    pub(crate) filters: BTreeMap<&'static str, Filter>,
    pub(crate) dialog: Option<Dialog>,
    /// True if the terminal is too small to show what keys do. Only the keys that leave the console then work.
    pub(crate) is_terminal_too_small: bool,
    /// The last key press and its `run_ms`, by which we recognize a key that is held down.
    pub(crate) last_key: Option<(KeyEvent, u64)>,
    pub(crate) toast: Option<Toast>,
    /// Toasts waiting to be shown.
    pub(crate) notices: Vec<String>,

    last_command_id: u64,
    /// The running commands, by [`CommandId`].
    pub(crate) pending: BTreeMap<u64, Pending>,
    /// The output of recent commands, oldest first.
    pub(crate) outputs: Vec<Output>,
    /// The lines that were typed after `:`, oldest first.
    pub(crate) command_history: Vec<String>,
    /// The form that was last refused, or closed after typing in it.
    pub(crate) draft: Option<Form>,
    pub(crate) verbs: Verbs,
    /// With TLS, the user and roles that the nodes authenticate this console as.
    pub(crate) user: Option<(String, Vec<Role>)>,
    /// The current context's name, and the names of all contexts in the config file.
    pub(crate) context: Option<String>,
    pub(crate) contexts: Vec<String>,
    pub(crate) last_frame: Drawn,
    /// The last command, written as the equivalent shell command.
    pub(crate) shell_command: String,
    /// The file we are recording to, if any.
    pub(crate) recording: Option<String>,

    pub(crate) handlers: Vec<String>,
    pub(crate) read_only: bool,
    /// The outcomes of the demo's jobs so far. `None` until the demo has checked them.
    pub(crate) tally: Option<Tally>,
    /// The command-line options that select this cluster.
    pub(crate) flags: Vec<String>,
    /// Whether the console has the mouse. `None` until the operator, the config file or the kind of cluster decides.
    pub(crate) mouse: Option<bool>,
    pub(crate) keys: Keymap,
    pub(crate) skin: Skin,
}

impl Model {
    pub(crate) fn new(cluster_id: String, skin: Skin) -> Model {
        let live = World::new(cluster_id);
        Model { history: History::of_live(live.clone()), live, skin, ..Model::default() }
    }

    /// Returns the world to draw: the live one, or the one being played back.
    pub(crate) fn shown(&self) -> &World {
        self.playback.as_ref().map_or(&self.live, |playback| &playback.world)
    }

    /// Adds a fact with the current time.
    pub(crate) fn add_fact(&mut self, fact: Fact) {
        self.add_record(Record { at: self.now, fact });
    }

    /// Adds a fact that carries its own timestamp.
    pub(crate) fn add_record(&mut self, record: Record) {
        self.live.apply(record.at, &record.fact);
        self.history.shown_ms = self.playback.as_ref().map(Playback::shown_ms);
        let moment = self.history.push(record, &self.live);
        if let Some(playback) = &mut self.playback {
            playback.add_record(&self.history, moment);
        }
    }

    pub(crate) fn set_screen_size(&mut self, columns: u16, rows: u16) {
        self.is_terminal_too_small = is_too_small(columns, rows);
    }

    pub(crate) fn key_context(&self) -> KeyContext {
        let has_problems = self.selected_problem().is_some();
        KeyContext { view: self.view, focus: self.focus, zoom: self.zoom, list: self.list(), has_problems }
    }

    /// Returns the name of what `/` filters here and its filter fields, or `None` if there is nothing to filter.
    pub(crate) fn filter_target(&self) -> Option<(&'static str, Vec<(&'static str, FieldType)>)> {
        let fields = match self.view {
            View::Cluster => events::FIELDS,
            View::History | View::Log | View::Page => &[],
            _ => return self.list().map(|list| (list.name, list.filter_fields())),
        };
        Some((self.view.name(), fields.to_vec()))
    }

    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filters.get(self.filter_target()?.0).filter(|f| !f.is_empty())
    }

    /// Checks that the console's user has one of `roles`.
    pub(crate) fn check_role(&self, action: &str, roles: &[Role]) -> Result<(), String> {
        let Some((user, user_roles)) = &self.user else { return Ok(()) };
        if user_roles.iter().any(|role| roles.contains(role)) {
            return Ok(());
        }
        let role = raftdeck_admin::users::rows::role_list(user_roles);
        let roles = Vec::from_iter(roles.iter().map(|role| role.as_str())).join(" or ");
        Err(format!("{action} needs the role {roles}, and {user} is {role}"))
    }

    /// Checks that read-only mode and the role allow a verb.
    pub(crate) fn check_verb(&self, verb: &Verb) -> Result<(), String> {
        if self.read_only && verb.changes_cluster() {
            return Err(format!("read-only mode: {} is disabled", verb.name));
        }
        self.check_role(verb.name, verb.roles)
    }

    /// Returns true if read-only mode and the user's roles allow the action.
    pub(crate) fn allows(&self, action: Action) -> bool {
        match action {
            Action::List(list) => self.check_role("", list.roles).is_ok(),
            _ if self.read_only && action.changes_cluster(&self.verbs) => false,
            _ => action.verb(&self.verbs).is_none_or(|verb| self.check_verb(verb).is_ok()),
        }
    }

    /// Returns the interval of [`msg::Body::Tick`], or `None` if nothing on the screen changes with time alone.
    pub(crate) fn tick_interval(&self) -> Option<Duration> {
        let live = self.playback.is_none();
        if self.playing() {
            Some(FRAME)
        } else if live && self.is_picture_moving() {
            Some(if self.is_picture_layout() { PICTURE_FRAME } else { SMALL_PICTURE_FRAME })
        } else if self.toast.as_ref().is_some_and(|toast| toast.until_run_ms.is_some())
            || self.must_watch_clock()
            || self.needs_data()
            || (live && self.live.changes_quickly())
        {
            Some(AGE_TICK)
        } else {
            (live && self.live.changes_slowly()).then_some(SLOW_AGE_TICK)
        }
    }

    /// Returns the minimum interval between frames. Frames caused by a key press are exempt.
    pub(crate) fn frame_interval(&self) -> Duration {
        if self.playing() {
            FRAME
        } else if self.is_overview() && self.dialog.is_none() {
            OVERVIEW_FRAME
        } else {
            NODE_BATCH_INTERVAL
        }
    }

    /// Returns true if the screen shows data that must be polled, or whose age is displayed.
    fn needs_data(&self) -> bool {
        let has_names = matches!(self.dialog, Some(Dialog::Form(_) | Dialog::Palette(_)));
        self.playback.is_none()
            && (has_names
                || matches!(self.view, View::History | View::Log | View::Page)
                || self.view.lists().count() > 0)
    }

    /// Returns how often to poll the key-value store, or `None` if nothing needs its keys.
    pub(crate) fn key_poll_interval(&self) -> Option<Duration> {
        match &self.lesson {
            Some(lesson) if lesson.shows_keys => Some(LESSON_KEY_POLL_INTERVAL),
            _ => (self.view == View::Keys).then_some(KEY_POLL_INTERVAL),
        }
    }

    /// Returns the goal that the simulation is running towards, if any.
    pub(crate) fn goal(&self) -> Option<&Goal> {
        match &self.source {
            Source::Simulation(run) => run.goal.as_ref(),
            Source::Cluster | Source::Recording => None,
        }
    }

    pub(crate) fn playing(&self) -> bool {
        self.playback.as_ref().is_some_and(|playback| playback.playing)
    }

    /// Shows a toast, replacing the current one. A failure stays until the next key.
    pub(crate) fn notify(&mut self, tone: Tone, text: impl Into<String>) {
        let is_failure = matches!(tone, Tone::Warn | Tone::Bad);
        let until_run_ms = if is_failure { None } else { Some(self.now.run_ms.saturating_add(TOAST_MS)) };
        self.toast = Some(Toast { tone, text: text.into(), until_run_ms });
    }

    /// Removes all marks. Returns whether there were any.
    pub(crate) fn unmark(&mut self) -> bool {
        let mut any = !self.marked.is_empty();
        self.marked.clear();
        for listing in self.browse.listings.values_mut() {
            any |= listing.marking.is_some() || listing.is_all_marked || !listing.marks.is_empty();
            listing.marking = None;
            listing.is_all_marked = false;
            listing.marks.clear();
        }
        any
    }

    /// Registers a newly started command, and clears the marks that it consumed.
    pub(crate) fn begin(&mut self, pending: Pending) -> CommandId {
        self.unmark();
        let command_id = self.next_command_id();
        self.pending.insert(command_id.0, pending);
        command_id
    }

    pub(crate) fn next_command_id(&mut self) -> CommandId {
        self.last_command_id += 1;
        CommandId(self.last_command_id)
    }
}

/// Returns true if a terminal of this size has no room for panes and dialogs.
pub(crate) fn is_too_small(columns: u16, rows: u16) -> bool {
    columns < COLUMNS_MIN || rows < ROWS_MIN
}
