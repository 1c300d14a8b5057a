//! A cluster as its nodes report it, folded from facts. It knows neither the terminal nor the network.
//!
//! The layers, each of which imports only those before it: `style` is how text looks; `world` is the cluster at one moment;
//! `history` is the same at any time, also in a recording.

pub mod history;
pub mod style;
pub mod world;
