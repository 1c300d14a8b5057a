//! Problems and incidents: their lists, and `doctor`. The rules that find them are in `raftdeck_cluster::diagnosis`.

pub mod doctor;
pub mod incidents;
pub mod list;
