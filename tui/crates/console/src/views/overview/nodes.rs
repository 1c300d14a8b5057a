//! The nodes pane, with one row per node. A node that has left the cluster keeps its row and is marked as gone.
//!
//! The pane normally shows a few columns. When zoomed, it shows all of the Raft figures.

use raftdeck_cluster::{
    diagnosis::Kind,
    faults,
    health::quorum::{Nodes, VoteCount},
    snapshot::status::{SLOW_MS, Status},
    world::{
        fact::{NEVER, Slot},
        log::replication::{Difference, difference, log_ends},
        node::{Conn, Disconnect, Node},
        order::{Order, most_important},
        overview::Overview,
    },
};
use raftdeck_shared::{faults::UNTIL_HEALED, ids::NodeId, wire::Role};
use raftdeck_text::{
    cells::{natural_sort_key, width},
    format_span_ms,
    tone::Tone,
    values,
};
use raftdeck_types::JobState;
use ratatui::layout::Margin;

use super::{BORDERS, groups, safe_to_stop};
use crate::{
    model::{Hit, Model, view::Pane},
    style::{
        text::{count, shorten, span_us, with_commas},
        theme::Surface,
    },
    views::{
        SLOW_US, is_highlighted, logs,
        node_state::{self, side},
        widgets::{
            canvas::{Canvas, Line, wrap_within},
            table::{self, Table, tint_row},
        },
    },
};

const TIMER_CELLS: usize = 8;

/// Maximum width of a column. Only the last column may be wider.
const COLUMN_MAX: usize = 17;

/// The text of a table cell, and the tone that determines its colour.
type Cell = (String, Tone);

struct Column {
    title: &'static str,
    /// If not all columns fit, the column with the highest weight is dropped first. Weight 0 is never dropped.
    weight: u8,
    /// The minimum width.
    width: usize,
    is_number: bool,
    cell: fn(&NodeLine<'_>) -> Cell,
}

const fn text(title: &'static str, weight: u8, width: usize, cell: fn(&NodeLine<'_>) -> Cell) -> Column {
    Column { title, weight, width, is_number: false, cell }
}

const fn number(title: &'static str, weight: u8, width: usize, cell: fn(&NodeLine<'_>) -> Cell) -> Column {
    Column { title, weight, width, is_number: true, cell }
}

const LOG: &str = "log";
const STATE: &str = "state";

/// The log bar takes whatever width the other columns leave, up to this maximum.
const LOG_CELLS_MAX: usize = 44;
const LOG_CELLS_USUAL: usize = 12;

const NAME: Column = text("", 0, 2, |row| row.name());
const LEADS: Column = text("leads", 2, 9, |row| row.led_groups());
const ROLE: Column = text("role", 0, 8, |row| node_state::role(row.model, row.overview, row.slot));
const TERM: Column = number("term", 0, 4, |row| row.term());
const LOG_BAR: Column = text(LOG, 0, 8, |_| dash());
const COMMIT: Column = number("commit", 1, 6, |row| row.commit());
const STATE_COLUMN: Column = text(STATE, 0, 7, |row| row.state());

const BRIEF: [Column; 6] = [NAME, ROLE, TERM, LOG_BAR, COMMIT, STATE_COLUMN];

/// The usual columns for a cluster with several Raft groups. Role, term and log refer to the selected group.
const BRIEF_WITH_GROUPS: [Column; 7] = [NAME, LEADS, ROLE, TERM, LOG_BAR, COMMIT, STATE_COLUMN];

const SAFE: &str = "safe to stop?";
const SAFE_COLUMN: Column = text(SAFE, 0, 14, |row| safe_to_stop::answer(row.model, row.node));

/// The columns for a cluster without fault injection, whose pane of problems says more about a node's state.
const PRODUCTION: [Column; 7] =
    [NAME, ROLE, TERM, LOG_BAR, Column { weight: 2, ..COMMIT }, Column { weight: 1, ..STATE_COLUMN }, SAFE_COLUMN];
const PRODUCTION_WITH_GROUPS: [Column; 8] = [
    NAME,
    Column { weight: 1, ..LEADS },
    ROLE,
    Column { weight: 2, ..TERM },
    Column { weight: 3, ..LOG_BAR },
    Column { weight: 5, ..COMMIT },
    Column { weight: 4, ..STATE_COLUMN },
    SAFE_COLUMN,
];

