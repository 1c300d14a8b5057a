//! The glyphs that the views draw with, in Unicode and in ASCII.

use raftdeck_look::terminal;
use ratatui::symbols::border;

/// The symbols for one character set. The [`UNICODE`] symbols are one cell wide, except in terminals that use East
/// Asian character widths.
#[derive(Clone, Copy, Debug)]
pub struct Glyphs {
    pub leader: &'static str,
    pub down: &'static str,
    pub cut: &'static str,
    pub live: &'static str,
    pub waiting: &'static str,
    pub cursor: &'static str,
    pub marked: &'static str,
    pub missing: &'static str,
    pub good: &'static str,
    pub bad: &'static str,
    pub bar: &'static str,
    /// The line of an arrow. The next four fields are arrowheads that point right, left, up and down.
    pub shaft: &'static str,
    pub right: &'static str,
    pub left: &'static str,
    pub up: &'static str,
    pub below: &'static str,
    /// A small arrow that points from a problem to its fix, or from a sender to a receiver.
    pub leads_to: &'static str,
    /// Whether the terminal has half blocks and Braille dots.
    pub has_blocks: bool,
    /// Line-drawing characters for the links between nodes. The index is a bit mask of the cell's sides that the line
    /// touches: 1 right, 2 down, 4 left, 8 up.
    pub link: [char; 16],
    pub heavy_link: [char; 16],
    pub broken_link: [char; 16],
    /// A committed entry in the one-row drawing of a log.
    pub committed: &'static str,
    pub uncommitted: &'static str,
    /// Shown in place of log entries that are left out.
    pub fold: &'static str,
    /// Card borders for themes without background surfaces: a normal node, a leader, and a stopped node.
    pub card: border::Set<'static>,
    pub card_leader: border::Set<'static>,
    pub card_stopped: border::Set<'static>,
    pub paused: &'static str,
    /// Bars of increasing height for graphs, from one eighth of a cell to a full cell.
    pub bars: [&'static str; 8],
    /// A filled cell of a gauge. It is thin, so that the gauges of neighbouring rows stay apart.
    pub gauge: &'static str,
    pub border: border::Set<'static>,
    /// Replace a frame's two upper corners when it shares that border with the frame above.
    pub joints: [&'static str; 2],
    /// Marks a log entry that is lost.
    pub cross: &'static str,
    pub unequal: &'static str,
    /// A job that is not due yet, and one that will not run.
    pub later: &'static str,
    pub dropped: &'static str,
    pub candidate: &'static str,
}

pub const UNICODE: Glyphs = Glyphs {
    leader: "★",
    down: "✗",
    cut: "╳",
    live: "●",
    waiting: "○",
    cursor: "▶",
    marked: "■",
    missing: "·",
    good: "✓",
    bad: "✗",
    bar: "│",
    shaft: "─",
    right: "▶",
    left: "◀",
    up: "▲",
    below: "▼",
    leads_to: "→",
    has_blocks: true,
    link: [' ', '─', '│', '╭', '─', '─', '╮', '┬', '│', '╰', '│', '├', '╯', '┴', '┤', '┼'],
    heavy_link: [' ', '━', '┃', '┏', '━', '━', '┓', '┳', '┃', '┗', '┃', '┣', '┛', '┻', '┫', '╋'],
    broken_link: [' ', '╌', '╎', '╭', '╌', '╌', '╮', '┬', '╎', '╰', '╎', '├', '╯', '┴', '┤', '┼'],
    committed: "■",
    uncommitted: "□",
    fold: "··",
    card: border::ROUNDED,
    card_leader: border::THICK,
    card_stopped: border::Set {
        vertical_left: "╎",
        vertical_right: "╎",
        horizontal_top: "╌",
        horizontal_bottom: "╌",
        ..border::ROUNDED
    },
    paused: "‖",
    bars: ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"],
    gauge: "━",
    border: border::ROUNDED,
    joints: ["├", "┤"],
    cross: "×",
    unequal: "≠",
    later: "◌",
    dropped: "−",
    candidate: "◆",
};

pub const ASCII: Glyphs = Glyphs {
    leader: "*",
    down: "X",
    cut: "#",
    live: "*",
    waiting: "o",
    cursor: ">",
    marked: "+",
    missing: ".",
    good: "ok",
    bad: "NO",
    bar: "|",
    shaft: "-",
    right: ">",
    left: "<",
    up: "^",
    below: "v",
    leads_to: "->",
    has_blocks: false,
    link: [' ', '-', '|', '+', '-', '-', '+', '+', '|', '+', '|', '+', '+', '+', '+', '+'],
    heavy_link: [' ', '=', '|', '+', '=', '=', '+', '+', '|', '+', '|', '+', '+', '+', '+', '+'],
    broken_link: [' ', '.', ':', '+', '.', '.', '+', '+', ':', '+', ':', '+', '+', '+', '+', '+'],
    committed: "#",
    uncommitted: "o",
    fold: "..",
    card: ASCII_BORDER,
    card_leader: border::Set { horizontal_top: "=", horizontal_bottom: "=", ..ASCII_BORDER },
    card_stopped: border::Set {
        vertical_left: ":",
        vertical_right: ":",
        horizontal_top: ".",
        horizontal_bottom: ".",
        ..ASCII_BORDER
    },
    paused: "||",
    bars: [".", ".", ":", ":", "|", "|", "#", "#"],
    gauge: "=",
    joints: ["+", "+"],
    cross: "X",
    unequal: "!",
    later: ".",
    dropped: "-",
    candidate: "?",
    border: ASCII_BORDER,
};

const ASCII_BORDER: border::Set<'static> = border::Set {
    top_left: "+",
    top_right: "+",
    bottom_left: "+",
    bottom_right: "+",
    vertical_left: "|",
    vertical_right: "|",
    horizontal_top: "-",
    horizontal_bottom: "-",
};

impl Glyphs {
    /// Returns a legend for the given meanings. A glyph means the same in every view.
    pub fn legend(&self, meanings: &[&str]) -> String {
        let marks = [
            (self.leader, "leader"),
            (self.cut, "cut"),
            (self.down, "down"),
            (self.missing, "missing"),
            (self.missing, "no answer"),
            ("!", "slow"),
            ("?", "unknown"),
        ];
        let marks = meanings.iter().filter_map(|meaning| marks.iter().find(|(_, known)| known == meaning));
        marks.map(|(mark, meaning)| format!("{mark} {meaning}")).collect::<Vec<_>>().join("   ")
    }

    /// Returns the ASCII glyphs if requested, or if the Unicode glyphs are double-width or unavailable in this locale.
    pub fn choose(ascii: bool) -> Glyphs {
        if ascii || terminal::needs_ascii() { ASCII } else { UNICODE }
    }
}
