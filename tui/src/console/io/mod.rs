//! All input and output of the console: the event loop, the network, the terminal and files.
//!
//! `event_loop` drives the model; `streams` receives what nodes report, `keys` polls their keys, and `rpc` calls them;
//! `simulator` replaces them with a simulation. `lesson` runs a lesson.
//! `headless` is a console without a terminal; `screenshot` and `svg` write its screen to files.

pub(crate) mod event_loop;
mod frame;
pub(crate) mod headless;
mod keys;
pub(crate) mod lesson;
pub(crate) mod rpc;
pub(crate) mod screenshot;
pub(crate) mod simulator;
pub(crate) mod streams;
pub(crate) mod svg;
pub(crate) mod terminal;

pub(crate) use self::{
    simulator::Stretch,
    streams::{Clock, EventSender},
};
