//! All input and output of the console: the event loop, the network, the terminal and files.
//!
//! `event_loop` drives the model. `streams` receives what the nodes report, and `rpc` sends them requests. `simulator`
//! stands in for the nodes in a simulation. `headless` is a console without a terminal, and `screenshot` and `svg`
//! write a screen to files.

mod audit;
pub(crate) mod config;
mod editor;
pub(crate) mod ending;
pub(crate) mod event_loop;
mod frame;
pub mod headless;
mod journal;
mod key_summaries;
pub(crate) mod lesson;
pub(crate) mod rpc;
mod runner;
pub(crate) mod screenshot;
pub mod settings;
pub(crate) mod simulator;
pub mod streams;
pub mod svg;
pub(crate) mod terminal;
