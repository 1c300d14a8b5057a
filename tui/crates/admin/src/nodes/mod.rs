//! Single nodes: their list, their Raft entries and log files, and `reload`.

pub mod entries;
pub mod list;
pub mod logs;
pub mod reload;
