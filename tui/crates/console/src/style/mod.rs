//! The appearance of text: colours, symbols, and fitting text into terminal cells.

pub mod glyphs;
pub mod text;
pub mod theme;
