//! Colours and marks.
//!
//! The views name the meaning of a cell ([`Tone`]) and its mark ([`Glyphs`]); only this file knows how they look. The
//! default theme uses the terminal's own foreground, background and 16 colours. A colour only repeats what the text says.
//!
//! `NO_COLOR` selects the mono theme, which has bold and reversed text only. The terminal library would handle `NO_COLOR` by
//! a reset after each attribute, which would also remove the cursor, so this is switched off there.

use std::{borrow::Cow, env};

use raftdeck_control::text::zone::Zone;
use ratatui::{
    buffer::Buffer,
    style::{Color, Modifier, Style},
    symbols::border,
    text::Span,
};

pub use raftdeck_control::text::tone::Tone;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Theme {
    /// The terminal's own 16 colours, for a dark background.
    #[default]
    Dark,
    /// Darker colours, for a light background.
    Light,
    /// Blue and orange instead of green and red; after Okabe and Ito.
    ColourBlind,
    Mono,
}

/// The colours of a theme, by their ANSI numbers. Numbers below 16 are the terminal's own colours.
struct Palette {
    /// In the order of [`ROLES`].
    roles: [u8; ROLES.len()],
    /// Backgrounds that differ for neighbouring terms, each with a foreground that is readable on it. None is yellow or red, which
    /// mean trouble.
    terms: [(u8, u8); 6],
    /// The background and the text, where those of the terminal cannot be relied on.
    background: u8,
    text: u8,
}

const DARK: Palette = Palette {
    roles: [8, 6, 2, 3, 1, 5],
    terms: [(15, 0), (12, 0), (13, 0), (10, 0), (7, 0), (14, 0)],
    background: 233,
    text: 252,
};

const LIGHT: Palette = Palette {
    roles: [243, 25, 28, 130, 160, 90],
    terms: [(153, 0), (183, 0), (25, 15), (157, 0), (90, 15), (250, 0)],
    background: 231,
    text: 234,
};

const COLOUR_BLIND: Palette = Palette {
    roles: [244, 74, 39, 220, 208, 175],
    terms: [(74, 0), (250, 0), (25, 15), (60, 15), (175, 0), (36, 0)],
    background: 233,
    text: 252,
};

/// The roles whose colours the config file can change.
pub const ROLES: [&str; 6] = ["dim", "focus", "good", "warn", "bad", "you"];

impl Theme {
    /// All themes, in the order of the key that changes them.
    pub const ALL: [Theme; 4] = [Theme::Dark, Theme::Light, Theme::ColourBlind, Theme::Mono];

    /// Its name on the command line and in the config file.
    pub fn name(self) -> &'static str {
        ["dark", "light", "colour-blind", "mono"][self as usize]
    }

    pub fn parse(name: &str) -> Result<Theme, String> {
        let found = Theme::ALL.into_iter().find(|theme| theme.name() == name);
        found.ok_or_else(|| format!("{name:?} is no theme: dark, light, colour-blind, mono"))
    }

    /// Returns the mono theme if `NO_COLOR` is set or the terminal has no colours, and the light one if `COLORFGBG` says so.
    pub fn detect() -> Theme {
        let no_color = env::var_os("NO_COLOR").is_some_and(|v| !v.is_empty());
        if no_color || env::var("TERM").is_ok_and(|terminal| lacks_colours(&terminal)) {
            return Theme::Mono;
        }
        let is_light = env::var("COLORFGBG").is_ok_and(|colours| colours.ends_with(";7") || colours.ends_with(";15"));
        if is_light { Theme::Light } else { Theme::Dark }
    }

    fn palette(self) -> &'static Palette {
        match self {
            Theme::Dark | Theme::Mono => &DARK,
            Theme::Light => &LIGHT,
            Theme::ColourBlind => &COLOUR_BLIND,
        }
    }
}