/// The most rows of the note on why nodes are not safe to stop.
const NOTE_ROWS_MAX: usize = 3;

/// The columns of the zoomed pane, from left to right. The last one gets the remaining width.
const DETAILED: [Column; 17] = [
    NAME,
    ROLE,
    TERM,
    text("voted", 10, 5, |row| row.voted()),
    number("last", 2, 4, |row| row.reported(|s| plain(s.last.to_string()))),
    COMMIT,
    number("applied", 8, 7, |row| row.reported(|s| plain(s.applied.to_string()))),
    number("match", 9, 5, |row| {
        row.progress().filter(|(matched, _)| *matched > 0).map_or_else(dash, |(matched, _)| plain(matched.to_string()))
    }),
    number("lag", 3, 4, |row| row.lag()),
    number("contact", 5, 7, |row| row.last_contact()),
    text("election", 4, TIMER_CELLS, |row| row.election_bar()),
    number("", 7, 5, |row| (row.until_election().map_or(String::new(), |(left, _)| format_span_ms(left)), Tone::Dim)),
    number("queue", 4, 5, |row| row.waiting()),
    number("run", 6, 3, |row| row.node.last_status().map_or_else(dash, |s| plain(count(s.executing)))),
    number("fsync", 6, 5, |row| row.fsync()),
    text("conn", 1, 9, |row| row.conn()),
    text(STATE, 1, 14, |row| row.fault()),
];

fn plain(text: String) -> Cell {
    (text, Tone::Plain)
}

fn dash() -> Cell {
    ("-".to_owned(), Tone::Dim)
}

/// Returns the lines of the note below the nodes, for a pane of this width.
fn note(model: &Model, pane_width: usize) -> Vec<Line<'static>> {
    let note = if model.is_production_overview() { safe_to_stop::note(model.shown()) } else { None };
    let wrapped =
        |text| wrap_within("  ".into(), &model.skin.span(Tone::Dim, text), pane_width.saturating_sub(3), NOTE_ROWS_MAX);
    note.map(wrapped).unwrap_or_default()
}

/// Returns the height that has all nodes and the note.
pub(super) fn height(model: &Model, pane_width: usize) -> usize {
    model.shown().nodes.len().max(1) + note(model, pane_width).len() + BORDERS
}

pub(crate) fn draw(model: &Model, overview: &Overview, mut canvas: Canvas<'_>) {
    let world = model.shown();
    let row = |(slot, node)| NodeLine { model, overview, slot, node, has_replica: world.has_replica(node) };
    let rows = Vec::from_iter(visible_nodes(model, overview, canvas.height().saturating_sub(2), |_| true).map(row));
    let hidden = world.slots().filter(|(slot, _)| rows.iter().all(|shown| shown.slot != *slot));
    let (tone, summary) = summary(model, overview, &Vec::from_iter(hidden.map(row)));
    let note = note(model, canvas.width());
    let mut inside = canvas.frame(Pane::Nodes.title(), Tone::Dim, "");
    if rows.len() + note.len() <= inside.height() {
        inside.below(rows.len()).lines(note);
    }
    let mut canvas = canvas.region(canvas.area.inner(Margin::new(1, 0)));
    let table = fit_table(model, &rows, canvas.width());
    table.draw_titles_in_border(Pane::Nodes.title(), "", &mut canvas);
    for (index, row) in rows.iter().enumerate() {
        let is_selected = row.slot.0 == model.cursor;
        if is_selected {
            canvas.row(1 + index).fill(model.skin.surface(Surface::Card));
        }
        tint_row(&mut canvas, 1 + index, row.tone());
        let margin = table::margin(&model.skin, is_selected, model.marked.contains(&row.slot));
        canvas.line(1 + index, table.row(margin, |column| row.cell(column)));
        canvas.hit(1 + index, 0..usize::MAX, Hit::Node(row.slot));
    }
    if !summary.is_empty() {
        canvas.overlay_right(
            1,
            canvas.height().saturating_sub(1),
            model.skin.span(tone, format!(" {summary} ")).into(),
        );
    }
}

