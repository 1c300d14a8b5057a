//! Collects the problems that one step of the scan finds in a group's jobs.
//!
//! Problem texts never include a job's error or payload, because every role may read a status.

use raftdeck_shared::wire::Problem;

use crate::{kind::Kind, tracker::Identity};

/// Maximum number of problems of one kind in a group, so that warnings cannot crowd out critical problems.
pub const REPORTED_MAX: usize = 25;

/// Maximum number of backlogs that one step visits, and likewise of running jobs.
pub(crate) const VISITED_MAX: usize = 5_000;

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) found: Vec<Problem>,
}

impl Report {
    /// Adds a problem, unless it is a duplicate or there are too many of its kind. Returns whether it was added.
    pub(crate) fn add(&mut self, problem: Problem) -> bool {
        let similar = self.found.iter().filter(|found| found.kind == problem.kind).count();
        let should_add = similar < REPORTED_MAX && !contains(&self.found, &problem);
        if should_add {
            self.found.push(problem);
        }
        should_add
    }
}

/// Returns whether `problems` already has this problem. We ignore the group, since a report only covers one group.
fn contains(problems: &[Problem], wanted: &Problem) -> bool {
    let mut similar = problems.iter().filter(|problem| problem.queue == wanted.queue);
    similar.any(|problem| Identity::of(&Problem { group: wanted.group, ..problem.clone() }) == Identity::of(wanted))
}

/// Creates a problem about a queue and, unless `handler` is empty, one of its handlers.
pub(crate) fn queue_problem(kind: Kind, queue: &str, handler: &str, detail: impl Into<String>) -> Problem {
    Problem { queue: queue.to_owned(), handler: handler.to_owned(), ..kind.problem(0, detail) }
}
