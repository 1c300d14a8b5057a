//! The console's themes, which decide the colour and style of everything on screen.
//!
//! The views say what a cell means ([`Tone`], [`Surface`], [`Fill`]), and only this file decides how that looks. A
//! *painted* theme has its own background, tints and gradients. The other themes keep the terminal's background, and
//! convey the same information with frames, reverse video and glyphs.
//!
//! `NO_COLOR` selects the mono theme, which uses only bold and reverse video. We disable the terminal library's own
//! handling of `NO_COLOR`, because it resets the style after each attribute and would make our cursor invisible.

use std::borrow::Cow;

use raftdeck_look::{
    colour::Rgb,
    palette::{self, BASIC_TERMS, Palette, term_place},
    terminal::{self, Colours},
};
use raftdeck_text::{cells::ELLIPSIS, zone::Zone};
use ratatui::{
    buffer::Buffer,
    style::{Color, Modifier, Style},
    text::Span,
};

use super::glyphs::{Glyphs, UNICODE};
pub use raftdeck_text::tone::Tone;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Theme {
    /// Painted, unless the terminal has only 16 colours.
    #[default]
    Dark,
    Light,
    /// Blue and orange instead of green and red.
    ColourBlind,
    Mono,
    /// The terminal's own background and 16 colours.
    Terminal,
}

/// The roles whose colours the config file can change.
pub const ROLES: [&str; 6] = ["dim", "focus", "good", "warn", "bad", "you"];

impl Theme {
    /// All themes, in the order in which the theme key cycles through them.
    pub const ALL: [Theme; 5] = [Theme::Dark, Theme::Light, Theme::ColourBlind, Theme::Mono, Theme::Terminal];

    /// Returns the theme's name, as written on the command line and in the config file.
    pub fn name(self) -> &'static str {
        ["dark", "light", "colour-blind", "mono", "terminal"][self as usize]
    }

    pub fn parse(name: &str) -> Result<Theme, String> {
        let found = Theme::ALL.into_iter().find(|theme| theme.name() == name);
        found.ok_or_else(|| format!("unknown theme {name:?}: {}", Theme::ALL.map(Theme::name).join(", ")))
    }

    /// Chooses a theme from the environment: mono if `NO_COLOR` is set or the terminal has no colours, light if
    /// `COLORFGBG` indicates a light background, and dark otherwise.
    pub fn detect() -> Theme {
        if Colours::detect() == Colours::None {
            Theme::Mono
        } else if terminal::is_light() {
            Theme::Light
        } else {
            Theme::Dark
        }
    }
}

/// A neutral background colour that sets an area apart from its surroundings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Surface {
    Bar,
    Card,
    /// The title bar of a follower's card, and the selected tab or row.
    Title,
}

/// The state of a log entry, as far as its node knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fill {
    Uncommitted,
    JustCommitted,
    Committed,
    /// Not committed, and different from the leader's entry. It keeps its colour.
    Differs,
    /// A committed entry rules it out.
    Lost,
}

/// Everything that determines how the console looks: the theme, the terminal's capabilities and the user's settings.
#[derive(Clone, Copy, Debug)]
pub struct Skin {
    pub theme: Theme,
    pub colours: Colours,
    pub glyphs: Glyphs,
    /// The user's colour overrides from the config file, in the order of [`ROLES`]. The mono theme ignores them.
    pub custom_colours: [Option<Color>; ROLES.len()],
    pub zone: Zone,
}

impl Default for Skin {
    fn default() -> Skin {
        Skin::new(Theme::default(), UNICODE)
    }
}

const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);

fn color(Rgb(red, green, blue): Rgb) -> Color {
    Color::Rgb(red, green, blue)
}

impl Skin {
    pub fn new(theme: Theme, glyphs: Glyphs) -> Skin {
        Skin { theme, colours: Colours::True, glyphs, custom_colours: [None; ROLES.len()], zone: Zone::Utc }
    }

