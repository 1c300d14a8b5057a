//! The random faults of a seed: `plan` draws which kinds it has, and `inject` causes one.

pub(crate) mod inject;
pub(crate) mod plan;
