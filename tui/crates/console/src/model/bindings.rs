//! The key bindings, which drive key dispatch, the footer, `?`, the `:` palette, the docs page and read-only mode.
//!
//! Arrows and vi keys move, and other lower-case letters control the console. The commands that break the cluster are
//! on `K` and `x`, away from those keys, and ask for confirmation. We avoid Alt and the keys used by tmux, screen and
//! flow control (Ctrl-A, Ctrl-B, Ctrl-S, Ctrl-Q). The config file can change the keys of any binding, by its name.
//!
//! The *picture* is the layout of the cluster view that draws the nodes and the messages travelling between them.

use std::sync::LazyLock;

use raftdeck_admin::command::{Verb, verbs::Verbs};

use super::{
    form,
    view::{Pane, View},
};
use crate::lists::{
    self,
    declaration::{FormSpec, List, ListAction, Operation},
    nodes,
};

/// What a key does.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    /// Applies an operation to the marked nodes in the cluster view or, if none are marked, to the node under the
    /// cursor.
    OnNodes(Operation),
    /// Runs an action that the focused list declares.
    OnRows(ListAction),
    Heal,
    /// Offers the remedy of the problem under the overview's cursor.
    Fix,
    Form(&'static FormSpec),
    ShowTab,
    CloseTab,
    WriteRegister,
    ReadRegister,
    StageJob,
    Mark,
    MarkAll,
    Back,
    Up,
    Down,
    Left,
    Right,
    PageUp,
    PageDown,
    Oldest,
    Newest,
    AllEvents,
    NextPane,
    PreviousPane,
    Go(View),
    NextTab,
    List(&'static List),
    Open,
    Details,
    Zoom,
    SwitchLayout,
    Picture,
    Matrix,
    NextMessage,
    DropMessage,
    SlowReplay,
    /// Switches the graphs to the next time range.
    Range,
    Filter,
    NextMatch,
    PreviousMatch,
    NextNode,
    /// Moves the group selection by this many rows.
    Group(isize),
    Sort,
    Reverse,
    Pause,
    Live,
    Step(Direction),
    Event(Direction),
    Jump(Direction),
    Slower,
    Faster,
    Record,
    Screenshot,
    Copy,
    Mouse,
    Theme,
    Repaint,
    Suspend,
    Palette,
    Help,
    Quit,
}

impl Action {
    /// Returns the verb that this action runs, if any.
    pub(crate) fn verb(self, verbs: &Verbs) -> Option<&'static Verb> {
        verbs.named(self.verb_name()?)
    }

    fn verb_name(self) -> Option<&'static str> {
        Some(match self {
            Action::OnNodes(operation) => operation.verb(),
            Action::OnRows(action) => action.verb()?,
            Action::Form(spec) => spec.verb(),
            Action::StageJob => "submit",
            Action::Heal => "heal",
            _ => return None,
        })
    }

    /// Returns true if the action changes the cluster or its jobs. Such actions are disabled in read-only mode.
    pub(crate) fn changes_cluster(self, verbs: &Verbs) -> bool {
        match self.verb_name() {
            // A verb is read-only only if declared so. Treat an unknown verb as a change.
            Some(name) => verbs.named(name).is_none_or(Verb::changes_cluster),
            None => matches!(self, Action::CloseTab | Action::DropMessage | Action::WriteRegister),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Back,
    Forward,
}

/// Where a binding is active.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum When {
    Always,
    In(View),
    /// Everywhere except the cluster view and the certificates list, which bind `v` themselves.
    AwayFromPicture,
    Pane(Pane),
    /// When the cluster view's cursor is on a node. Running the action by name has the same restriction, because the
    /// cursor is not visible elsewhere.
    Node,
    /// When the overview lists problems, with a cursor of their own.
    Problems,
    /// In the rest of the cluster view, for a key that the problems take over.
    NodeWithoutProblems,
    /// In this list, and on the details page of any of its rows. Running the action by name has the same restriction.
    List(&'static List),
    /// In any list.
    Lists,
}

/// The part of the screen's state that decides what a key means.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyContext {
    pub(crate) view: View,
    pub(crate) focus: Pane,
    pub(crate) zoom: bool,
    /// The focused list, or the list whose row is open.
    pub(crate) list: Option<&'static List>,
    /// Whether the overview lists problems.
    pub(crate) has_problems: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Binding {
    /// The name used in the palette and the config file.
    pub(crate) name: &'static str,
    /// The default keys, spelled as in the config file. The footer and the help show the first.
    pub(crate) keys: &'static [&'static str],
    pub(crate) action: Action,
    pub(crate) help: &'static str,
    /// The label in the footer. A binding without a label appears only in the help.
    pub(crate) footer: Option<&'static str>,
    pub(crate) when: When,
}

