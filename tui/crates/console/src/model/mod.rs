//! The whole state of the console: the cluster now and in the past (`live`, `history`), and what the operator looks at. `update`
//! changes it, and `views` draw it.
//!
//! The views draw `Model::shown`: the present or a moment of the past. Commands always apply to the present.

pub(crate) mod bindings;
pub(crate) mod clock;
pub(crate) mod form;
mod form_hints;
pub(crate) mod keymap;
pub(crate) mod lesson;
pub(crate) mod listing;
pub(crate) mod messages;
pub mod msg;
pub(crate) mod picture;
pub mod placement;
pub(crate) mod range;
pub(crate) mod register;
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
            filter::{Filter, Takes},
            hidden::Hidden,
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
    bindings::{Action, Place},
    clock::ClockControl,
    form::Form,
    keymap::Keymap,
    lesson::LessonState,
    listing::{Listing, Page},
    msg::ActId,
    placement::Placement,
    range::Range,
    register::Register,
    text_field::Field,
    view::{Pane, View},
};
use crate::{
    lists::{commands::Output, declaration::List},
    style::theme::Skin,
};

/// Time between two frames while time is played.
pub(crate) const FRAME: Duration = Duration::from_millis(33);

/// Time between two frames while messages travel in the live picture, and in its small form in the overview.
const PICTURE_FRAME: Duration = Duration::from_millis(55);
const SMALL_PICTURE_FRAME: Duration = Duration::from_millis(100);

/// Shortest time between two frames that are drawn because of messages from nodes.
pub(crate) const NEWS_EVERY: Duration = Duration::from_millis(50);

/// The same for the overview, whose numbers nobody could read at a higher rate.
const OVERVIEW_EVERY: Duration = Duration::from_millis(200);

/// Time between two frames while a value on the screen changes by itself: every tenth of a second, or every second.
const AGES: Duration = Duration::from_millis(250);
const AGES_SLOWLY: Duration = Duration::from_secs(1);

/// Interval between two reads of the keys. A lesson needs them as they were at the moment of each text.
const KEYS_EVERY: Duration = Duration::from_millis(500);
const KEYS_OF_DEMO_EVERY: Duration = Duration::from_millis(150);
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
    /// The same for the other marked rows.
    pub(crate) more: Vec<Command>,
    /// The read of the cluster for which the question waits. Until that has ended, it takes no yes.
    pub(crate) binding: Option<ActId>,
    /// The form that it came from.
    pub(crate) form: Option<Form>,
    /// The button that Enter presses.
    pub(crate) button: Button,
    /// The phrase that is asked for when the quorum, or all data of a kind, would be lost.
    pub(crate) typed: Field,
    /// The first line that is shown, if not all fit.
    pub(crate) top: usize,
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
    /// The line of the history that is shown.
    pub(crate) recalled: Option<usize>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Dialog {
    Palette(Palette),
    /// The filter of the view, while it is typed.
    Filter(Field),
    Confirm(Box<Confirm>),
    Form(Form),
    /// The console ends when these commands have.
    Leaving(BTreeSet<u64>),
}

/// The operator's place in each list.
#[derive(Clone, Debug, Default)]
pub(crate) struct Browse {
    /// The election that is shown, and the first line of the placement.
    pub(crate) rows: BTreeMap<View, usize>,
    /// The last message that is shown; without one, the newest are followed.
    pub(crate) message: Option<Stamp>,
    pub(crate) hidden: BTreeSet<Hidden>,
    /// By the name of their list.
    pub(crate) listings: BTreeMap<&'static str, Listing>,
    pub(crate) focused: BTreeMap<View, &'static List>,
    pub(crate) page: Option<Page>,
    pub(crate) log: LogText,
    pub(crate) placement: Placement,
}

/// The end of a node's log, as it was read last.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogText {
    pub(crate) of: Option<Slot>,
    pub(crate) lines: Vec<String>,
    /// Why it could not be read.
    pub(crate) why: String,
    /// The line under the cursor; without one, the newest are followed. While there is one, the log is not read.
    pub(crate) held: Option<usize>,
    pub(crate) asked_run_ms: Option<u64>,
    pub(crate) read_run_ms: Option<u64>,
}

impl Browse {
    pub(crate) fn row(&self, view: View) -> usize {
        self.rows.get(&view).copied().unwrap_or_default()
    }
}

/// A command that runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pending {
    pub(crate) title: String,
    /// Its title and its error must stay out of recordings.
    pub(crate) is_private: bool,
    pub(crate) verb: Option<&'static Verb>,
    pub(crate) begun_run_ms: u64,
    /// It is opened again if the command is refused.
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
}

