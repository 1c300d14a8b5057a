//! Memory of a console after an hour of 5000 events a second, from 5 and from 50 nodes. The hour is simulated in a minute.
//! The memory of connections, runtime and terminal is not included.

use std::process::Command;

use raftdeck_admin::connect::Target;
use raftdeck_console::io::{headless::Headless, settings::ConsoleArgs};
use raftdeck_shared::wire::{self, observe_event::Event};
use ratatui::{Terminal, backend::TestBackend};

use crate::{
    Figure,
    binary::resident_mb,
    busy::{BusyNode, EVENTS_PER_S, STATUSES_PER_S},
};

/// The argument that starts this program as the measured process.
pub(crate) const CHILD: &str = "--measured";

/// The time at which a headless console starts. The clocks of the nodes agree with it.
pub(crate) const START_MS: u64 = 20_000 * 86_400_000 + 43_200_000;

const HOUR_MS: u64 = 3_600_000;

/// Time between two frames. One a second is enough, because a frame keeps no memory.
const FRAME_EVERY_MS: u64 = 1_000;

pub(crate) fn measure() -> Vec<Figure> {
    [5, 50].map(figure).into()
}

fn figure(count: u64) -> Figure {
    let binary = std::env::current_exe().expect("this program has a path");
    let output = Command::new(binary).args([CHILD, &count.to_string()]).output().expect("this program can be started");
    let output_text = String::from_utf8_lossy(&output.stdout).into_owned();
    let value = output_text.trim().parse().unwrap_or_else(|_| panic!("not a number: {output:?}"));
    let what = format!("memory after an hour, {count} nodes, {EVENTS_PER_S} events/s");
    Figure { what, value, unit: "MB" }
}

/// Creates a console that has received the first status of each node.
pub(crate) fn headless(count: u64) -> (Headless, Vec<BusyNode>) {
    let apis: Vec<String> = (1..=count).map(|id| format!("127.0.0.1:{}", 7_100 + id)).collect();
    let target = Target::of_addresses(&apis).expect("valid addresses");
    let mut headless =
        Headless::watching(Some(&target), &ConsoleArgs { config: Some("/dev/null".into()), ..ConsoleArgs::default() });
    let nodes = BusyNode::all(apis);
    for (at, node) in nodes.iter().enumerate() {
        headless.receive(0, at, node.snapshot(0));
    }
    (headless, nodes)
}

/// Sends the events of all nodes between two times.
pub(crate) fn send_events(headless: &mut Headless, nodes: &mut [BusyNode], from_ms: u64, to_ms: u64) {
    let per_node_s = EVENTS_PER_S / nodes.len() as u64;
    for ms in from_ms..to_ms {
        let due = |per_s: u64| (ms + 1) * per_s / 1_000 - ms * per_s / 1_000;
        for (at, node) in nodes.iter_mut().enumerate() {
            for _ in 0..due(per_node_s) {
                let list = vec![node.next_observation(START_MS + ms)];
                headless.receive(ms, at, Event::Observations(wire::Observations { list, sent: Vec::new() }));
            }
            if due(STATUSES_PER_S) > 0 {
                headless.receive(ms, at, node.status_event(ms));
            }
        }
    }
}

/// Simulates the hour and prints the resident memory of this process.
pub(crate) fn child(count: u64) {
    let (mut headless, mut nodes) = headless(count);
    let mut terminal = Terminal::new(TestBackend::new(120, 40)).expect("a test backend does not fail");
    for from_ms in (0..HOUR_MS).step_by(FRAME_EVERY_MS as usize) {
        send_events(&mut headless, &mut nodes, from_ms, from_ms + FRAME_EVERY_MS);
        terminal.draw(|frame| headless.draw(frame)).expect("a test backend does not fail");
    }
    println!("{:.2}", resident_mb(std::process::id()));
}
