//! Microbenchmarks that report the cost of single steps, as multiples of the cost of a hash.
//!
//! `cargo bench --workspace --bench costs` prints them, and `.ci/speed.py costs` compares them with the last release.
//!
//! The speed of a shared machine varies. To cancel that out, we alternate every few milliseconds between the step and a
//! hash of 64 KiB, so that both are slowed down equally. We report the median ratio over many turns.
//!
//! The log and the state database use in-memory files, where an fsync is free, so we only measure our code and SQLite.
//! `node/crates/sim/tests/flushes.rs` counts the fsyncs, and `raftdeck bench --limits` measures how long one takes.
//!
//! | file | content |
//! |---|---|
//! | `turns` | timing in turn with a hash |
//! | `core` | the consensus core, and encoding of messages |
//! | `jobs` | encoding of commands, and the state machine |
//! | `disk` | log and state database |
//!
//! If there is no `/dev/shm`, the files are on a real disk, and the costs include its fsyncs.

mod core;
mod disk;
mod jobs;
mod turns;

use turns::{Work, ratio};

/// Returns all benchmarks, in the order they are reported.
fn all() -> Vec<(&'static str, Box<dyn Work>)> {
    vec![
        ("core step", Box::new(core::Step::new())),
        ("frame of 64 entries", Box::new(core::Frame::new())),
        ("command of 64 submits", Box::new(jobs::Bytes::new())),
        ("submit, claim and ack", Box::new(jobs::Apply::new())),
        ("append of 1", Box::new(disk::Append::of(1))),
        ("append of 100", Box::new(disk::Append::of(100))),
        ("state of 1000 jobs", Box::new(disk::State::new())),
    ]
}

fn main() {
    for (name, mut work) in all() {
        println!("{name:<22} {:>9.4} x a hash", ratio(work.as_mut()));
    }
}
