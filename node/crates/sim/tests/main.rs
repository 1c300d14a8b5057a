//! The integration tests of the simulator, in one executable. To run a part:
//! `cargo test --workspace --test sim answers::`.

mod answers;
mod clocks;
mod disk;
mod flushes;
mod keys;
mod pitfalls;
mod rollback;
mod scenarios;
mod sessions;
mod sleep;
mod slow_links;
mod slow_state;
mod snapshots;
mod swarm;
mod waiting;
