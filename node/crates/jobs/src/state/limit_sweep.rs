//! Applies changed limits to a queue's ordering keys. The jobs with the same key form a *line*. There may be millions
//! of lines, so we *sweep* over them in name order, a bounded step at a time.
//!
//! A key keeps its old limits until the sweep reaches it. The old limits are persisted, so that a node that restarts
//! opens the same jobs as the other nodes.

use std::collections::BTreeSet;

use raftdeck_state_machine::{Feature, Table};
use raftdeck_types::{ForwardTime, Name, scoped};

use super::{
    Jobs,
    queue_limits::{Limited, QueueLimits},
};

#[derive(Clone, Debug)]
pub(crate) struct SweepTable;

impl Table for SweepTable {
    const NAME: &'static str = "limit_sweeps";
    /// The queue.
    type Key = Name;
    /// The lines that the sweep has yet to reach, as sorted ranges. Each pair has the name after which a range starts,
    /// and the old limits of its lines. There are several ranges if the limits change again during a sweep.
    type Value = Vec<(Name, QueueLimits)>;
}

/// Returns a line's old limits, if the sweep has not reached the line yet.
fn earlier_limits(ranges: &[(Name, QueueLimits)], line: &Name) -> Option<QueueLimits> {
    ranges.iter().rfind(|(after, _)| after < line).map(|(_, limits)| *limits)
}

impl Limited {
    /// Returns the limits that currently apply to one line of a queue.
    pub(super) fn line_limits(&self, queue: &Name, line: &Name) -> QueueLimits {
        let earlier = self.sweeps.get(queue).and_then(|ranges| earlier_limits(ranges, line));
        earlier.or_else(|| self.get(queue)).unwrap_or_default()
    }
}

impl Jobs {
    /// Starts a sweep and takes its first step, unless the new limits make no difference to any key.
    pub(super) fn begin_sweep(&mut self, queue: &Name, before: QueueLimits, now: ForwardTime) {
        let after = self.queue_limits(queue);
        let has_rate = before.rate_per_key.or(after.rate_per_key).is_some();
        let affects_rate = has_rate && self.affects_rate(before.rate_per_key, after.rate_per_key);
        if !affects_rate && before.running_per_key.unwrap_or(1) == after.running_per_key.unwrap_or(1) {
            return;
        }
        // Start from the first line. Lines that an earlier sweep has not reached keep their even older limits.
        let mut ranges = self.limited.sweeps.get(queue).cloned().unwrap_or_default();
        ranges.insert(0, (scoped(queue, ""), before));
        let maximum = if self.format.has(Feature::FairSteps) { self.moves_max() as usize } else { usize::MAX };
        self.sweep(queue, ranges, maximum, now);
    }

    /// Advances the ongoing sweeps, dividing one step's budget among them.
    pub(crate) fn continue_limit_sweeps(&mut self, now: ForwardTime) {
        let maximum = self.moves_max() as usize;
        let sweeps = self.limited.sweeps.iter().take(maximum);
        let sweeps = Vec::from_iter(sweeps.map(|(queue, ranges)| (queue.clone(), ranges.clone())));
        let lines_per_sweep = maximum / sweeps.len().max(1);
        for (queue, ranges) in sweeps {
            self.sweep(&queue, ranges, lines_per_sweep, now);
            self.refresh_queue(&queue);
        }
    }

    /// Applies the queue's current limits to its next `maximum` lines.
    fn sweep(&mut self, queue: &Name, mut ranges: Vec<(Name, QueueLimits)>, maximum: usize, now: ForwardTime) {
        let lines = self.lines_to_sweep(queue, &ranges[0].0, maximum);
        let rate = self.queue_limits(queue).rate_per_key;
        let earlier_rate = |line| earlier_limits(&ranges, line).and_then(|limits| limits.rate_per_key);
        let earlier_rates = Vec::from_iter(lines.iter().map(earlier_rate));
        // A full step means that more lines may follow, so remember where to resume. Otherwise the sweep is done.
        match lines.last() {
            Some(last) if lines.len() == maximum => {
                // Drop the ranges that we have finished, and let the current range start after the last line.
                ranges.drain(..ranges.partition_point(|(after, _)| after <= last) - 1);
                ranges[0].0 = last.clone();
                self.limited.sweeps.insert(queue.clone(), ranges);
            }
            Some(_) | None => drop(self.limited.sweeps.remove(queue)),
        }
        for (line, earlier_rate) in lines.into_iter().zip(earlier_rates) {
            self.change_rate(&line, earlier_rate, rate, now);
            self.refresh_line(queue, &line);
        }
    }

    /// Returns the queue's next lines that have jobs or recent starts.
    fn lines_to_sweep(&self, queue: &Name, after: &Name, maximum: usize) -> Vec<Name> {
        let prefix = scoped(queue, "");
        let is_in_queue = |line: &&Name| line.starts_with(prefix.as_str());
        let with_jobs = self.lines.after(after).take_while(is_in_queue).take(maximum);
        let with_starts = self.limited.starts.after(after).map(|(line, _)| line).take_while(is_in_queue).take(maximum);
        with_jobs.chain(with_starts).collect::<BTreeSet<_>>().into_iter().take(maximum).cloned().collect()
    }
}
