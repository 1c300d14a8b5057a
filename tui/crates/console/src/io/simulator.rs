//! Connects the console to a simulated cluster. The simulator runs on its own thread and emits *frames*, each with the
//! changes at one simulated moment. We convert each frame into a [`SimulationBatch`] of the same records (*facts*)
//! that real nodes produce.
//!
//! Invariant: the simulator runs at most a fixed number of frames ahead, then blocks until the console takes one. This
//! is how the console controls simulated time.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{Arc, Mutex},
    thread,
};

use raftdeck_cluster::{
    history::simulation::{Simulation, SimulationBatch},
    snapshot::status::Status,
    world::fact::{Fact, NEVER, NodeMsg, Record, Slot, Time},
};
use raftdeck_scenario::observer::{Ending, Frame, NodeView, Observer, Update};
use raftdeck_shared::{
    faults::UNTIL_HEALED,
    ids::NodeId,
    wire::{Fault, FaultSpec, LinkFault, fault_spec},
};
use raftdeck_text::{cells::clean, tone::Tone};
use tokio::sync::mpsc;

/// Maximum number of frames queued for the console.
const AHEAD_MAX: usize = 256;

const SIMULATED_ADDRESS: &str = "simulated";

/// The name of the simulator's thread. A panic there is caught, and shown as a broken invariant.
pub(crate) const THREAD: &str = "simulation";

/// Starts the simulator, which runs until the simulation ends or the returned receiver is dropped.
pub(crate) fn start(simulation: &Simulation) -> std::io::Result<mpsc::Receiver<SimulationBatch>> {
    let (queue, receiver) = mpsc::channel(AHEAD_MAX);
    let simulation = simulation.clone();
    thread::Builder::new().name(THREAD.into()).spawn(move || send_to(&simulation, &queue))?;
    Ok(receiver)
}

/// Runs the simulation, sending each frame and then the final outcome to `queue`.
fn send_to(simulation: &Simulation, queue: &mpsc::Sender<SimulationBatch>) {
    let converter = Arc::new(Mutex::new(Converter::default()));
    let shared = Arc::clone(&converter);
    let out = queue.clone();
    let observer: Observer = Arc::new(move |frame| {
        let batch = shared.lock().expect("no holder panics").convert(frame);
        if out.blocking_send(batch).is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    if let Some(ending) = (simulation.run)(&observer) {
        let last = converter.lock().expect("no holder panics").end(ending, &simulation.again);
        // The receiver is gone if the console was closed.
        let _ = queue.blocking_send(last);
    }
}

#[derive(Debug, Default)]
struct Converter {
    /// Each node's index in the console's list of nodes, assigned in the order in which they join.
    slots: BTreeMap<NodeId, Slot>,
    at_ms: u64,
}

impl Converter {
    fn convert(&mut self, frame: Frame) -> SimulationBatch {
        self.at_ms = frame.at_us / 1000;
        let facts = frame.updates.into_iter().filter_map(|update| self.fact(update)).collect();
        self.batch(facts, None)
    }

    /// Converts the simulation's outcome. After a failure, it includes `rerun_command`, the command that reproduces the
    /// run.
    fn end(&self, ending: Ending, rerun_command: &str) -> SimulationBatch {
        let message = clean(&ending.message);
        let facts = match ending.ok {
            true => vec![Fact::Own(Tone::Good, message)],
            false => vec![Fact::Broken(message), Fact::Own(Tone::Plain, format!("again: {}", clean(rerun_command)))],
        };
        self.batch(facts, Some(ending))
    }

    fn batch(&self, facts: Vec<Fact>, ending: Option<Ending>) -> SimulationBatch {
        // In a simulation, the time of day is simply the time since the start.
        let at = Time { run_ms: self.at_ms, unix_ms: self.at_ms };
        let records = facts.into_iter().map(|fact| Record { at, fact }).collect();
        SimulationBatch { records, upto_ms: self.at_ms, ending }
    }

    fn fact(&mut self, update: Update) -> Option<Fact> {
        let node_fact = |id: &NodeId, node_msg| self.slots.get(id).map(|slot| Fact::Node(*slot, node_msg));
        match update {
            Update::Joined(id) => {
                self.slots.insert(id, Slot(self.slots.len()));
                Some(Fact::Member { id: Some(id), name: id.to_string(), api: SIMULATED_ADDRESS.into() })
            }
            Update::Up(view) => node_fact(&NodeId(view.status.node), NodeMsg::Snapshot(Arc::new(status(view)))),
            Update::State(view) => node_fact(&NodeId(view.status.node), NodeMsg::Status(Arc::new(status(view)))),
            Update::Down(id, why) => {
                node_fact(&id, NodeMsg::Retrying { at_run_ms: NEVER, why: clean(&why), cause: None })
            }
            Update::Job(job) => Some(Fact::Job(job)),
            Update::Observed(o) => node_fact(&NodeId(o.node), NodeMsg::Observed(Arc::new(*o))),
            Update::Sent(message) => node_fact(&NodeId(message.from), NodeMsg::Sent(message)),
            Update::Keys(id, keys) => Some(Fact::Keys(*self.slots.get(&id)?, Some(Ok(keys)))),
            Update::Action(text, action) => Some(Fact::Script { text: clean(&text), action }),
            Update::Answer(text) => Some(Fact::Own(Tone::Plain, clean(&text))),
        }
    }
}

/// Converts a simulated node's state into the status that a real node would report.
fn status(view: NodeView) -> Status {
    let mut status = *view.status;
    // The simulator has faults that real nodes lack, so the label carries the description.
    let fault = |(peer, label): (Option<NodeId>, String)| {
        let link = peer.map(|peer| fault_spec::Fault::Link(LinkFault { peer: peer.0, ..LinkFault::default() }));
        Fault { spec: Some(FaultSpec { fault: link }), label, left_ms: UNTIL_HEALED, ..Fault::default() }
    };
    status.faults.extend(view.faults.into_iter().map(fault));
    Status::from_wire(status)
}
