//! The few things that all views are made of. None of them knows the model.

pub(super) mod canvas;
pub(super) mod graph;
pub(super) mod log_cell;
mod panel;
pub(super) mod phrase;
pub(super) mod table;
