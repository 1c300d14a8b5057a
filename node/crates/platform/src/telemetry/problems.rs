//! The problems that a node has detected and that an operator should fix. The node re-evaluates them periodically, in a
//! diagnosis *round*.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, OnceLock},
    time::Instant,
};

use raftdeck_diagnosis::{Kind, Remedy, Tracker, capacity::Capacity, waiting::BusyWorkers};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_shared::{
    plain::plain,
    wire::{JournalRecord, Problem},
};
use tracing::{info, warn};

use crate::{address_book::AddressBook, clock::wall_ms};

#[derive(Debug, Default)]
pub struct Problems {
    tracker: Mutex<Tracker>,
    /// Problems that last until the node restarts.
    permanent: Mutex<Vec<Problem>>,
    leaders: Mutex<FromLeaders>,
    capacities: Mutex<Vec<Capacity>>,
    pub first_scrape: OnceLock<Instant>,
}

/// What the groups' leaders have reported to this node.
#[derive(Debug, Default)]
pub struct FromLeaders {
    /// Each leader's problems, held until the next diagnosis round consumes them.
    pub problems: BTreeMap<GroupId, Vec<Problem>>,
    /// Whether the diagnosis currently needs the leaders' busy workers. We only ask for them if so.
    pub wants_workers: bool,
    pub workers: BTreeMap<GroupId, BusyWorkers>,
}

impl Problems {
    pub fn tracker(&self) -> MutexGuard<'_, Tracker> {
        self.tracker.lock().expect("no holder panics")
    }

    /// Returns the capacity table from the last diagnosis round.
    pub fn capacities(&self) -> MutexGuard<'_, Vec<Capacity>> {
        self.capacities.lock().expect("no holder panics")
    }

    pub fn leaders(&self) -> MutexGuard<'_, FromLeaders> {
        self.leaders.lock().expect("no holder panics")
    }

    /// Returns the workers that are busy in groups other than `group`, each with its newest job.
    pub fn workers_outside(&self, group: GroupId) -> BusyWorkers {
        let mut all = BusyWorkers::new();
        for (name, work) in
            self.leaders().workers.iter().filter(|(other, _)| **other != group).flat_map(|(_, workers)| workers.iter())
        {
            if all.get(name).is_none_or(|known| known < work) {
                all.insert(name.clone(), work.clone());
            }
        }
        all
    }

    /// Returns all current problems. `link_problems` has the current problems with links to peers, which replace those from
    /// the last round.
    pub fn all(&self, link_problems: Vec<Problem>) -> Vec<Problem> {
        let tracker = self.tracker();
        let mut all = tracker.problems();
        all.retain(|problem| !Kind::of(problem).is_link_problem());
        all.extend(
            link_problems
                .into_iter()
                .map(|problem| Problem { since_ms: tracker.start_of(&problem).unwrap_or(problem.since_ms), ..problem }),
        );
        all
    }

    pub fn add_permanent(&self, problem: Problem) {
        self.permanent.lock().expect("no holder panics").push(problem);
    }

    /// Calls [`Tracker::update`], and logs the problems that have started or ended.
    pub fn update(&self, mut found: Vec<Problem>, copied: Vec<Problem>, book: &AddressBook) -> Vec<JournalRecord> {
        found.extend_from_slice(&self.permanent.lock().expect("no holder panics"));
        let records = self.tracker().update(found, copied, wall_ms());
        let changes = records.iter().filter_map(|record| record.problem.as_ref());
        let mut changes = Vec::from_iter(changes.filter_map(|change| Some((change.problem.as_ref()?, change.ended))));
        // Skip faults and links, which are logged elsewhere. Log a problem that affects many groups only once.
        changes.retain(|(problem, _)| Kind::of(problem) != Kind::FaultInjected && !Kind::of(problem).is_link_problem());
        changes.dedup_by_key(|(problem, ended)| (Problem { group: 0, since_ms: 0, ..problem.clone() }, *ended));
        for (problem, has_ended) in changes {
            let node = book.name_of(NodeId(problem.node));
            let object = if !problem.queue.is_empty() {
                format!("queue {}", plain(&problem.queue))
            } else if !problem.user.is_empty() {
                format!("user {}", plain(&problem.user))
            } else {
                node.clone()
            };
            if has_ended {
                info!("{object}: the problem {} has ended", plain(&problem.kind));
            } else {
                warn!("{object}: {}; {}", plain(&problem.detail), Remedy::of(problem, &node));
            }
        }
        records
    }
}
