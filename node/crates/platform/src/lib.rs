//! What a node knows of its machine and of itself. Each part imports only those before it:
//!
//! - [`clock`], [`cluster_time`], [`address_book`]: the time, and where the other nodes are;
//! - [`telemetry`]: what a node records about itself; [`legacy`]: the texts that programs for release 0.1.0 compare;
//! - [`faults`]: faults that are injected on purpose;
//! - [`resources`]: memory and disk space.

pub mod address_book;
pub mod clock;
pub mod cluster_time;
pub mod faults;
pub mod legacy;
pub mod resources;
pub mod telemetry;