    /// Returns the palette if the theme is painted. The light and colour-blind themes are always painted, because they
    /// cannot be built from a terminal's 16 unknown colours.
    fn palette(&self) -> Option<&'static Palette> {
        match self.theme {
            Theme::Dark if self.colours >= Colours::Indexed => Some(&palette::DARK),
            Theme::Light => Some(&palette::LIGHT),
            Theme::ColourBlind => Some(&palette::COLOUR_BLIND),
            Theme::Dark | Theme::Mono | Theme::Terminal => None,
        }
    }

    pub fn is_painted(&self) -> bool {
        self.palette().is_some()
    }

    /// Post-processes a frame. With ASCII glyphs, `~` replaces the ellipsis. In a painted theme, fills in the default
    /// colours, and converts RGB colours to the 256-colour palette if the terminal needs that.
    pub fn finish(&self, frame: &mut Buffer) {
        if !self.glyphs.has_blocks {
            for cell in frame.content.iter_mut().filter(|cell| cell.symbol().starts_with(ELLIPSIS)) {
                cell.set_char('~');
            }
        }
        let Some(palette) = self.palette() else { return };
        let reduce = |wanted: Color, otherwise: Rgb| match (wanted, self.colours) {
            (Color::Reset, Colours::True) => color(otherwise),
            (Color::Reset, _) => Color::Indexed(otherwise.to_index()),
            (_, Colours::True) => wanted,
            (Color::Rgb(red, green, blue), _) => Color::Indexed(Rgb(red, green, blue).to_index()),
            _ => wanted,
        };
        let mut last = None;
        for cell in &mut frame.content {
            // Neighbouring cells mostly have the same colours, so reuse the previous conversion.
            let wanted = (cell.fg, cell.bg);
            let reduced = match last {
                Some((before, reduced)) if before == wanted => reduced,
                _ => (reduce(cell.fg, palette.text), reduce(cell.bg, palette.background)),
            };
            last = Some((wanted, reduced));
            (cell.fg, cell.bg) = reduced;
        }
    }

    /// Returns the user's override for a tone, if any. The numbers are indexes into [`ROLES`].
    fn custom_colour(&self, tone: Tone) -> Option<Color> {
        let role = match tone {
            Tone::Dim => 0,
            Tone::Focus | Tone::Key => 1,
            Tone::Good => 2,
            Tone::Warn => 3,
            Tone::Bad => 4,
            Tone::You => 5,
            Tone::Plain | Tone::Title | Tone::Cursor | Tone::Term(_) => return None,
        };
        self.custom_colours[role]
    }

    /// Returns a tone's colour in a painted theme, as an RGB value that can be mixed with others.
    fn rgb(&self, palette: &Palette, tone: Tone) -> Rgb {
        let custom = match self.custom_colour(tone) {
            Some(Color::Rgb(red, green, blue)) => Some(Rgb(red, green, blue)),
            Some(Color::Indexed(index)) => Rgb::of_index(index),
            _ => None,
        };
        custom.unwrap_or(match tone {
            Tone::Plain | Tone::Title | Tone::Key | Tone::Cursor => palette.text,
            Tone::You => palette.bright,
            Tone::Dim => palette.label,
            Tone::Focus => palette.accent,
            Tone::Good => palette.good,
            Tone::Warn => palette.warn,
            Tone::Bad => palette.bad,
            Tone::Term(term) => palette.term(term).text,
        })
    }

    fn text_colour(&self, tone: Tone) -> Color {
        if self.theme == Theme::Mono {
            return Color::Reset;
        }
        self.custom_colour(tone).unwrap_or_else(|| match (self.palette(), tone) {
            (Some(palette), _) => color(self.rgb(palette, tone)),
            (None, Tone::Plain | Tone::Title | Tone::Key | Tone::You | Tone::Cursor) => Color::Reset,
            (None, Tone::Dim) => Color::Indexed(8),
            (None, Tone::Focus) => Color::Indexed(6),
            (None, Tone::Good) => Color::Indexed(2),
            (None, Tone::Warn) => Color::Indexed(3),
            (None, Tone::Bad) => Color::Indexed(9),
            (None, Tone::Term(term)) => Color::Indexed(BASIC_TERMS[term_place(term)]),
        })
    }

    pub fn span<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Span<'a> {
        Span::styled(text, self.style(tone))
    }

    /// Like [`Skin::span`], but bold.
    pub fn strong<'a>(&self, tone: Tone, text: impl Into<Cow<'a, str>>) -> Span<'a> {
        Span::styled(text, self.style(tone).patch(BOLD))
    }

    pub fn style(&self, tone: Tone) -> Style {
        match tone {
            Tone::Plain => Style::new(),
            // The cursor covers cells of several colours. Reset them, or each would be reversed differently.
            Tone::Cursor => Style::new().fg(Color::Reset).bg(Color::Reset).add_modifier(Modifier::REVERSED),
            Tone::Warn if self.theme == Theme::Mono => BOLD,
            Tone::Dim | Tone::Good | Tone::Warn => Style::new().fg(self.text_colour(tone)),
            Tone::Title | Tone::Focus | Tone::Key | Tone::Bad | Tone::You | Tone::Term(_) => {
                BOLD.fg(self.text_colour(tone))
            }
        }
    }

    /// Returns an inverted style: text in the background colour, on the tone's colour.
    pub fn solid(&self, tone: Tone) -> Style {
        match self.palette() {
            Some(palette) => BOLD.fg(color(palette.background)).bg(self.text_colour(tone)),
            None => BOLD.fg(self.text_colour(tone)).add_modifier(Modifier::REVERSED),
        }
    }

    /// Returns a background with `percent` of the tone mixed in. Has no effect in unpainted themes.
    pub fn tint(&self, tone: Tone, percent: u8) -> Style {
        self.mixed(tone, percent).map_or(Style::new(), |mixed| Style::new().bg(mixed))
    }

    /// Like [`Skin::tint`], for an area whose colour tells whether it is healthy. It keeps its hue with 256 colours.
    pub fn wash(&self, tone: Tone, percent: u8) -> Style {
        match (self.palette().filter(|_| self.colours < Colours::True), tone) {
            (Some(palette), Tone::Good) => Style::new().bg(Color::Indexed(palette.indexed_good)),
            (Some(palette), Tone::Bad) => Style::new().bg(Color::Indexed(palette.indexed_bad)),
            _ => self.tint(tone, percent),
        }
    }

    /// Returns a foreground that mixes `percent` of the tone into the background. Unpainted themes do not mix.
    pub fn shade(&self, tone: Tone, percent: u8) -> Style {
        Style::new().fg(self.mixed(tone, percent).unwrap_or_else(|| self.text_colour(tone)))
    }

    fn mixed(&self, tone: Tone, percent: u8) -> Option<Color> {
        self.palette().map(|palette| color(palette.background.mix(self.rgb(palette, tone), percent)))
    }

    pub fn surface(&self, surface: Surface) -> Style {
        let Some(palette) = self.palette() else { return Style::new() };
        Style::new().bg(color(match surface {
            Surface::Bar => palette.bar,
            Surface::Card => palette.card,
            Surface::Title => palette.title,
        }))
    }

    /// Returns the style of the row under the cursor and of the open tab.
    pub fn selection(&self) -> Style {
        if self.is_painted() { self.surface(Surface::Title) } else { self.style(Tone::Cursor) }
    }

    pub fn frame(&self) -> Style {
        self.palette().map_or_else(|| self.style(Tone::Dim), |palette| Style::new().fg(color(palette.frame)))
    }

    /// Returns the style for the picture's links and anything else that should be fainter than a label.
    pub fn faint(&self) -> Style {
        self.palette().map_or_else(|| self.style(Tone::Dim), |palette| Style::new().fg(color(palette.link)))
    }

    /// Returns the grey style of an entry that is only housekeeping.
    pub fn housekeeping(&self) -> Style {
        self.style(Tone::Dim).patch(self.surface(Surface::Card))
    }

    /// Returns the style of a log entry. The colour shows the term, and the fill shows whether the entry is committed.
    pub fn entry(&self, term: u64, fill: Fill) -> Style {
        let tone = Tone::Term(term);
        match (fill, self.palette()) {
            (Fill::Lost, _) => {
                self.style(Tone::Bad).patch(self.tint(Tone::Bad, 22)).add_modifier(Modifier::CROSSED_OUT)
            }
            (Fill::Uncommitted | Fill::Differs, Some(_)) => self.style(tone).patch(self.tint(tone, 16)),
            (Fill::Uncommitted | Fill::Differs, None) => Style::new().fg(self.text_colour(tone)),
            (Fill::JustCommitted, _) => self.solid(tone),
            (Fill::Committed, Some(palette)) if self.colours < Colours::True => {
                Style::new().fg(color(palette.bright)).bg(Color::Indexed(palette.indexed_fill(term)))
            }
            (Fill::Committed, Some(palette)) => {
                Style::new().fg(color(palette.bright)).bg(color(palette.term(term).fill))
            }
            (Fill::Committed, None) => self.solid(tone).remove_modifier(Modifier::BOLD),
        }
    }
}