/// What the last frame tells of itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Drawn {
    /// The later of two is on top.
    pub(crate) hits: Vec<(Rect, Hit)>,
    /// The messages in the picture.
    pub(crate) flights: Vec<Flight>,
    /// The nodes in the picture.
    pub(crate) cards: Vec<(Rect, Slot)>,
    /// The texts on the links of the picture.
    pub(crate) labels: Vec<Rect>,
    /// The boxes of the logs, each with the node and the entry that it stands for.
    pub(crate) entries: Vec<(Rect, Slot, EntryId)>,
    /// The problems of the live overview, each with the time at which it appeared there.
    pub(crate) problems_seen: Option<BTreeMap<String, Option<u64>>>,
    /// The last line of a page that can be the first on the screen.
    pub(crate) top_max: Option<usize>,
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
    Simulation(Box<SimulationProgress>),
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
    pub(crate) clock: ClockControl,
    /// The lesson that is taken.
    pub(crate) lesson: Option<Box<LessonState>>,

    pub(crate) view: View,
    /// The views to which `esc` goes back, each once; the last was the one before.
    pub(crate) views_before: Vec<View>,
    pub(crate) focus: Pane,
    /// The focused pane fills the screen.
    pub(crate) zoom: bool,
    /// The operator has switched from the dashboard to the stage or, where that is the default, the other way.
    pub(crate) is_layout_switched: bool,
    /// A slow replay has the stage, until the present is shown again.
    pub(crate) is_replay_shown: bool,
    /// The matrix of links takes the place of the picture.
    pub(crate) shows_matrix: bool,
    pub(crate) opened_message: Option<SentMessage>,
    /// The node under the cursor.
    pub(crate) cursor: usize,
    /// The cursor no longer goes to the first leader, because there was one, or because a key was pressed.
    pub(crate) is_cursor_placed: bool,
    /// The nodes that the next command is for.
    pub(crate) marked: BTreeSet<Slot>,
    /// The nodes that this console has killed, until they are back.
    pub(crate) killed: BTreeSet<Slot>,
    pub(crate) order: Order,
    pub(crate) range: Range,
    pub(crate) browse: Browse,
    /// The newest index in the logs pane; none follows the log.
    pub(crate) log_held: Option<Index>,
    /// The events pane shows every observation.
    pub(crate) every: bool,
    /// The line that is held at the bottom of the events pane.
    pub(crate) reading: Option<Stamp>,
    /// By the name of their list or view.
    pub(crate) filters: BTreeMap<&'static str, Filter>,
    pub(crate) dialog: Option<Dialog>,
    /// The terminal is too small to show what keys would do, so only those that leave the console work.
    pub(crate) is_cramped: bool,
    pub(crate) toast: Option<Toast>,
    /// The next toasts.
    pub(crate) notices: Vec<String>,

    acts: u64,
    pub(crate) pending: BTreeMap<u64, Pending>,
    /// Of the last commands, oldest first.
    pub(crate) outputs: Vec<Output>,
    /// The lines that were typed after `:`, oldest first.
    pub(crate) typed: Vec<String>,
    /// A form whose command was refused while another dialog was open.
    pub(crate) refused: Option<Form>,
    pub(crate) verbs: Verbs,
    /// With TLS: who this console is to the nodes.
    pub(crate) user: Option<(String, Vec<Role>)>,
    /// The name of this cluster in the config file, and all names there.
    pub(crate) context: Option<String>,
    pub(crate) contexts: Vec<String>,
    pub(crate) last_frame: Drawn,
    /// The last command, as it is typed on the command line.
    pub(crate) same_as: String,
    /// The file that is recorded to.
    pub(crate) recording: Option<String>,

    pub(crate) handlers: Vec<String>,
    pub(crate) read_only: bool,
    /// The nodes run in a folder of this machine.
    pub(crate) is_local: bool,
    /// The cluster is that of a demo: faults act at once, and a job needs no form.
    pub(crate) is_throwaway: bool,
    /// Only the slow demo writes `x`, and shows the value of a key in the picture.
    pub(crate) register: Option<Register>,
    /// What has become of the demo's jobs. The slow demo checks its few jobs only at its end.
    pub(crate) tally: Option<Tally>,
    /// The options of the command line that name this cluster.
    pub(crate) flags: Vec<String>,
    pub(crate) mouse: bool,
    pub(crate) keys: Keymap,
    pub(crate) skin: Skin,
}

impl Model {
    pub(crate) fn new(cluster_id: String, skin: Skin) -> Model {
        let live = World::new(cluster_id);
        Model { history: History::of_live(live.clone()), live, skin, ..Model::default() }
    }

    /// Call this before the first fact.
    pub(crate) fn begin_slow_demo(&mut self) {
        self.register = Some(Register::default());
        self.live.expects_no_workers = true;
        self.history = History::of_live(self.live.clone());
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
        self.history.shown_ms = self.playback.as_ref().map(Playback::shown_ms);
        let moment = self.history.push(record, &self.live);
        if let Some(playback) = &mut self.playback {
            playback.add_record(&self.history, moment);
        }
    }