/// The marks. Those of [`UNICODE`] take one cell only in terminals that do not use East Asian widths.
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
    /// A sender, and arrows with their shaft.
    pub shaft: &'static str,
    pub right: &'static str,
    pub left: &'static str,
    pub here: &'static str,
    pub below: &'static str,
    pub heart: &'static str,
    /// Whether slanted lines are drawn with the dots of Braille characters.
    pub has_braille: bool,
    /// The frames of a node in the picture: any, one that leads, and one that does not run.
    pub card: border::Set<'static>,
    pub card_leader: border::Set<'static>,
    pub card_stopped: border::Set<'static>,
    pub paused: &'static str,
    pub rises: [&'static str; 8],
    /// A filled cell of a gauge. It is thin, so that the gauges of neighbouring rows stay apart.
    pub gauge: &'static str,
    pub border: border::Set<'static>,
    /// The upper corners of a frame directly below another.
    pub joints: [&'static str; 2],
    /// The ends of a line between two panes that stand side by side.
    pub dividers: [&'static str; 2],
    /// A failed attempt in a graph, and a conflicting entry in a bar.
    pub cross: &'static str,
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
    here: "▲",
    below: "▼",
    heart: "♥",
    has_braille: true,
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
    rises: ["▁", "▂", "▃", "▄", "▅", "▆", "▇", "█"],
    gauge: "━",
    border: border::ROUNDED,
    joints: ["├", "┤"],
    dividers: ["┬", "┴"],
    cross: "×",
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
    here: "^",
    below: "v",
    heart: "hb",
    has_braille: false,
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
    rises: [".", ".", ":", ":", "|", "|", "#", "#"],
    gauge: "=",
    joints: ["+", "+"],
    dividers: ["+", "+"],
    cross: "x",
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
    /// Explains marks, by their meanings. A mark means the same in all views.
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

    /// Returns the ASCII marks if they are requested, or if the others take two cells or are missing in this locale.
    pub fn choose(ascii: bool) -> Glyphs {
        let locale = ["LC_ALL", "LC_CTYPE", "LANG"].iter().find_map(|k| env::var(k).ok().filter(|v| !v.is_empty()));
        if ascii || locale.is_some_and(|l| locale_needs_ascii(&l)) { ASCII } else { UNICODE }
    }
}

fn lacks_colours(terminal: &str) -> bool {
    let is_dec = terminal.strip_prefix("vt").is_some_and(|model| model.starts_with(|c: char| c.is_ascii_digit()));
    terminal == "dumb" || is_dec || terminal.ends_with("-mono") || terminal.ends_with("-m")
}

fn locale_needs_ascii(locale: &str) -> bool {
    let lower = locale.to_ascii_lowercase();
    let wide = ["zh", "ja", "ko"].iter().any(|l| lower.starts_with(l));
    let utf8 = lower.contains("utf-8") || lower.contains("utf8");
    wide || !utf8
}

#[derive(Clone, Copy, Debug)]
pub struct Skin {
    pub theme: Theme,
    pub glyphs: Glyphs,
    /// The colours of the config file, in the order of [`ROLES`]. The mono theme does not use them.
    pub own: [Option<Color>; ROLES.len()],
    pub zone: Zone,
    /// The theme was chosen by a key, so it may not suit the terminal's background, and brings its own.
    pub has_own_background: bool,
}

impl Default for Skin {
    fn default() -> Skin {
        Skin::new(Theme::default(), UNICODE)
    }
}

impl Skin {
    pub fn new(theme: Theme, glyphs: Glyphs) -> Skin {
        Skin { theme, glyphs, own: [None; ROLES.len()], zone: Zone::Utc, has_own_background: false }
    }

    /// Replaces the terminal's default colours in a finished frame, if the theme brings its own.
    pub fn paint_background(&self, frame: &mut Buffer) {
        if !self.has_own_background || self.theme == Theme::Mono {
            return;
        }
        let palette = self.theme.palette();
        for cell in &mut frame.content {
            if cell.bg == Color::Reset {
                cell.bg = Color::Indexed(palette.background);
            }
            if cell.fg == Color::Reset {
                cell.fg = Color::Indexed(palette.text);
            }
        }
    }

    /// Returns a text that is drawn by its meaning.
    pub fn span<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Span<'a> {
        Span::styled(text, self.style(tone))
    }

    pub fn style(&self, tone: Tone) -> Style {
        let (plain, bold) = (Style::new(), Style::new().add_modifier(Modifier::BOLD));
        let palette = self.theme.palette();
        let role = |at: usize| self.own[at].unwrap_or(Color::Indexed(palette.roles[at]));
        let style = match tone {
            Tone::Plain => plain,
            Tone::Title => bold,
            // It covers cells of several colours, which would all be reversed.
            Tone::Cursor => plain.fg(Color::Reset).bg(Color::Reset).add_modifier(Modifier::REVERSED),
            Tone::Dim => plain.fg(role(0)),
            Tone::Focus | Tone::Key => bold.fg(role(1)),
            Tone::Good => plain.fg(role(2)),
            Tone::Warn => plain.fg(role(3)),
            Tone::Bad => bold.fg(role(4)),
            Tone::You => bold.fg(role(5)),
            Tone::Term(term) => {
                let (back, fore) = palette.terms[(term % 6) as usize];
                plain.bg(Color::Indexed(back)).fg(Color::Indexed(fore))
            }
        };
        if self.theme == Theme::Mono { plain.add_modifier(style.add_modifier) } else { style }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_locale_decides_whether_ascii_is_needed() {
        for (locale, ascii) in
            [("en_US.UTF-8", false), ("C.utf8", false), ("C", true), ("ja_JP.UTF-8", true), ("de_DE.ISO-8859-1", true)]
        {
            assert_eq!(locale_needs_ascii(locale), ascii, "{locale}");
        }
    }

    #[test]
    fn old_terminals_get_no_colours() {
        assert!(["vt100", "vt220", "xterm-mono"].into_iter().all(lacks_colours));
        assert!(!["xterm", "xterm-16color", "vte-256color", "linux"].into_iter().any(lacks_colours));
    }

    #[test]
    fn themes_are_parsed_by_name() {
        for theme in Theme::ALL {
            assert_eq!(Theme::parse(theme.name()), Ok(theme));
        }
        assert!(Theme::parse("darkish").unwrap_err().starts_with("\"darkish\" is no theme"));
    }

    #[test]
    fn neighbouring_terms_differ_in_every_theme() {
        for theme in [Theme::Dark, Theme::Light, Theme::ColourBlind] {
            let back = |term| Skin::new(theme, UNICODE).style(Tone::Term(term)).bg;
            for term in 0..12 {
                for next in 1..6 {
                    assert_ne!(back(term), back(term + next), "{theme:?} {term} {next}");
                }
            }
        }
    }

    #[test]
    fn mono_has_no_colours() {
        for tone in [Tone::Plain, Tone::Dim, Tone::Focus, Tone::Bad, Tone::You, Tone::Cursor, Tone::Term(7)] {
            let mut skin = Skin::new(Theme::Mono, UNICODE);
            skin.own = [Some(Color::Red); ROLES.len()];
            let style = skin.style(tone);
            let none = |c: Option<Color>| matches!(c, None | Some(Color::Reset));
            assert!(none(style.fg) && none(style.bg), "{tone:?}");
        }
    }
}
