//! Detects the terminal's capabilities from the environment.

use std::{env, io};

/// The environment variables with which a terminal describes itself to the functions here.
pub const VARIABLES: [&str; 5] = ["TERM", "COLORTERM", "COLORFGBG", "TMUX", "STY"];

/// These terminals support true colour. We recognise them by `TERM`, because `ssh` drops `COLORTERM`.
const TRUE_COLOUR_TERMINALS: [&str; 6] = ["direct", "kitty", "alacritty", "ghostty", "foot", "wezterm"];

/// How many colours a terminal supports, from fewest to most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Colours {
    None,
    /// The 16 colours that the user has chosen for the terminal.
    Basic,
    Indexed,
    #[default]
    True,
}

impl Colours {
    pub fn detect() -> Colours {
        if env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty()) {
            return Colours::None;
        }
        Colours::of_terminal()
    }

    /// Like [`Colours::detect`], but ignores `NO_COLOR`.
    pub fn of_terminal() -> Colours {
        Colours::of(&env::var("TERM").unwrap_or_default(), &env::var("COLORTERM").unwrap_or_default())
    }

    fn of(term: &str, colorterm: &str) -> Colours {
        // DEC terminals such as the `vt100` are monochrome.
        let is_dec = term.strip_prefix("vt").is_some_and(|model| model.starts_with(|c: char| c.is_ascii_digit()));
        if term == "dumb" || is_dec || term.ends_with("-mono") || term.ends_with("-m") {
            return Colours::None;
        }
        // GNU screen inherits `COLORTERM` from the outer terminal, but does not support true colour itself.
        let claims_true_colour = matches!(colorterm, "truecolor" | "24bit") && env::var_os("STY").is_none();
        if claims_true_colour || TRUE_COLOUR_TERMINALS.iter().any(|name| term.contains(name)) {
            Colours::True
        } else if term.contains("256color") {
            Colours::Indexed
        } else {
            Colours::Basic
        }
    }
}

/// Returns the escape sequence that sets the terminal's title, plus a second sequence for a tmux or screen window.
pub fn title_sequence(title: &str) -> String {
    let window = if env::var_os("TMUX").is_some() {
        format!("\x1bk{title}\x1b\\")
    } else if env::var("TERM").is_ok_and(|terminal| terminal.starts_with("screen")) {
        // Screen keeps only the lowest byte of each character in a title.
        format!("\x1bk{}\x1b\\", title.replace('★', "*"))
    } else {
        String::new()
    };
    format!("\x1b]2;{title}\x07{window}")
}

/// Returns the columns and rows of the terminal on stderr, if it has a size.
pub fn size() -> Option<(usize, usize)> {
    let size = rustix::termios::tcgetwinsize(io::stderr()).ok()?;
    (size.ws_col > 0 && size.ws_row > 0).then_some((size.ws_col.into(), size.ws_row.into()))
}

/// Returns true if `COLORFGBG` indicates a light background.
pub fn is_light() -> bool {
    env::var("COLORFGBG").is_ok_and(|colours| colours.ends_with(";7") || colours.ends_with(";15"))
}

/// Returns true if line and block characters are unavailable or double-width in this locale.
pub fn needs_ascii() -> bool {
    let variables = ["LC_ALL", "LC_CTYPE", "LANG"];
    let locale = variables.iter().find_map(|name| env::var(name).ok().filter(|value| !value.is_empty()));
    locale.is_some_and(|locale| locale_needs_ascii(&locale))
}

fn locale_needs_ascii(locale: &str) -> bool {
    let locale = locale.to_ascii_lowercase();
    let is_wide = ["zh", "ja", "ko"].iter().any(|language| locale.starts_with(language));
    let is_utf8 = locale.contains("utf-8") || locale.contains("utf8");
    is_wide || !is_utf8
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
    fn the_name_of_a_terminal_tells_its_colours() {
        for (terms, colours) in [
            (["vt100", "vt220", "xterm-mono"], Colours::None),
            (["xterm", "xterm-16color", "linux"], Colours::Basic),
            (["vte-256color", "tmux-256color", "xterm-256color"], Colours::Indexed),
            (["xterm-kitty", "xterm-direct", "foot"], Colours::True),
        ] {
            assert_eq!(terms.map(|term| Colours::of(term, "")), [colours; 3], "{terms:?}");
        }
    }
}
