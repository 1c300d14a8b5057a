//! Commands on individual nodes: `nodes`, `entries`, `logs` and `reload`.

pub mod entries;
pub mod list;
pub mod logs;
pub mod reload;