/// Creates a binding without a footer label.
const fn row(
    when: When,
    name: &'static str,
    keys: &'static [&'static str],
    action: Action,
    help: &'static str,
) -> Binding {
    Binding { name, keys, action, help, footer: None, when }
}

impl Binding {
    const fn footer(mut self, word: &'static str) -> Binding {
        self.footer = Some(word);
        self
    }
}

impl When {
    /// Returns true if both conditions can hold in the same context, so that their keys could conflict.
    pub(crate) fn overlaps(self, other: When) -> bool {
        // Try every context: each list of each view, and each view with each pane focused.
        let lists =
            View::ALL.into_iter().flat_map(|view| view.lists().map(move |list| (view, Pane::Nodes, Some(list))));
        let others = View::ALL.into_iter().flat_map(|view| Pane::ALL.map(|pane| (view, pane, None)));
        let mut contexts = lists.chain(others).flat_map(|(view, focus, list)| {
            [false, view == View::Cluster].map(|has_problems| KeyContext {
                view,
                focus,
                zoom: false,
                list,
                has_problems,
            })
        });
        contexts.any(|context| self.is_active_in(context) && other.is_active_in(context))
    }

    pub(crate) fn is_active_in(self, context: KeyContext) -> bool {
        match self {
            When::Always => true,
            When::AwayFromPicture => context.view != View::Cluster && context.list != Some(&lists::certificates::LIST),
            When::In(view) => view == context.view,
            When::Pane(pane) => context.view == View::Cluster && pane == context.focus,
            // A zoomed pane of events, groups or problems hides the nodes, and with them the cursor.
            When::Node => {
                context.view == View::Cluster
                    && !(context.zoom && matches!(context.focus, Pane::Events | Pane::Groups | Pane::Problems))
            }
            When::Problems => context.has_problems,
            When::NodeWithoutProblems => When::Node.is_active_in(context) && !context.has_problems,
            When::List(list) => context.list == Some(list),
            When::Lists => context.list.is_some() && context.view != View::Page,
        }
    }

    /// Returns the name of the view, pane or list, or an empty string for `Always`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            When::Always => "",
            When::AwayFromPicture => "other views",
            When::In(view) => view.name(),
            When::Node | When::Problems | When::NodeWithoutProblems => View::Cluster.name(),
            When::Pane(pane) => pane.title(),
            When::List(list) => list.name,
            When::Lists => "lists",
        }
    }
}

/// All bindings: the lists' actions, the rows of `TABLE`, and a binding to open each list. Bindings that are active in
/// different places may share a name.
pub(crate) static ALL: LazyLock<Vec<Binding>> = LazyLock::new(|| {
    let actions = lists::ALL.iter().flat_map(|list| {
        list.actions.iter().map(|binding| {
            let word = match binding.name {
                // Distinguish this from `H`, which is in the same footer and heals all faults.
                "heal-one" => "heal this",
                "hold" => "suspend",
                name => name.split('-').next().unwrap_or_default(),
            };
            row(When::List(list), binding.name, binding.key, Action::OnRows(binding.action), binding.help).footer(word)
        })
    });
    // `TABLE` already opens some lists. The others get a binding without a key, for use in the palette.
    let unnamed = lists::ALL.iter().filter(|list| TABLE.iter().all(|row| row.name != list.name));
    // Insert the lists' actions just before `heal`, so that they come early in the footer.
    let (first, rest) = TABLE.split_at(TABLE.iter().position(|row| row.action == Action::Heal).unwrap_or_default());
    let opens = unnamed.map(|list| row(ANY, list.name, &[], Action::List(list), list.about));
    first.iter().cloned().chain(actions).chain(rest.iter().cloned()).chain(opens).collect()
});