#[cfg(test)]
mod tests {
    use ratatui::layout::Rect;

    use super::*;

    #[test]
    fn themes_are_parsed_by_name() {
        for theme in Theme::ALL {
            assert_eq!(Theme::parse(theme.name()), Ok(theme));
        }
        assert!(Theme::parse("darkish").unwrap_err().starts_with("unknown theme \"darkish\""));
    }

    /// Returns the colours that a terminal gets for a style.
    fn sent(skin: &Skin, style: Style) -> Style {
        let mut frame = Buffer::empty(Rect::new(0, 0, 1, 1));
        frame.set_style(frame.area, style);
        skin.finish(&mut frame);
        frame[(0, 0)].style()
    }

    #[test]
    fn each_term_and_each_fill_look_different_in_every_terminal() {
        let fills = [Fill::Uncommitted, Fill::JustCommitted, Fill::Committed, Fill::Lost];
        for theme in Theme::ALL {
            for colours in [Colours::Basic, Colours::Indexed, Colours::True] {
                let skin = Skin { colours, ..Skin::new(theme, UNICODE) };
                let look = |term, fill| sent(&skin, skin.entry(term, fill));
                for term in 1..=6 {
                    for (at, fill) in fills.into_iter().enumerate() {
                        assert!(fills[..at].iter().all(|other| look(term, *other) != look(term, fill)));
                    }
                    let is_different =
                        (1..term).all(|other| look(term, Fill::Committed) != look(other, Fill::Committed));
                    assert!(is_different || theme == Theme::Mono, "{theme:?} {colours:?} {term}");
                }
            }
        }
    }

