//! Examines the jobs of a group, with bounded work.
//!
//! The replica waits meanwhile. So each step examines again what it has found before, and then only the next part of the backlogs and
//! of the running jobs. A known problem ends only on evidence that it has, so a new leader or a restart clears none.

use raftdeck_shared::wire::Problem;

pub use crate::report::REPORTED_MAX;
use crate::{backlogs::Backlogs, losses::Losses, report::Report, runs::Runs, waiting::Inspection};

/// A node begins a new one whenever it becomes the leader.
#[derive(Debug, Default)]
pub struct Scan {
    backlogs: Backlogs,
    runs: Runs,
    losses: Losses,
}

impl Scan {
    /// `known` has the problems of this group's jobs so far.
    pub fn step(&mut self, inspection: Inspection<'_>, known: &[Problem]) -> Vec<Problem> {
        let mut report = Report { known, found: Vec::new() };
        self.backlogs.examine(inspection, &mut report);
        self.runs.examine(inspection, &mut report);
        self.losses.examine(inspection, &mut report);
        report.found
    }

    /// Whether the next steps may need [`Inspection::elsewhere`].
    pub fn needs_other_groups(&self) -> bool {
        !self.backlogs.is_empty() || !self.runs.is_empty()
    }
}
