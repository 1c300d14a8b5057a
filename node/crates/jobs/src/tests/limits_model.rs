//! The part of the reference model that covers limits and ordering keys. It recounts everything for every check.

use std::collections::BTreeMap;

use raftdeck_types::Millis;

use super::{
    model::{Model, ModelJob},
    *,
};

#[derive(Default)]
pub(crate) struct LimitsModel {
    queues: BTreeMap<Name, QueueLimits>,
    /// For each queue, or queue and key, the times at which its recent starts stop counting.
    starts: BTreeMap<String, Vec<u64>>,
    /// The latest turn that has started in each queue and priority.
    turns: BTreeMap<(Name, u8), u64>,
}

impl LimitsModel {
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.starts.values().flatten().min().copied()
    }

    fn rate_left(&self, scope: &str, rate: Option<Rate>) -> usize {
        let started = self.starts.get(scope).map_or(0, Vec::len);
        rate.map_or(usize::MAX, |rate| (rate.jobs as usize).saturating_sub(started))
    }
}

fn counts_until_ms(rate: Rate, started_ms: u64) -> u64 {
    let part_ms = rate.period_ms.div_ceil(Millis(20));
    (started_ms + rate.period_ms.0).div_ceil(part_ms) * part_ms
}

fn key(row: &ModelJob) -> Option<&Name> {
    row.options.iter().find_map(|option| if let JobOption::Key(key) = option { Some(key) } else { None })
}

impl ModelJob {
    pub(super) fn turn(&self) -> u64 {
        self.options.iter().map(|option| if let JobOption::Weight { turn, .. } = option { *turn } else { 0 }).sum()
    }
}

impl Model {
    pub(super) fn update_turn(&mut self, job: JobId) {
        let row = self.row(job).expect("it has changed").clone();
        let queue = || self.jobs.iter().filter(|other| other.new.queue == row.new.queue);
        let started = self.limits_set.turns.entry((row.new.queue.clone(), row.new.priority)).or_default();
        if queue().all(|other| other.state.is_final()) {
            self.limits_set.turns.retain(|(queue, _), _| *queue != row.new.queue);
        } else if row.state == JobState::Running {
            *started = row.turn().max(*started);
        } else if row.state == JobState::Available {
            let before = queue().rfind(|other| other.id < job && other.state == row.state && key(other) == key(&row));
            let from =
                before.filter(|other| other.new.priority == row.new.priority).map_or(0, ModelJob::turn).max(*started);
            for option in &mut self.row(job).expect("found above").options {
                if let JobOption::Weight { weight, turn } = option {
                    *turn = from + 720_720 / u64::from(*weight);
                }
            }
        }
    }

    fn limits_of(&self, queue: &str) -> QueueLimits {
        self.limits_set.queues.get(queue).copied().unwrap_or_default()
    }

    pub(super) fn set_limits(&mut self, queue: &Name, limits: QueueLimits) -> Result<LimitsOutcome, LimitsRefusal> {
        let (known, limit) = (self.limits_of(queue), self.bounds.limited_max);
        if known == limits {
            return Ok(LimitsOutcome { changed: false });
        }
        let LimitsModel { queues, starts, .. } = &mut self.limits_set;
        if known == QueueLimits::default() && queues.len() == limit {
            return Err(LimitsRefusal::TooMany { limit: limit as u64 });
        }
        queues.remove(queue);
        if limits != QueueLimits::default() {
            queues.insert(queue.clone(), limits);
        }
        let (format, now_ms) = (self.format, self.now_ms);
        // Returns whether the starts still count. In the oldest formats, any change of the limits forgets them.
        let carry_over = |until: &mut Vec<u64>, old: Option<Rate>, new: Option<Rate>| match old.zip(new) {
            Some((old, new)) if format.has(Feature::RatesKeepStarts) => {
                for until_ms in until.iter_mut().filter(|_| old.period_ms != new.period_ms) {
                    *until_ms = counts_until_ms(new, (*until_ms - old.period_ms.0).min(now_ms));
                }
                true
            }
            _ => old == new && format.has(Feature::NarrowChanges),
        };
        starts.retain(|scope, until| match scope.strip_prefix(queue.as_str()) {
            Some("") => carry_over(until, known.rate, limits.rate),
            Some(key) if key.starts_with(' ') => carry_over(until, known.rate_per_key, limits.rate_per_key),
            _ => true,
        });
        Ok(LimitsOutcome { changed: true })
    }

