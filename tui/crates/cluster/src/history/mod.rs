//! The console's history, for going back in time. `facts` stores every node report and operator action, and `past` uses
//! them to show any earlier moment.
//!
//! `recording` writes the facts to a file and reads them back, and `old_recording` converts recordings from release
//! 0.1. `simulation` is a history that is extended on demand.

pub mod facts;
mod old_recording;
pub mod past;
pub mod recording;
pub mod replay;
pub mod significance;
pub mod simulation;
mod thinning;
