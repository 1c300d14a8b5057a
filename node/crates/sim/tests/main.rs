//! The integration tests of the simulator, in one executable. To run a part:
//! `cargo test --workspace --test sim answers::`.

mod answers;
mod clocks;
mod disk;
mod flushes;
mod host;
mod keys;
mod pitfalls;
mod retention_bytes;
mod rewinds;
mod rollback;
mod scenarios;
mod scheduler;
mod sessions;
mod sleep;
mod slow_links;
mod slow_state;
mod snapshots;
mod swarm;
mod waiting;
