//! A running cluster, as seen from outside.

pub mod diagnosis;
pub mod groups;
pub mod health;
mod installed;
mod leader;
pub mod members;
pub mod one_node;
pub mod placing;
pub mod poll;
pub mod quorum;
pub mod ready;
pub mod releases;
pub mod reports;
pub mod select;
pub mod target;
pub mod temporary;
pub mod time;
pub mod view;

pub use self::{
    health::{Disruption, Health},
    select::InGroup,
    target::{CALL_TIMEOUT, ClusterArgs, Member, Target, address},
    view::{Row, View},
};
