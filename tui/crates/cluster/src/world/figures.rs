//! The cluster's metrics for the last day, for the console's graphs. Each node records samples in its journal, and we
//! merge the samples of all nodes.

use std::{collections::BTreeMap, sync::Arc};

use raftdeck_shared::wire;
use raftdeck_text::cells::clean;

use super::{World, work::throughput::Work};

pub const MINUTE_MS: u64 = 60_000;
pub const HOUR_MS: u64 = 60 * MINUTE_MS;
pub const DAY_MS: u64 = 24 * HOUR_MS;

/// How long a sample stays valid: the longest sampling interval (a minute) plus some slack.
const VALID_MS: u64 = MINUTE_MS + 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric<'a> {
    /// The number of available jobs in the whole cluster.
    Depth,
    /// The number of available jobs in one queue. Nodes only record their 20 deepest queues, so others count as empty.
    QueueDepth(&'a str),
    /// Finished jobs, excluding discarded ones.
    FinishedPerMinute,
    DiscardedPerMinute,
    CommitP99Us,
}

#[derive(Clone, Copy, Debug)]
struct Counts {
    applied: u64,
    available: u64,
    finished: u64,
    discarded: u64,
}

#[derive(Clone, Copy, Debug)]
struct Queue {
    group: u64,
    available: u64,
}

/// A sample of the whole cluster. Each group's figures come from its most advanced replica.
#[derive(Clone, Debug, Default)]
struct Sample {
    groups: BTreeMap<u64, Counts>,
    queues: BTreeMap<String, Queue>,
    commit_p99_us: Option<u64>,
}

/// The samples, keyed by Unix time. They are reference-counted, so that cloning a `World` is cheap.
#[derive(Clone, Debug, Default)]
pub struct Figures(BTreeMap<u64, Arc<Sample>>);

impl Figures {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn oldest_ms(&self) -> Option<u64> {
        self.0.keys().next().copied()
    }

    /// Merges one node's sample into the cluster's sample for that time.
    pub(super) fn add(&mut self, at_ms: u64, figures: &wire::Figures) {
        let sample = Arc::make_mut(self.0.entry(at_ms).or_default());
        sample.commit_p99_us = sample.commit_p99_us.max(figures.commit_p99_us);
        for new in &figures.groups {
            match sample.groups.get(&new.group) {
                Some(known) if known.applied >= new.applied => continue,
                Some(_) => sample.queues.retain(|_, queue| queue.group != new.group),
                None => {}
            }
            let counts = Counts {
                applied: new.applied,
                available: new.available,
                finished: new.finished.saturating_sub(new.discarded),
                discarded: new.discarded,
            };
            sample.groups.insert(new.group, counts);
            for queue in &new.queues {
                sample.queues.insert(clean(&queue.name), Queue { group: new.group, available: queue.available });
            }
        }
    }

    /// Drops samples older than a day, and thins those older than an hour to one per minute.
    pub(super) fn expire(&mut self, now_ms: u64) {
        let mut minute = None;
        self.0.retain(|at_ms, _| {
            let is_first_of_minute = minute != Some(at_ms / MINUTE_MS);
            minute = Some(at_ms / MINUTE_MS);
            let max_age_ms = if is_first_of_minute { DAY_MS } else { HOUR_MS };
            now_ms.abs_diff(*at_ms) <= max_age_ms
        });
    }

    /// Estimates the rates at a given time. Samples do not count submits or attempts. So we estimate submits from the
    /// jobs that became available, and failures from the discarded jobs.
    pub(super) fn work_per_s(&self, at_ms: u64) -> Option<Work> {
        let (last_ms, last) = self.0.range(at_ms..).next().or(self.0.last_key_value())?;
        let (first_ms, first) = self.0.range(..at_ms.min(*last_ms)).next_back()?;
        if at_ms.abs_diff(*last_ms) > VALID_MS {
            return None;
        }
        let mut sum = Work::default();
        for (group, after) in &last.groups {
            let Some(before) = first.groups.get(group) else { continue };
            let completed = after.finished.saturating_sub(before.finished) as f64;
            let failed = after.discarded.saturating_sub(before.discarded) as f64;
            let backlog_growth = after.available as f64 - before.available as f64;
            sum.add(Work { submitted: (completed + failed + backlog_growth).max(0.0), completed, failed });
        }
        Some(sum.per_second((last_ms - first_ms) as f64 / 1000.0))
    }

    /// The queues that had waiting jobs in the newest sample.
    pub(super) fn waiting_queues(&self) -> impl Iterator<Item = &String> {
        self.0.values().next_back().into_iter().flat_map(|sample| sample.queues.keys())
    }

    fn value(&self, metric: Metric<'_>, at_ms: u64, sample: &Sample) -> Option<u64> {
        match metric {
            Metric::Depth => Some(sample.groups.values().map(|group| group.available).fold(0, u64::saturating_add)),
            Metric::QueueDepth(name) => Some(sample.queues.get(name).map_or(0, |queue| queue.available)),
            Metric::CommitP99Us => sample.commit_p99_us,
            Metric::FinishedPerMinute | Metric::DiscardedPerMinute => self.rate(metric, at_ms, at_ms + 1),
        }
    }