    #[test]
    fn the_sides_of_a_partition_are_not_grey_with_256_colours() {
        for theme in [Theme::Dark, Theme::Light, Theme::ColourBlind] {
            let skin = Skin { colours: Colours::Indexed, ..Skin::new(theme, UNICODE) };
            let [good, bad] = [Tone::Good, Tone::Bad].map(|tone| sent(&skin, skin.wash(tone, 9)).bg.unwrap());
            assert!(good != bad && [good, bad].iter().all(|colour| matches!(colour, Color::Indexed(16..=230))));
        }
    }

    #[test]
    fn a_terminal_gets_only_the_colours_that_it_has() {
        let good = |theme, colours| {
            let skin = Skin { colours, ..Skin::new(theme, UNICODE) };
            let style = sent(&skin, skin.style(Tone::Good));
            (style.fg.unwrap(), style.bg.unwrap())
        };
        assert_eq!(good(Theme::Dark, Colours::True), (Color::Rgb(0x7d, 0xd6, 0x9b), Color::Rgb(0x12, 0x15, 0x1c)));
        assert_eq!(good(Theme::Dark, Colours::Indexed), (Color::Indexed(114), Color::Indexed(233)));
        assert_eq!(good(Theme::Dark, Colours::Basic), (Color::Indexed(2), Color::Reset));
        assert_eq!(good(Theme::Terminal, Colours::True), (Color::Indexed(2), Color::Reset));
    }

    #[test]
    fn the_colours_of_the_config_file_apply_to_all_themes_but_mono() {
        for theme in Theme::ALL {
            let skin = Skin { custom_colours: [Some(Color::Red); ROLES.len()], ..Skin::new(theme, UNICODE) };
            let expected = if theme == Theme::Mono { Color::Reset } else { Color::Red };
            for tone in [Tone::Dim, Tone::Focus, Tone::Good, Tone::Bad, Tone::You] {
                assert_eq!(skin.style(tone).fg, Some(expected), "{theme:?} {tone:?}");
            }
        }
    }
}
