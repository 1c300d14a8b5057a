//! Visual elements shared by the console and the banner that a node draws in its terminal: colours, large letters and
//! detection of the terminal's capabilities. Also the watcher, which draws that banner when the node cannot.

pub mod banner;
pub mod colour;
pub mod font;
pub mod palette;
pub mod terminal;
pub mod watcher;