/// Returns the note in the lower border: a count of marked nodes, a membership change, the sort order or hidden nodes.
fn summary(model: &Model, overview: &Overview, hidden: &[NodeLine<'_>]) -> (Tone, String) {
    let unhealthy = hidden.iter().filter(|row| matches!(row.state().1, Tone::Warn | Tone::Bad)).count();
    if !model.marked.is_empty() {
        (Tone::You, format!("{} marked", model.marked.len()))
    } else if let Some(change) = change_of_members(model, overview) {
        (Tone::Warn, change)
    } else if unhealthy > 0 {
        (Tone::Warn, format!("{} more, {unhealthy} not ok", hidden.len()))
    } else if model.order != Order::default() {
        (Tone::Dim, format!("by {}{}", model.order.by.name(), if model.order.reversed { ", reversed" } else { "" }))
    } else if hidden.is_empty() {
        (Tone::Dim, String::new())
    } else {
        (Tone::Plain, format!("{} more, all ok", hidden.len()))
    }
}

/// Describes a membership change in progress: the old and new voters, and how far each set is from a majority.
pub(crate) fn change_of_members(model: &Model, overview: &Overview) -> Option<String> {
    let voters = &overview.network.voters;
    let reached = overview.network.best_connected_voters();
    let set = |label, nodes: &Nodes| {
        let names: Vec<String> = nodes.iter().map(|node| model.shown().name(*node)).collect();
        let share = VoteCount { have: nodes.intersection(&reached).count(), of: nodes.len() };
        let missing = match share.needed().saturating_sub(share.have) {
            0 => String::new(),
            missing => format!(", {missing} MISSING"),
        };
        format!("{label} {}: {} of {}{missing}", names.join(" "), share.have, share.of)
    };
    (!voters.outgoing.is_empty()).then(|| format!("{}; {}", set("old", &voters.outgoing), set("new", &voters.current)))
}

fn fit_table(model: &Model, rows: &[NodeLine<'_>], max_width: usize) -> Table<&'static Column> {
    let world = model.shown();
    let widest = |column: &Column| rows.iter().map(|row| width(&(column.cell)(row).0)).max().unwrap_or_default();
    let all: &[Column] = if model.zoom {
        &DETAILED
    } else if model.is_production_overview() {
        if world.has_groups() { &PRODUCTION_WITH_GROUPS } else { &PRODUCTION }
    } else if world.has_groups() {
        &BRIEF_WITH_GROUPS
    } else {
        &BRIEF
    };
    let measured = all.iter().map(|column| table::Column {
        key: column,
        title: match column.title {
            LOG | "role" if world.has_groups() => format!("{} {}", world.group(), column.title),
            title => title.to_owned(),
        },
        width: widest(column).clamp(column.width, if column.title == SAFE { usize::MAX } else { COLUMN_MAX }),
        is_number: column.is_number,
        weight: column.weight,
    });
    let mut table = Table::new(measured.collect(), 2, max_width);
    // Hand out the spare width: first a useful size for the log bar, then the state text, then the log bar again.
    table.widen(|column| column.title == LOG, LOG_CELLS_USUAL);
    table.widen(|column| column.title == STATE, all.iter().find(|column| column.title == STATE).map_or(0, widest));
    table.widen(|column| column.title == LOG, LOG_CELLS_MAX);
    table
}

/// Returns the nodes that fit into `rows` rows, in the chosen order.
pub(crate) fn visible_nodes<'a>(
    model: &'a Model,
    overview: &Overview,
    rows: usize,
    is_wanted: impl Fn(&Node) -> bool,
) -> impl Iterator<Item = (Slot, &'a Node)> {
    let mut order = model.order.of(model.shown(), overview);
    order.retain(|slot| model.shown().node(*slot).is_some_and(&is_wanted));
    most_important(model.shown(), overview, &mut order, Slot(model.cursor), rows);
    order.into_iter().filter_map(|slot| Some((slot, model.shown().node(slot)?)))
}

/// One node's row in the table. Its methods compute the cells.
struct NodeLine<'a> {
    model: &'a Model,
    overview: &'a Overview,
    slot: Slot,
    node: &'a Node,
    has_replica: bool,
}

impl NodeLine<'_> {
    /// Returns the tone that tints the whole row.
    fn tone(&self) -> Tone {
        match node_state::role(self.model, self.overview, self.slot) {
            (_, Tone::Bad) => Tone::Bad,
            _ => self.state().1,
        }
    }

    fn cell(&self, column: &table::Column<&'static Column>) -> Line<'static> {
        let model = self.model;
        let skin = &self.model.skin;
        if column.key.title == LOG
            && self.difference().is_some()
            && let Some(bar) = logs::bar::spans(model, self.overview, self.node, column.width)
        {
            return bar.into();
        }
        let (text, tone) = (column.key.cell)(self);
        let is_name = tone == Tone::Title;
        let is_selected = self.slot.0 == model.cursor;
        Line::from(match tone {
            // If the theme has no row background, highlight only the name, so that the row keeps its colours.
            _ if is_name && (is_highlighted(model, self.node) || (is_selected && !skin.is_painted())) => {
                skin.span(Tone::Cursor, text)
            }
            _ if is_name && self.tone() == Tone::Bad => skin.span(Tone::Bad, text),
            // Dim the values of a node that is not reporting, since they are stale.
            Tone::Plain if !self.node.live() => skin.span(Tone::Dim, text),
            Tone::Good => skin.strong(tone, text),
            _ if column.key.title == STATE && self.tone() == Tone::Bad => {
                skin.span(Tone::Bad, shorten(&text, column.width))
            }
            _ => skin.span(tone, shorten(&text, column.width)),
        })
    }

    /// Computes a cell from the node's last status, or returns a dash if there is none for the selected group.
    fn reported(&self, cell: impl Fn(&Status) -> Cell) -> Cell {
        self.replica().map_or_else(dash, cell)
    }

    fn commit(&self) -> Cell {
        let ends = log_ends(self.model.shown(), self.overview, self.node).filter(|_| self.has_replica);
        ends.map_or_else(dash, |(_, commit)| plain(with_commas(commit)))
    }

    fn replica(&self) -> Option<&Status> {
        if self.has_replica { self.node.last_status() } else { None }
    }

    fn is_gone(&self) -> bool {
        self.model.shown().has_left(self.node)
    }

    fn name(&self) -> Cell {
        (self.model.shown().short_name(&self.node.name, COLUMN_MAX), Tone::Title)
    }

    fn led_groups(&self) -> Cell {
        match groups::replica_and_leader_counts(&self.overview.groups, self.node) {
            [_, 0] => dash(),
            [_, led] => plain(values::count(led, "group")),
        }
    }

    /// Returns how the node's log differs from the reference log, which all logs are compared with.
    fn difference(&self) -> Option<Difference> {
        if !self.has_replica || self.is_gone() {
            return None;
        }
        difference(self.model.shown(), self.overview, self.node)
    }

    /// Says in words what is wrong with the node and its log.
    fn state(&self) -> Cell {
        let has_only_cuts = self
            .node
            .live_status()
            .is_some_and(|status| self.has_faults() && status.faults.iter().all(|fault| faults::cut(fault).is_some()));
        let problem = match side(self.overview, self.node) {
            Some(Tone::Bad) if self.node.live() => ("cut off".into(), Tone::Bad),
            // A node on the majority side of a partition works fine, even though its links to the minority are cut.
            Some(_) if has_only_cuts => dash(),
            _ => self.fault(),
        };
        let mut parts = Vec::from_iter((problem != dash()).then_some(problem));
        match self.difference() {
            Some(Difference { conflicting: entries @ 1.., .. }) => {
                parts.push((format!("{} in conflict", count(entries)), Tone::Bad));
            }
            Some(Difference { behind: entries @ 1.., .. }) => {
                parts.push((format!("{} behind", with_commas(entries)), Tone::Warn));
            }
            Some(_) if parts.is_empty() && self.node.live() => return ("in sync".into(), Tone::Dim),
            _ => {}
        }
        let Some((_, tone)) = parts.first() else { return dash() };
        (Vec::from_iter(parts.iter().map(|(text, _)| text.as_str())).join(", "), *tone)
    }

    /// Returns the number of jobs waiting in the node's replicas.
    fn waiting(&self) -> Cell {
        let available_in_groups = |s: &Status| {
            s.groups
                .iter()
                .filter_map(|group| group.job_counts.get(JobState::Available as usize))
                .fold(0, |sum: u64, jobs| sum.saturating_add(*jobs))
        };
        self.node
            .last_status()
            .map_or_else(dash, |s| plain(count(available_in_groups(s).max(s.jobs().count(JobState::Available)))))
    }

    fn term(&self) -> Cell {
        self.reported(|status| (status.term.to_string(), Tone::Term(status.term)))
    }

    /// Returns true if any node reports this problem for this node. We rely on that rather than on the raw figures,
    /// because brief spikes of lag and latency are normal under load.
    fn has_problem(&self, kind: Kind) -> bool {
        let mut all = self.model.shown().nodes.iter().filter_map(Node::live_status).flat_map(|status| &status.problems);
        all.any(|problem| Some(NodeId(problem.node)) == self.node.id && Kind::of(problem) == kind)
    }

    fn has_faults(&self) -> bool {
        self.node.last_status().is_some_and(|status| !status.faults.is_empty())
    }

    fn voted(&self) -> Cell {
        self.reported(|s| {
            if s.voted_for == 0 {
                dash()
            } else {
                plain(self.model.shown().short_name(&self.model.shown().name(NodeId(s.voted_for)), COLUMN_MAX))
            }
        })
    }

    /// Returns the leader's match index for this node, and how many entries the node is behind.
    fn progress(&self) -> Option<(u64, u64)> {
        let status = self.replica()?;
        let leader = self.model.shown().node(self.overview.leader?)?.last_status()?;
        let matched = leader.peer(status.id())?.match_index;
        // The node's own status may be newer than the leader's view of it. But its uncommitted entries may come from
        // another leader, so count them only if they match this leader's log.
        let (term, last) = status.log_end();
        let is_same = leader.tail.term_at(last) == Some(term) || term.0 == leader.term;
        let replicated = matched.max(if is_same { status.last } else { status.commit });
        Some((matched, leader.last.saturating_sub(replicated)))
    }

    fn lag(&self) -> Cell {
        match self.progress().filter(|_| !self.is_gone()) {
            None => dash(),
            Some((_, 0)) => plain("0".into()),
            Some((_, lag)) if !self.node.live() || self.has_faults() || self.has_problem(Kind::FollowerBehind) => {
                (count(lag), Tone::Warn)
            }
            Some((_, lag)) => plain(count(lag)),
        }
    }

    /// Returns how long ago the node heard from the leader. For a silent node, returns how long ago we heard it.
    fn last_contact(&self) -> Cell {
        self.reported(|status| match status.role() {
            _ if self.is_gone() => dash(),
            _ if !self.node.live() => (format_span_ms(self.node.age_ms(self.model.shown().now)), Tone::Warn),
            Role::Leader => dash(),
            _ => (format_span_ms(status.heard_ms), if status.heard_ms > SLOW_MS { Tone::Warn } else { Tone::Plain }),
        })
    }

    fn until_election(&self) -> Option<(u64, u64)> {
        node_state::until_election(self.replica().filter(|_| self.node.live())?)
    }

    fn election_bar(&self) -> Cell {
        let status = self.replica().filter(|_| self.node.live());
        let Some((filled, tone)) = status.and_then(|status| node_state::election_bar(self.model, status, TIMER_CELLS))
        else {
            return dash();
        };
        let glyphs = &self.model.skin.glyphs;
        (glyphs.gauge.repeat(filled) + &glyphs.missing.repeat(TIMER_CELLS - filled), tone)
    }

    fn fsync(&self) -> Cell {
        self.node.last_status().map_or_else(dash, |status| match status.fsync_latency.filter(|_| self.node.live()) {
            None => dash(),
            Some(latency) if latency.p99_us >= SLOW_US && (self.has_faults() || self.has_problem(Kind::SlowDisk)) => {
                (span_us(latency.p99_us), Tone::Bad)
            }
            Some(latency) => plain(span_us(latency.p99_us)),
        })
    }

    fn conn(&self) -> Cell {
        let now = self.model.shown().now;
        match &self.node.conn {
            _ if self.is_gone() => dash(),
            Conn::Live => plain("live".into()),
            Conn::Silent { .. } => (format!("{} ago", format_span_ms(self.node.age_ms(now))), Tone::Warn),
            Conn::Connecting => ("connect".into(), Tone::Warn),
            // A simulated node is never retried; its scenario restarts it.
            Conn::Retrying { at_run_ms: NEVER, .. } => dash(),
            Conn::Retrying { at_run_ms, .. } => {
                (format!("try {}", format_span_ms(at_run_ms.saturating_sub(now.run_ms))), Tone::Warn)
            }
            Conn::Foreign(_) => ("refused".into(), Tone::Bad),
        }
    }

    /// Describes the node's most important problem: a lost connection, an injected fault, or a clock or disk problem.
    fn fault(&self) -> Cell {
        let world = self.model.shown();
        match (&self.node.conn, &self.node.status) {
            _ if self.is_gone() => ("left the cluster".into(), Tone::Dim),
            (Conn::Retrying { cause: Some(Disconnect::OtherCluster), .. }, _) => ("other cluster".into(), Tone::Bad),
            (Conn::Retrying { cause: Some(Disconnect::AccessRefused | Disconnect::CertificateExpired), .. }, _) => {
                ("access refused".into(), Tone::Warn)
            }
            (Conn::Retrying { .. }, _) if !world.is_down(self.overview, self.node) && self.node.failed => {
                ("not reachable from here".into(), Tone::Warn)
            }
            (Conn::Retrying { cause: Some(Disconnect::NoProcess), .. }, _) => ("no process".into(), Tone::Warn),
            (Conn::Retrying { why, .. }, _) => (why.clone(), Tone::Warn),
            (Conn::Silent { .. }, _) => ("no contact".into(), Tone::Warn),
            (Conn::Foreign(cluster), _) => (format!("belongs to {cluster}"), Tone::Bad),
            (Conn::Live, Some((status, at))) if !status.faults.is_empty() => {
                let is_cut = |peer| status.faults.iter().any(|fault| faults::cut(fault) == Some(NodeId(peer)));
                let mut faults: Vec<String> = status
                    .faults
                    .iter()
                    .map(|fault| match (faults::cut(fault), faults::peer(fault)) {
                        (Some(peer), _) => world.name(peer),
                        (None, Some(peer)) => format!("{}: {}", world.name(peer), faults::describe(fault)),
                        (None, None) => faults::describe(fault),
                    })
                    .collect();
                faults.sort_by_key(|name| natural_sort_key(name));
                if status.peers.len() > 1 && status.peers.iter().all(|peer| is_cut(peer.node)) {
                    faults = vec!["all".into()];
                }
                // Show faults in red, except on the side of a partition that can still elect a leader.
                let tone =
                    side(self.overview, self.node).filter(|tone| *tone == Tone::Good).map_or(Tone::Bad, |_| Tone::Warn);
                // The faults' remaining time was reported with the status, so subtract the status's age.
                let age = world.now.run_ms.saturating_sub(at.run_ms);
                let left = match status.faults.iter().map(|fault| fault.left_ms).max() {
                    None | Some(UNTIL_HEALED) => String::new(),
                    Some(left_ms) => format!("{} ", format_span_ms(left_ms.saturating_sub(age))),
                };
                (format!("{} {left}{}", self.model.skin.glyphs.cut, faults.join(" ")), tone)
            }
            (Conn::Live, Some((status, _))) if status.clock_ahead_ms != 0 => {
                (format!("clock off by {}", format_span_ms(status.clock_ahead_ms.unsigned_abs())), Tone::Bad)
            }
            (Conn::Live, Some((status, _))) if status.disk_space.is_some_and(|space| space.is_low()) => {
                ("low on disk space".into(), Tone::Bad)
            }
            (Conn::Live, _) if self.has_problem(Kind::SlowDisk) => ("slow disk".into(), Tone::Warn),
            (Conn::Live, Some((status, _))) if status.draining.contains(&status.node) => ("draining".into(), Tone::Dim),
            (Conn::Connecting | Conn::Live, _) => dash(),
        }
    }
}
