//! The building blocks of all views. None of them depends on the model.

pub(super) mod canvas;
pub(super) mod graph;
pub(super) mod log_cell;
mod panel;
pub(super) mod phrase;
pub(super) mod table;
