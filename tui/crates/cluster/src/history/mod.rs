//! The console's history. `facts` stores everything that came from outside, so that `past` can show any earlier moment.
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
