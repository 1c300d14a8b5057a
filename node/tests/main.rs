//! The integration tests of the node, in one executable. To run a part:
//! `cargo test --workspace --test node api::`.

mod api;
mod full_disk;
mod members;
mod names;
mod process;
mod resync;
mod storage;