    /// A frame of this size is on the screen.
    pub(crate) fn drawn(&mut self, columns: u16, rows: u16) {
        self.is_cramped = is_too_small(columns, rows);
    }

    /// Where a key is pressed.
    pub(crate) fn place(&self) -> Place {
        Place { view: self.view, focus: self.focus, zoom: self.zoom, list: self.list() }
    }

    /// The name of what `/` filters here, and the fields that its filter can name. None if there is nothing to filter.
    pub(crate) fn filtered(&self) -> Option<(&'static str, Vec<(&'static str, Takes)>)> {
        let fields = match self.view {
            View::Cluster => events::FIELDS,
            View::Messages => messages::FIELDS,
            View::Log | View::Page => &[],
            _ => return self.list().map(|list| (list.name, list.filter_fields())),
        };
        Some((self.view.name(), fields.to_vec()))
    }

    pub(crate) fn filter(&self) -> Option<&Filter> {
        self.filters.get(self.filtered()?.0).filter(|f| !f.is_empty())
    }

    /// Checks that the role of this console is one of these.
    pub(crate) fn check_role(&self, what: &str, roles: &[Role]) -> Result<(), String> {
        let Some((user, own)) = &self.user else { return Ok(()) };
        if own.iter().any(|role| roles.contains(role)) {
            return Ok(());
        }
        let role = raftdeck_admin::users::rows::role_list(own);
        let roles = Vec::from_iter(roles.iter().map(|role| role.as_str())).join(" or ");
        Err(format!("{what} needs the role {roles}, and {user} is {role}"))
    }

    /// Checks that read-only mode and the role allow a verb.
    pub(crate) fn check_verb(&self, verb: &Verb) -> Result<(), String> {
        if self.read_only && verb.changes_cluster() {
            return Err(format!("read-only mode: {} is disabled", verb.name));
        }
        self.check_role(verb.name, verb.roles)
    }

    /// Whether an action is offered.
    pub(crate) fn allows(&self, action: Action) -> bool {
        match action {
            Action::List(list) => self.check_role("", list.roles).is_ok(),
            _ if self.read_only && action.changes_cluster(&self.verbs) => false,
            _ => action.verb(&self.verbs).is_none_or(|verb| self.check_verb(verb).is_ok()),
        }
    }

    /// The interval of [`msg::Body::Tick`], if something on the screen changes without a message.
    pub(crate) fn redraw_after(&self) -> Option<Duration> {
        let live = self.playback.is_none();
        if self.playing() {
            Some(FRAME)
        } else if live && self.is_picture_moving() {
            Some(if self.is_stage() { PICTURE_FRAME } else { SMALL_PICTURE_FRAME })
        } else if self.toast.is_some()
            || self.is_clock_held()
            || self.needs_data()
            || (live && self.live.changes_quickly())
        {
            Some(AGES)
        } else {
            (live && self.live.changes_slowly()).then_some(AGES_SLOWLY)
        }
    }

    /// The shortest time between two frames that no key has caused.
    pub(crate) fn frame_interval(&self) -> Duration {
        if self.playing() {
            FRAME
        } else if self.is_overview() && self.dialog.is_none() {
            OVERVIEW_EVERY
        } else {
            NEWS_EVERY
        }
    }

    /// Whether something is shown that has to be requested, or has an age.
    fn needs_data(&self) -> bool {
        let has_names = matches!(self.dialog, Some(Dialog::Form(_) | Dialog::Palette(_)));
        self.playback.is_none()
            && (has_names || matches!(self.view, View::Log | View::Page) || self.view.lists().count() > 0)
    }

    /// The interval at which the keys are to be read, if they are needed.
    pub(crate) fn keys_every(&self) -> Option<Duration> {
        match &self.lesson {
            Some(lesson) if lesson.shows_keys => Some(KEYS_OF_LESSON_EVERY),
            _ if self.register.is_some() => Some(KEYS_OF_DEMO_EVERY),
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

    /// Removes all marks. Returns whether there were any.
    pub(crate) fn unmark(&mut self) -> bool {
        let mut any = !std::mem::take(&mut self.marked).is_empty();
        for listing in self.browse.listings.values_mut() {
            any |= listing.marking.take().is_some();
            any |= std::mem::take(&mut listing.is_all_marked) | !std::mem::take(&mut listing.marks).is_empty();
        }
        any
    }

    /// Registers a command that starts to run. The marks were for this one.
    pub(crate) fn begin(&mut self, pending: Pending) -> ActId {
        self.unmark();
        let act = self.next_act();
        self.pending.insert(act.0, pending);
        act
    }

    pub(crate) fn next_act(&mut self) -> ActId {
        self.acts += 1;
        ActId(self.acts)
    }
}

/// Whether a terminal of this size has no room for panes and dialogs.
pub(crate) fn is_too_small(columns: u16, rows: u16) -> bool {
    columns < COLUMNS_MIN || rows < ROWS_MIN
}
