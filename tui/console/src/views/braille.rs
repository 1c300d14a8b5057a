//! Braille characters as a grid of dots, for lines that are finer than a cell.

const BLANK: u32 = 0x2800;

/// The bit of each dot of a character, by column and row.
pub(super) const DOTS: [[u8; 4]; 2] = [[0x01, 0x02, 0x04, 0x40], [0x08, 0x10, 0x20, 0x80]];

pub(super) fn character(dots: u8) -> char {
    char::from_u32(BLANK + u32::from(dots)).expect("each of the 256 patterns is a character")
}
