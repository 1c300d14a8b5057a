//! The cost of single steps, relative to the cost of a hash.
//!
//! `cargo bench --workspace --bench costs` prints them, and `.ci/speed.py costs` puts them beside those of the last release.
//!
//! The speed of a shared machine varies. So each step is timed in turn
//! with a hash of 64 KiB, within milliseconds, so that both are slowed down alike. The median of many turns is reported.
//!
//! Log and state database are on files in memory, where an fsync costs nothing: this measures our code and SQLite. A test
//! counts the flushes (`node/crates/sim/tests/flushes.rs`), and `raftdeck bench --limits` measures the time of one.
//!
//! | file | content |
//! |---|---|
//! | `turns` | timing in turn with a hash |
//! | `core` | the consensus core, and encoding of messages |
//! | `jobs` | encoding of commands, and the state machine |
//! | `disk` | log and state database |
//!
//! Without `/dev/shm`, the files are on a disk, and their costs include its flushes.

mod core;
mod disk;
mod jobs;
mod turns;

use turns::{Work, ratio};

/// All steps, in the order of the report.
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
