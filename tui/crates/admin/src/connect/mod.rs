//! Finds the cluster that a command should act on, and queries its nodes.

mod gather;
mod installed;
pub mod one_node;
pub mod poll;
pub mod ready;
pub mod select;
pub mod target;
pub mod time;

pub use self::{
    select::InGroup,
    target::{CALL_TIMEOUT, ClusterArgs, Member, Target, address},
};
