//! Benchmarks of the console: time of a frame, CPU use under many events and while idle, latency of a key, and memory after
//! an hour.
//!
//! `cargo build --release --workspace && cargo bench -p raftdeck --bench console` prints the figures.
//! An argument selects benchmarks by name: `-- flood`.
//!
//! Most figures are measured on the program itself, which runs in its own terminal and is connected to fake nodes in this
//! process. Frames take microseconds and are drawn in this process. Memory is measured in a separate process.
//!
//! | file | content |
//! |---|---|
//! | `frames` | time of a frame: full redraw, and a typical change |
//! | `history` | time of a key press in History, with seven days of events |
//! | `binary` | the program in a terminal: start, CPU, latency, memory |
//! | `nodes` | fake nodes that send the events of busy ones |
//! | `busy` | statuses and observations of a busy node |
//! | `memory` | memory after an hour |

mod binary;
mod busy;
#[path = "../common/figures.rs"]
mod figures;
mod frames;
mod history;
mod memory;
mod nodes;

use self::figures::{Figure, Measure};

/// All benchmarks by name.
const ALL: [(&str, Measure); 7] = [
    ("frames", frames::measure),
    ("history", history::measure),
    ("start", binary::start),
    ("idle", binary::idle),
    ("picture", binary::picture),
    ("flood", binary::flood),
    ("memory", memory::measure),
];

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).filter(|arg| arg != "--bench").collect();
    if let [child, nodes] = &arguments[..]
        && child == memory::CHILD
    {
        memory::child(nodes.parse().expect("a number of nodes"));
        return;
    }
    figures::run(&ALL, &arguments);
}
