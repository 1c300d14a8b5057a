//! Commands on the cluster as a whole: `up`, `down` and `status`.

pub mod status;
pub mod tab_args;
pub mod up;
