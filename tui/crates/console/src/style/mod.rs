//! How text looks: colours, marks, and its width in cells.

pub mod glyphs;
pub mod text;
pub mod theme;
