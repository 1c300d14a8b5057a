//! Tests of nodes in real time, in this process or as its children.
//!
//! They run only when they are named: `cargo test --workspace --test real`.

mod api;
mod full_disk;
mod members;
mod names;
mod old_peer;
mod process;
mod resync;
