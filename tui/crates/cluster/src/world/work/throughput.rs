//! Measures how many jobs are submitted and completed per second, and how many attempts fail.
//!
//! The nodes report totals, and we store their growth per second. Before the first report, we rely on the journals.

use std::collections::{BTreeMap, VecDeque};

use raftdeck_shared::{ids::GroupId, wire::QueueStatus};
use raftdeck_types::JobState;

use crate::world::World;

/// How many seconds of history we keep.
const KEPT_S: u64 = 600;

/// Rates are averaged over at least this many seconds.
const WINDOW_S: u64 = 5;

/// Job counts, either as totals or per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Work {
    pub submitted: f64,
    pub completed: f64,
    pub failed: f64,
}

#[derive(Clone, Debug, Default)]
pub struct Throughput {
    /// The highest totals that each group has reported. A new leader may report lower ones at first.
    totals: BTreeMap<GroupId, Work>,
    /// The work done in each second of the run. Seconds without work are omitted.
    seconds: VecDeque<(u64, Work)>,
    first_second: Option<u64>,
}

impl Throughput {
    /// Records a group's current job counts. The counts of finished jobs include deleted jobs.
    pub(crate) fn add_counts(&mut self, run_ms: u64, group: GroupId, jobs: &QueueStatus) {
        self.first_second.get_or_insert(run_ms / 1000);
        let submitted = JobState::ALL.into_iter().map(|state| jobs.count(state) as f64).sum();
        let completed = jobs.count(JobState::Completed) as f64;
        let totals = self.totals.entry(group).or_insert(Work { submitted, completed, failed: 0.0 });
        let growth = Work {
            submitted: (submitted - totals.submitted).max(0.0),
            completed: (completed - totals.completed).max(0.0),
            failed: 0.0,
        };
        totals.add(growth);
        self.add(run_ms, growth);
    }

    pub(crate) fn add(&mut self, run_ms: u64, work: Work) {
        if work == Work::default() {
            return;
        }
        let second = run_ms / 1000;
        match self.seconds.back_mut() {
            Some((last, sum)) if *last >= second => sum.add(work),
            _ => self.seconds.push_back((second, work)),
        }
        while self.seconds.front().is_some_and(|(oldest, _)| second.saturating_sub(*oldest) > KEPT_S + WINDOW_S) {
            self.seconds.pop_front();
        }
    }

    /// Returns true if there was work recently enough that the graph is still moving.
    pub(crate) fn has_changed(&self, run_ms: u64) -> bool {
        self.seconds.back().is_some_and(|(last, _)| last + KEPT_S > run_ms / 1000)
    }

    /// Returns the mean rates over the `seconds` before `end`, or `None` if we measured none of that time.
    fn mean(&self, end: u64, seconds: u64) -> Option<Work> {
        let start = end.saturating_sub(seconds.max(WINDOW_S)).max(self.first_second?);
        let first = self.seconds.partition_point(|(second, _)| *second < start);
        let mut sum = Work::default();
        for (_, work) in self.seconds.range(first..).take_while(|(second, _)| *second < end) {
            sum.add(*work);
        }
        (start < end).then(|| sum.per_second((end - start) as f64))
    }
}

impl Work {
    pub(crate) fn add(&mut self, other: Work) {
        self.submitted += other.submitted;
        self.completed += other.completed;
        self.failed += other.failed;
    }

    pub(crate) fn per_second(self, seconds: f64) -> Work {
        Work { submitted: self.submitted / seconds, completed: self.completed / seconds, failed: self.failed / seconds }
    }
}

impl World {
    /// Returns the current rates, or `None` if we have no measurements yet.
    pub fn work_per_s(&self) -> Option<Work> {
        self.throughput.mean(self.now.run_ms / 1000, WINDOW_S)
    }

    /// The rates at evenly spaced points of the `range_s` seconds that ended `end_ago_s` ago, oldest first.
    pub fn work_series(&self, range_s: u64, end_ago_s: u64, points: usize) -> Vec<Option<Work>> {
        let points = points as u64;
        let rates = |points_ago: u64| {
            let ago_s = end_ago_s + range_s * points_ago / points;
            let end = (self.now.run_ms / 1000).saturating_sub(ago_s);
            let seconds = range_s.div_ceil(points);
            let measured = if ago_s + seconds <= KEPT_S { self.throughput.mean(end, seconds) } else { None };
            measured.or_else(|| self.figures.work_per_s(self.now.unix_ms.checked_sub(ago_s * 1000)?))
        };
        (0..points).rev().map(rates).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn jobs(available: u64, completed: u64) -> QueueStatus {
        QueueStatus { available, completed, ..QueueStatus::default() }
    }

    #[test]
    fn rates_are_the_growth_of_the_totals() {
        let mut throughput = Throughput::default();
        assert_eq!(throughput.mean(9, WINDOW_S), None);
        for second in 0..10 {
            throughput.add_counts(second * 1000, GroupId::FIRST, &jobs(10 * second, 9_000 + 20 * second));
        }
        assert_eq!(throughput.mean(10, WINDOW_S), Some(Work { submitted: 30.0, completed: 20.0, failed: 0.0 }));
        assert_eq!(throughput.mean(15, WINDOW_S), Some(Work::default()));
    }

    #[test]
    fn neither_a_late_group_nor_a_lagging_leader_counts_as_work() {
        let mut throughput = Throughput::default();
        throughput.add_counts(0, GroupId(1), &jobs(0, 500));
        throughput.add_counts(1_000, GroupId(2), &jobs(70, 9_000));
        throughput.add_counts(2_000, GroupId(1), &jobs(0, 400));
        throughput.add_counts(3_000, GroupId(1), &jobs(0, 500));
        assert_eq!(throughput.mean(4, WINDOW_S), Some(Work::default()));
    }
}
