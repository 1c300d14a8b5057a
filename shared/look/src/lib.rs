//! The visual elements shared by the console and a node's tab: the palette, large letters and terminal capabilities.

pub mod banner;
pub mod colour;
pub mod font;
pub mod palette;
pub mod terminal;