const NODE: When = When::Node;
const LISTS: When = When::Lists;
const ANY: When = When::Always;
const CLUSTER: When = When::In(View::Cluster);
const EVENTS: When = When::Pane(Pane::Events);
const LOG: When = When::In(View::Log);

/// The fixed bindings, in the order shown by the footer and the help. A key runs the first row that matches.
const TABLE: &[Binding] = &[
    row(
        When::Problems,
        "fix",
        &["f"],
        Action::Fix,
        "run the command of the selected problem's remedy, after its preview",
    )
    .footer("fix"),
    row(NODE, "kill", &["K"], Action::OnNodes(nodes::KILL), "kill the marked nodes, or the one under the cursor")
        .footer("kill"),
    row(
        NODE,
        "cut",
        &["x"],
        Action::OnNodes(nodes::CUT),
        "cut the marked nodes, or the one under the cursor, from the others",
    )
    .footer("cut"),
    row(ANY, "heal", &["H"], Action::Heal, "heal all faults on all nodes").footer("heal"),
    row(
        NODE,
        "restart",
        &["r"],
        Action::OnNodes(nodes::RESTART),
        "restart the marked nodes, or the one under the cursor",
    )
    .footer("restart"),
    row(ANY, "submit", &["s"], Action::Form(&form::SUBMIT), "submit a job").footer("submit"),
    row(
        NODE,
        "write-x",
        &["w"],
        Action::WriteRegister,
        "in slow motion: write the next value of x to the selected node",
    )
    .footer("write"),
    row(NODE, "read-x", &["a"], Action::ReadRegister, "in slow motion: ask the selected node for x, in both ways")
        .footer("read"),
    row(
        CLUSTER,
        "run-job",
        &["J"],
        Action::StageJob,
        "in slow motion: submit a long job that a node runs, and follow it",
    )
    .footer("job"),
    row(CLUSTER, "stage", &["v"], Action::SwitchLayout, "switch between the overview and the picture of the cluster")
        .footer("picture"),
    row(When::AwayFromPicture, "picture", &["v"], Action::Picture, "the picture of the cluster"),
    row(NODE, "cut-one-way", &["X"], Action::Form(&form::CUT), "block messages from the marked nodes, but not to them"),
    row(NODE, "link", &["W"], Action::Form(&form::LINK), "link fault: delay, jitter, loss, duplicates, reordering"),
    row(NODE, "disk", &["D"], Action::Form(&form::DISK), "disk fault: slow, full, or a failing fsync"),
    row(NODE, "freeze", &["P"], Action::Form(&form::FREEZE), "freeze a node"),
    row(NODE, "clock", &["C"], Action::Form(&form::CLOCK), "skew a node's clock"),
    row(NODE, "transfer", &["T"], Action::OnNodes(nodes::TRANSFER), "make the node under the cursor the leader"),
    row(CLUSTER, "add", &["A"], Action::Form(&form::ADD), "add a node"),
    row(NODE, "remove", &[], Action::OnNodes(nodes::REMOVE), "remove the node under the cursor (no key: by name only)"),
    row(
        When::NodeWithoutProblems,
        "tab",
        &["f"],
        Action::ShowTab,
        "show the terminal tab of the node under the cursor",
    ),
    row(NODE, "close-tab", &["F"], Action::CloseTab, "close the terminal tab of a stopped node"),
    row(ANY, "mark", &["space"], Action::Mark, "mark a row or a node for the next command").footer("mark"),
    row(ANY, "open", &["enter"], Action::Open, "open the row or the node").footer("open"),
    row(LISTS, "mark-all", &["a"], Action::MarkAll, "mark all rows that match the filter, on every page"),
    row(LISTS, "details", &["i"], Action::Details, "all fields of the row under the cursor"),
    row(ANY, "back", &["esc"], Action::Back, "close, unmark or clear the filter; then go to the view before")
        .footer("back"),
    row(ANY, "up", &["up", "k"], Action::Up, "move up; in Events: scroll back"),
    row(ANY, "down", &["down", "j"], Action::Down, "move down; in Events: scroll forward"),
    row(ANY, "left", &["left", "h"], Action::Left, "older log entries; 100 ms back while paused"),
    row(ANY, "right", &["right", "l"], Action::Right, "newer log entries; 100 ms forward while paused"),
    row(
        ANY,
        "page-up",
        &["pgup", "ctrl-u"],
        Action::PageUp,
        "back by ten lines or twenty log entries; in slow motion, one event",
    ),
    row(
        ANY,
        "page-down",
        &["pgdn", "ctrl-d"],
        Action::PageDown,
        "forward by ten lines or twenty log entries; in slow motion, one step",
    ),
    row(ANY, "oldest", &["g", "home"], Action::Oldest, "go to the first or oldest"),
    row(ANY, "newest", &["G", "end"], Action::Newest, "go to the last or newest, and follow"),
    row(EVENTS, "every", &["e"], Action::AllEvents, "Events: only the important ones, or all").footer("every"),
    row(
        ANY,
        "filter",
        &["/"],
        Action::Filter,
        "filter: words, !words, node:n2 kind:vote term>6 state:running; in a log: search",
    )
    .footer("filter"),
    row(
        When::List(&lists::queues::LIST),
        "range",
        &["w"],
        Action::Range,
        "next time range of the graphs: 1m, 10m, 1h, 6h, 24h",
    )
    .footer("range"),
    row(LOG, "next", &["n"], Action::NextMatch, "next match").footer("next"),
    row(LOG, "previous", &["N"], Action::PreviousMatch, "previous match"),
    row(LOG, "next-node", &["tab"], Action::NextNode, "log of the next node").footer("node"),
    row(ANY, "sort", &["o"], Action::Sort, "sort by the next column"),
    row(ANY, "reverse", &["O"], Action::Reverse, "reverse the order"),
    row(CLUSTER, "pane", &["tab"], Action::NextPane, "next pane: log entries, links, all events, groups")
        .footer("pane"),
    row(CLUSTER, "previous-pane", &["shift-tab"], Action::PreviousPane, "previous pane"),
    row(CLUSTER, "zoom", &["z"], Action::Zoom, "enlarge the focused pane, and back").footer("zoom"),
    row(LISTS, "pane", &["tab"], Action::NextPane, "next list of this view").footer("list"),
    row(LISTS, "previous-pane", &["shift-tab"], Action::PreviousPane, "previous list of this view"),
    row(LISTS, "zoom", &["z"], Action::Zoom, "enlarge this list, and back"),
    row(ANY, "next-view", &["V"], Action::NextTab, "next view of this section"),
    row(ANY, "cluster", &["1"], Action::Go(View::Cluster), "the overview: problems, nodes, queues, throughput, events"),
    row(ANY, "raft-tabs", &["2"], Action::Picture, "the picture of the cluster"),
    row(ANY, "history", &["3"], Action::Go(View::History), "what has happened: leaders, faults, commands and problems"),
    row(ANY, "election", &[], Action::Go(View::Election), "the votes and messages of each election"),
    row(
        When::In(View::History),
        "election-messages",
        &["m"],
        Action::Go(View::Election),
        "the messages of the episode's election",
    ),
    row(ANY, "jobs", &["4"], Action::Go(View::Jobs), "jobs"),
    row(ANY, "queues", &["5"], Action::Go(View::Queues), "queues with job counts"),
    row(ANY, "log", &["6"], Action::Go(View::Log), "details and log of the node under the cursor"),
    row(ANY, "faults", &["7"], Action::Go(View::Faults), "active faults, and the measured effect of each"),
    row(ANY, "flow", &["8"], Action::Go(View::Flow), "schedules, limits and the jobs they hold back, workers"),
    row(ANY, "keys", &["9"], Action::Go(View::Keys), "locks with holders and waiters, keys, watches, leases"),
    row(
        ANY,
        "placement",
        &["0"],
        Action::List(&crate::lists::groups::LIST),
        "the Raft groups, with the nodes that hold each",
    ),
    row(
        ANY,
        "admin",
        &["U"],
        Action::Go(View::Admin),
        "nodes, groups, log entries, users, tokens, certificates, audit, backups",
    )
    .footer("admin"),
    row(
        ANY,
        "problems",
        &["!"],
        Action::List(&lists::problems::LIST),
        "problems with their remedies, and failed jobs by error",
    ),
    row(ANY, "group-up", &["<"], Action::Group(-1), "select the previous Raft group"),
    row(ANY, "group-down", &[">"], Action::Group(1), "select the next Raft group"),
    row(ANY, "pause", &["p"], Action::Pause, "stop and run: the clock in slow motion, or else the screen")
        .footer("pause"),
    row(ANY, "slow-replay", &["E"], Action::SlowReplay, "replay the last election or fault slowly, in the picture"),
    row(
        NODE,
        "timeout",
        &["c"],
        Action::OnNodes(nodes::TIMEOUT),
        "start an election on the marked nodes at once, without a pre-vote",
    )
    .footer("start an election"),
    row(CLUSTER, "matrix", &["m"], Action::Matrix, "switch between the picture and the matrix of links"),
    row(CLUSTER, "message", &["i"], Action::NextMessage, "pause, and open the next message in the picture")
        .footer("message"),
    row(CLUSTER, "drop-message", &["d"], Action::DropMessage, "in slow motion: drop the opened message"),
    row(ANY, "live", &["L"], Action::Live, "back to now; in a simulation to the newest, then to the end"),
    row(ANY, "step-back", &[","], Action::Step(Direction::Back), "100 ms back"),
    row(
        ANY,
        "step-on",
        &["."],
        Action::Step(Direction::Forward),
        "100 ms forward; in slow motion, run the clock that long",
    ),
    row(ANY, "event-back", &["["], Action::Event(Direction::Back), "previous event"),
    row(ANY, "event-on", &["]"], Action::Event(Direction::Forward), "next event; in slow motion, run the clock to it")
        .footer("step"),
    row(ANY, "jump-back", &["{"], Action::Jump(Direction::Back), "previous fault or election"),
    row(ANY, "jump-on", &["}"], Action::Jump(Direction::Forward), "next fault or election"),
    row(ANY, "slower", &["-"], Action::Slower, "play slower").footer("slower"),
    row(ANY, "faster", &["+", "="], Action::Faster, "play faster").footer("faster"),
    row(ANY, "record", &["R"], Action::Record, "start or stop recording to a file"),
    row(ANY, "dump", &["S"], Action::Screenshot, "save this screen as text, ANSI and SVG"),
    row(ANY, "copy", &["y"], Action::Copy, "copy what is under the cursor, the content of a page, or the last command")
        .footer("copy"),
    row(ANY, "mouse", &["M"], Action::Mouse, "mouse on or off (while on, shift selects text)"),
    row(ANY, "theme", &["t"], Action::Theme, "next theme: dark, light, colour-blind, mono, the terminal's own"),
    row(ANY, "repaint", &["ctrl-l"], Action::Repaint, "redraw the screen"),
    row(ANY, "suspend", &["ctrl-z"], Action::Suspend, "suspend; fg returns"),
    row(ANY, "palette", &[":"], Action::Palette, "run a command, or open a list: `:workers`, `:users`, `:job 17`")
        .footer("command"),
    row(ANY, "help", &["?"], Action::Help, "the keys of this place, and a search of all").footer("help"),
    row(ANY, "quit", &["q", "ctrl-c"], Action::Quit, "quit").footer("quit"),
];
