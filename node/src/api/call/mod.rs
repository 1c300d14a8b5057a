//! The path of a call.

pub(crate) mod audit;
pub(super) mod confine;
pub(super) mod refusal;
