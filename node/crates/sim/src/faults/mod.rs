//! Random faults. `plan` chooses the kinds of fault that a seed uses, and `inject` injects them one at a time.

pub(crate) mod inject;
pub(crate) mod plan;
