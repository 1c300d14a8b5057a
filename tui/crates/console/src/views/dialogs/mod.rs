//! The windows that open on top of a view.

pub(super) mod confirm;
pub(super) mod form;
pub(super) mod help;
pub(super) mod leaving;
pub(super) mod palette;
