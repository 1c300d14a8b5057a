//! The past: `facts` keeps what came from outside, so that the console can show any earlier moment (`past`).
//!
//! `playback` moves through time, and runs a simulation as far as needed (`simulation`). `recording` writes the facts to a file and
//! reads them again (`old_recording` those of release 0.1). `timeline` sums them up in slices.

pub(crate) mod facts;
mod old_recording;
pub(crate) mod past;
pub(crate) mod recording;
pub mod simulation;
