//! Exposes a job's fields to queries.

use raftdeck_types::query::JobFields;

use super::{HistoryKind, Job, ending::Ending};

impl Job {
    /// Returns the fields that a query can match on. Missing text fields are empty.
    pub fn fields(&self) -> JobFields<'_> {
        let last_attempt = self.last_attempt();
        JobFields {
            id: self.id.0,
            state: self.state,
            has_failed: self.ending() == Some(Ending::Failed),
            queue: &self.queue,
            handler: &self.handler,
            batch: self.options.batch().unwrap_or_default(),
            key: self.options.key().map_or("", |key| key),
            unique: self.options.unique().map_or("", |unique| &unique.key),
            schedule: self.options.scheduled().map_or("", |(schedule, _)| schedule),
            worker: self.lease.as_ref().map_or("", |lease| &lease.worker),
            error: self.end.error.as_deref().unwrap_or_default(),
            priority: self.priority.into(),
            attempt: self.attempt.into(),
            submitted_at_ms: self.submitted_at_ms.0,
            run_at_ms: self.run_at_ms.0,
            started_at_ms: last_attempt.map(|(started_at_ms, _)| started_at_ms.0),
            ended_at_ms: last_attempt.and_then(|(_, ended_at_ms)| ended_at_ms).map(u64::from),
            finished_at_ms: self.end.finished_at_ms.map(u64::from),
        }
    }

    /// Returns true if a query is certain to give the same result for this job now as after log entry `index`. We can
    /// tell from the history, because it records every change that a query can see.
    ///
    /// `ignores_progress` means that the query keeps matching while the job waits, runs and fails.
    pub fn is_unchanged_since(&self, index: u64, ignores_progress: bool) -> bool {
        let earlier = self.history.partition_point(|event| event.index <= index);
        // Every event is normal progress, except for a manual retry or a replacement of the job's work.
        let is_progress = |what| !matches!(what, HistoryKind::Retried | HistoryKind::Replaced);
        let may_progress = ignores_progress && !self.state.is_final();
        // The history must be complete since `index`, and contain no later event that could affect the query.
        self.has_history_since(index)
            && self.history[earlier..].iter().all(|event| may_progress && is_progress(event.what))
    }
}
