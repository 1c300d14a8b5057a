//! A node's clocks, addresses, telemetry, faults and resources. Each module only imports those listed before it:
//!
//! - [`clock`] tells the time, and [`address_book`] has the other nodes' addresses.
//! - [`telemetry`] records what the node does.
//! - [`faults`] injects faults on request.
//! - [`resources`] tracks memory and disk space.

pub mod address_book;
pub mod clock;
pub mod faults;
pub mod resources;
pub mod telemetry;
