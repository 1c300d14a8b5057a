//! Injected faults: their list, the commands that cause them, and `heal`.

pub mod clock;
pub mod cut;
pub mod disk;
pub mod freeze;
pub mod heal;
pub mod kill;
pub mod link;
pub mod list;
pub mod timed;
pub mod timeout;
