//! Commands that cause faults, and the one that ends them.

pub mod clock;
pub mod cut;
pub mod disk;
pub mod freeze;
pub mod heal;
pub mod kill;
pub mod link;
pub mod timed;
pub mod timeout;
