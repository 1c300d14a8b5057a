//! The problems that a node has found, and that an operator should mend.

use std::sync::Mutex;

use raftdeck_diagnosis::{Kind, Tracker};
use raftdeck_shared::{plain::plain, wire::Problem};
use tracing::warn;

use crate::{address_book::AddressBook, clock::wall_ms};

#[derive(Debug, Default)]
pub struct Problems {
    tracker: Mutex<Tracker>,
    /// Those that only a restart can end.
    permanent: Mutex<Vec<Problem>>,
}

impl Problems {
    pub fn all(&self) -> Vec<Problem> {
        self.tracker.lock().expect("no holder panics").problems()
    }

    pub fn add_permanent(&self, problem: Problem) {
        self.permanent.lock().expect("no holder panics").push(problem);
    }

    /// Takes all that the rules have found in one round, and logs what is new.
    pub fn update(&self, mut found: Vec<Problem>, book: &AddressBook) {
        found.extend_from_slice(&self.permanent.lock().expect("no holder panics"));
        let mut begun = self.tracker.lock().expect("no holder panics").update(found, wall_ms());
        // Faults are logged where they are set, and a node's problem in many groups needs only one line.
        begun.retain(|problem| Kind::of(problem) != Kind::FaultInjected);
        begun.dedup_by_key(|problem| (Kind::of(problem), problem.node, problem.queue.clone(), problem.handler.clone()));
        for problem in begun {
            let object = if problem.queue.is_empty() {
                book.name_of(raftdeck_raft::NodeId(problem.node))
            } else {
                format!("queue {}", plain(&problem.queue))
            };
            warn!("{object}: {}; {}", plain(&problem.detail), Kind::of(&problem).remedy());
        }
    }
}
