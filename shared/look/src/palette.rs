//! The colours of each theme, named by purpose.

#![expect(clippy::unreadable_literal, reason = "colours are written as in CSS")]

use crate::colour::Rgb;

/// The number of distinct colours for Raft terms. Later terms reuse them in a cycle.
pub const TERM_COLOURS: usize = 6;

/// The colours for Raft terms on a 16-colour terminal.
pub const BASIC_TERMS: [u8; TERM_COLOURS] = [12, 13, 14, 5, 6, 4];

#[derive(Debug)]
pub struct Palette {
    pub background: Rgb,
    /// The background of the header, the section bar and the row under the cursor.
    pub bar: Rgb,
    pub card: Rgb,
    /// The background of a follower's title bar in the picture of the cluster, and of the selected tab.
    pub title: Rgb,
    pub text: Rgb,
    /// For text on a term's fill colour, and for large digits.
    pub bright: Rgb,
    pub label: Rgb,
    pub frame: Rgb,
    pub link: Rgb,
    /// For the element with keyboard focus, and for running jobs.
    pub accent: Rgb,
    pub good: Rgb,
    pub warn: Rgb,
    pub bad: Rgb,
    /// No term is green, yellow or red, because those colours report health.
    terms: [TermColours; TERM_COLOURS],
    /// The term fills on a 256-colour terminal. They are listed explicitly, because the nearest matches look too
    /// similar.
    indexed_fills: [u8; TERM_COLOURS],
    /// Backgrounds for a healthy and a broken area on a 256-colour terminal, whose nearest matches would be grey.
    pub indexed_good: u8,
    pub indexed_bad: u8,
}

#[derive(Clone, Copy, Debug)]
pub struct TermColours {
    pub text: Rgb,
    /// The background of a committed entry.
    pub fill: Rgb,
}

const fn term(text: u32, fill: u32) -> TermColours {
    TermColours { text: Rgb::hex(text), fill: Rgb::hex(fill) }
}

/// Returns the index of a term's colour. Term 1 gets index 0, and the indexes repeat every [`TERM_COLOURS`] terms.
pub fn term_place(term: u64) -> usize {
    ((term % TERM_COLOURS as u64) as usize + TERM_COLOURS - 1) % TERM_COLOURS
}

impl Palette {
    pub fn term(&self, term: u64) -> TermColours {
        self.terms[term_place(term)]
    }

    pub fn indexed_fill(&self, term: u64) -> u8 {
        self.indexed_fills[term_place(term)]
    }
}

pub const DARK: Palette = Palette {
    background: Rgb::hex(0x12151c),
    bar: Rgb::hex(0x1c212c),
    card: Rgb::hex(0x232937),
    title: Rgb::hex(0x3b455a),
    text: Rgb::hex(0xdfe4ee),
    bright: Rgb::hex(0xffffff),
    label: Rgb::hex(0x919bb0),
    frame: Rgb::hex(0x3f495f),
    link: Rgb::hex(0x66728c),
    accent: Rgb::hex(0x82b4ff),
    good: Rgb::hex(0x7dd69b),
    warn: Rgb::hex(0xefbf6a),
    bad: Rgb::hex(0xff6670),
    terms: [
        term(0x6f9cf5, 0x345391),
        term(0xbd9cf5, 0x644a9c),
        term(0x5cc8f0, 0x1f6f94),
        term(0xde9bd8, 0x87478a),
        term(0xb4c0d8, 0x566482),
        term(0x8f8cf0, 0x4a47a3),
    ],
    indexed_fills: [25, 55, 30, 90, 60, 19],
    indexed_good: 22,
    indexed_bad: 52,
};

pub const LIGHT: Palette = Palette {
    background: Rgb::hex(0xfafbfd),
    bar: Rgb::hex(0xeef1f6),
    card: Rgb::hex(0xe6eaf2),
    title: Rgb::hex(0xccd3e0),
    text: Rgb::hex(0x1d2330),
    bright: Rgb::hex(0x1d2330),
    label: Rgb::hex(0x5a6478),
    frame: Rgb::hex(0xb9c1d0),
    link: Rgb::hex(0x7d879c),
    accent: Rgb::hex(0x1f5fc0),
    good: Rgb::hex(0x17753f),
    warn: Rgb::hex(0x8f5c00),
    bad: Rgb::hex(0xc42032),
    terms: [
        term(0x2a5bc4, 0xb9cdf7),
        term(0x7040c0, 0xd9c8f7),
        term(0x0a6c96, 0xb0e0f3),
        term(0x96388f, 0xedc6ea),
        term(0x4c5a78, 0xcdd4e3),
        term(0x4540b8, 0xc8c6f6),
    ],
    indexed_fills: [153, 183, 116, 219, 252, 147],
    indexed_good: 194,
    indexed_bad: 224,
};

/// Sky blue, yellow and vermilion replace green, amber and red, following Okabe and Ito. Consecutive terms also differ
/// in lightness, because blue and violet look alike to someone who cannot see red.
pub const COLOUR_BLIND: Palette = Palette {
    good: Rgb::hex(0x56b4e9),
    warn: Rgb::hex(0xf0e442),
    bad: Rgb::hex(0xff8438),
    terms: [
        term(0x6f9cf5, 0x24407e),
        term(0xd9d9de, 0x74747c),
        term(0x3fbf9f, 0x0f5545),
        term(0xb3a8ff, 0x6f62d6),
        term(0xcc79a7, 0x642c4c),
        term(0x9adcf5, 0x3580a3),
    ],
    indexed_fills: [18, 243, 23, 62, 53, 31],
    indexed_good: 17,
    indexed_bad: 94,
    ..DARK
};
