//! The problems of one group's jobs, as a step of the scan collects them.
//!
//! No text has an error or a payload, because every role may read a status.

use raftdeck_shared::wire::Problem;

use crate::{kind::Kind, tracker::Identity};

/// The maximum of problems of a group with one cause, so that warnings cannot crowd out what is critical.
pub const REPORTED_MAX: usize = 25;

/// The maximum of backlogs, and of running jobs, whose age one step reads.
pub(crate) const VISITED_MAX: usize = 5_000;

#[derive(Default)]
pub(crate) struct Report {
    pub(crate) found: Vec<Problem>,
}

impl Report {
    /// Adds a problem, unless it is there already or there are enough with its cause.
    pub(crate) fn add(&mut self, problem: Problem) -> bool {
        let alike = self.found.iter().filter(|found| found.kind == problem.kind).count();
        let is_wanted = alike < REPORTED_MAX && !contains(&self.found, &problem);
        if is_wanted {
            self.found.push(problem);
        }
        is_wanted
    }
}

/// All problems of a report are of one group.
fn contains(problems: &[Problem], wanted: &Problem) -> bool {
    let mut alike = problems.iter().filter(|problem| problem.queue == wanted.queue);
    alike.any(|problem| Identity::of(&Problem { group: wanted.group, ..problem.clone() }) == Identity::of(wanted))
}

pub(crate) fn about(kind: Kind, queue: &str, handler: &str, detail: impl Into<String>) -> Problem {
    Problem { queue: queue.to_owned(), handler: handler.to_owned(), ..kind.problem(0, detail) }
}