    /// Returns the mean rate per minute, between the last sample before the interval and the last sample inside it.
    fn rate(&self, metric: Metric<'_>, from_ms: u64, until_ms: u64) -> Option<u64> {
        let count = match metric {
            Metric::FinishedPerMinute => |counts: &Counts| counts.finished,
            Metric::DiscardedPerMinute => |counts: &Counts| counts.discarded,
            Metric::Depth | Metric::QueueDepth(_) | Metric::CommitP99Us => return None,
        };
        let (last_ms, last) = self.0.range(from_ms..until_ms).next_back()?;
        let (first_ms, first) = self.0.range(..from_ms).next_back().or(self.0.first_key_value())?;
        let added =
            last.groups.iter().filter_map(|(id, now)| Some(count(now).saturating_sub(count(first.groups.get(id)?))));
        let span_ms = last_ms - first_ms;
        // Round up, so that even a single discarded job shows.
        (span_ms > 0).then(|| added.fold(0, u64::saturating_add).saturating_mul(MINUTE_MS).div_ceil(span_ms))
    }

    /// Returns the maximum in an interval, or else the value that was still valid at its start.
    fn peak(&self, metric: Metric<'_>, from_ms: u64, until_ms: u64) -> Option<u64> {
        let value = |(at_ms, sample): (&u64, &Arc<Sample>)| self.value(metric, *at_ms, sample);
        let before = || self.0.range(from_ms.saturating_sub(VALID_MS)..from_ms).next_back().and_then(value);
        self.0.range(from_ms..until_ms).filter_map(value).max().or_else(before)
    }
}

impl World {
    /// Divides the last `range_ms` into `cells` intervals and returns a value for each, oldest first: the mean for a
    /// rate, otherwise the maximum. `None` means no data.
    pub fn series(&self, metric: Metric<'_>, range_ms: u64, cells: usize) -> Vec<Option<u64>> {
        let ago_ms = |cell: usize| range_ms * (cells - cell) as u64 / cells as u64;
        let start_ms = |cell| self.now.unix_ms.saturating_sub(ago_ms(cell));
        let value = |cell| {
            // Prefer the console's own measurements, which are more detailed and do not need a journal.
            if metric == Metric::Depth
                && let Some(end_ms) = self.now.run_ms.checked_sub(ago_ms(cell + 1))
                && let Some(seen) = self.depth.peak(self.now.run_ms.saturating_sub(ago_ms(cell)), end_ms)
            {
                let samples = self.figures.0.range(start_ms(cell)..start_ms(cell + 1));
                let sampled = samples.filter_map(|(at_ms, sample)| self.figures.value(metric, *at_ms, sample));
                return Some(sampled.fold(seen, u64::max));
            }
            let rate = self.figures.rate(metric, start_ms(cell), start_ms(cell + 1));
            rate.or_else(|| self.figures.peak(metric, start_ms(cell), start_ms(cell + 1)))
        };
        (0..cells).map(value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(world: &mut World, minute: u64, group: u64, applied: u64, available: u64) {
        let queues = vec![wire::QueueFigures { name: format!("q{group}"), available }];
        let groups = vec![wire::GroupFigures { group, applied, available, finished: applied, discarded: 0, queues }];
        world.figures.add(minute * MINUTE_MS, &wire::Figures { groups, commit_p99_us: None });
    }

    #[test]
    fn an_outage_lowers_the_rate_of_its_cell() {
        let mut world = World::default();
        world.now.unix_ms = HOUR_MS;
        for minute in 0..60 {
            add(&mut world, minute, 1, 100 * (minute - (minute.clamp(25, 35) - 25)), 0);
        }
        assert_eq!(world.series(Metric::FinishedPerMinute, HOUR_MS, 3), [Some(100), Some(50), Some(100)]);
    }

    #[test]
    fn groups_are_added_up_and_a_lagging_replica_does_not_count() {
        let mut world = World::default();
        world.now.unix_ms = HOUR_MS;
        add(&mut world, 30, 1, 100, 5);
        add(&mut world, 50, 1, 110, 99);
        add(&mut world, 50, 1, 300, 7);
        add(&mut world, 50, 1, 120, 88);
        add(&mut world, 50, 2, 9_000, 1);
        assert_eq!(world.series(Metric::Depth, HOUR_MS, 3), [None, Some(5), Some(8)]);
        assert_eq!(world.series(Metric::QueueDepth("q1"), HOUR_MS, 3), [None, Some(5), Some(7)]);
        assert_eq!(world.series(Metric::FinishedPerMinute, HOUR_MS, 3), [None, None, Some(10)]);
        world.figures.expire(DAY_MS + HOUR_MS);
        assert!(world.figures.is_empty());
    }
}
