//! The state machine on disk: `state.db`, its records, and the checks that find corrupt ones.

pub(super) mod compression;
pub(super) mod copy;
pub(super) mod offline_copy;
pub(super) mod record;
pub(super) mod schema;
pub mod scrub;
pub(super) mod store;
