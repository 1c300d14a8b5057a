//! The past: `facts` keeps what came from outside, so that the console can show any earlier moment (`past`).
//!
//! `recording` writes the facts to a file and reads them again (`old_recording` those of release 0.1). `simulation` is a past that
//! continues on demand.

pub mod facts;
mod old_recording;
pub mod past;
pub mod recording;
pub mod replay;
pub mod significance;
pub mod simulation;
mod thinning;
