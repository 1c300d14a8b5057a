//! What the console and a node's tab have in common on a screen: the palette, the large letters, and what a terminal can show.

pub mod banner;
pub mod colour;
pub mod font;
pub mod palette;
pub mod terminal;