    pub(super) fn check_waiting_limit(&self, queue: &Name) -> Result<(), SubmitRefusal> {
        let waits =
            |row: &&ModelJob| row.new.queue == *queue && !row.state.is_final() && row.state != JobState::Running;
        let waiting = self.jobs.iter().filter(waits).count() as u64;
        match self.limits_of(queue).waiting.map(u64::from) {
            Some(limit) if waiting >= limit => Err(SubmitRefusal::QueueFull { queue: queue.clone(), waiting, limit }),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns whether the limits allow an available job to start.
    pub(super) fn may_start(&self, row: &ModelJob) -> bool {
        self.room(&row.new.queue) > 0 && self.is_in_front(row)
    }

    /// Returns how many of a queue's available jobs the limits allow to start.
    pub(super) fn can_start(&self, queue: &Name) -> u64 {
        let starts =
            |row: &&ModelJob| row.new.queue == *queue && row.state == JobState::Available && self.is_in_front(row);
        self.jobs.iter().filter(starts).count().min(self.room(queue)) as u64
    }

    fn room(&self, queue: &Name) -> usize {
        let QueueLimits { running: limit, rate, .. } = self.limits_of(queue);
        let running = self.jobs.iter().filter(|row| row.new.queue == *queue && row.state == JobState::Running).count();
        let by_number = limit.map_or(usize::MAX, |limit| (limit as usize).saturating_sub(running));
        by_number.min(self.limits_set.rate_left(queue, rate))
    }

    fn is_in_front(&self, row: &ModelJob) -> bool {
        let Some(own) = key(row) else { return true };
        let limits = self.limits_of(&row.new.queue);
        let at_a_time = limits.running_per_key.unwrap_or(1);
        let line = || self.jobs.iter().filter(|other| other.new.queue == row.new.queue && key(other) == Some(own));
        let has_begun =
            |row: &ModelJob| row.state == JobState::Retryable || row.state == JobState::Scheduled && row.was_snoozed;
        let is_busy = |other: &&ModelJob| other.state == JobState::Running || at_a_time == 1 && has_begun(other);
        let room = (at_a_time as usize).saturating_sub(line().filter(is_busy).count());
        let room = room.min(self.limits_set.rate_left(&format!("{} {own}", row.new.queue), limits.rate_per_key));
        let before = line().filter(|other| other.state == JobState::Available && other.id < row.id).count();
        before < room
    }

    pub(super) fn count_start(&mut self, job: JobId) {
        let now_ms = self.now_ms;
        let row = self.row(job).expect("it starts");
        let (queue, key) = (row.new.queue.clone(), key(row).cloned());
        let limits = self.limits_of(&queue);
        let line = key.map(|key| format!("{queue} {key}"));
        for (scope, rate) in [(Some(queue.to_string()), limits.rate), (line, limits.rate_per_key)] {
            if let (Some(scope), Some(rate)) = (scope, rate) {
                self.limits_set.starts.entry(scope).or_default().push(counts_until_ms(rate, now_ms));
            }
        }
    }

    pub(super) fn expire_starts(&mut self) -> bool {
        let now_ms = self.now_ms;
        let starts = &mut self.limits_set.starts;
        let due = starts.iter().filter_map(|(scope, until)| Some((*until.iter().min()?, scope.clone()))).min();
        let Some((_, scope)) = due.filter(|(due_ms, _)| *due_ms <= now_ms) else { return false };
        let left = starts.get_mut(&scope).expect("found above");
        left.retain(|until_ms| *until_ms > now_ms);
        if left.is_empty() {
            starts.remove(&scope);
        }
        true
    }
}
