//! A running cluster, as seen from outside.

pub mod diagnosis;
pub mod groups;
mod installed;
pub mod members;
pub mod one_node;
pub(crate) mod other_cluster;
pub mod placing;
pub mod poll;
pub mod quorum;
pub mod ready;
pub mod select;
pub mod target;
pub mod temporary;
pub mod terms;
pub mod view;

pub use self::{
    select::InGroup,
    target::{CALL_TIMEOUT, ClusterArgs, Member, Target, address},
    view::{Row, View},
};
