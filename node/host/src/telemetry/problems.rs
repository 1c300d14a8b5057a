//! The problems that a node has found with itself, and that an operator should mend.

use std::{collections::BTreeMap, sync::Mutex};

use raftdeck_raft::NodeId;
use raftdeck_shared::wire::{Problem, ProblemCause};
use tracing::warn;

/// The present problems, at most one for each cause.
#[derive(Debug, Default)]
pub struct Problems(Mutex<BTreeMap<ProblemCause, Problem>>);

impl Problems {
    pub fn all(&self) -> Vec<Problem> {
        self.0.lock().expect("no holder panics").values().cloned().collect()
    }

    pub fn set(&self, cause: ProblemCause, found: Option<(NodeId, String)>) {
        let mut problems = self.0.lock().expect("no holder panics");
        let Some((node, detail)) = found else { return drop(problems.remove(&cause)) };
        if !problems.contains_key(&cause) {
            warn!("{detail}; {}", cause.remedy());
        }
        problems.insert(cause, Problem { cause: cause.into(), node: node.0, detail });
    }
}
