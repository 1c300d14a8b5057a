//! The progress that workers report for a running job: finished steps, units of work done, and the tail of its log.
//!
//! Progress is kept across attempts. The next worker receives the finished steps, so that it can skip them.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{job_ids::Name, limits::LOG_LINES_MAX};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The results of finished steps, by name.
    pub steps: BTreeMap<Name, Bytes>,
    /// Units of work that are done, out of `total`.
    pub done: u64,
    /// 0 if the worker has not reported any units of work.
    pub total: u64,
    pub log: Vec<String>,
}

impl Progress {
    /// Merges in a later report. A step replaces any earlier step with the same name.
    pub fn add(&mut self, later: Progress) {
        self.steps.extend(later.steps);
        if later.total > 0 {
            self.done = later.done;
            self.total = later.total;
        }
        self.log.extend(later.log);
        self.log.drain(..self.log.len().saturating_sub(LOG_LINES_MAX));
    }

    pub fn step_bytes(&self) -> usize {
        self.steps.iter().map(|(name, value)| name.len() + value.len()).sum()
    }

    pub fn bytes(&self) -> usize {
        self.step_bytes() + self.log.iter().map(String::len).sum::<usize>()
    }
}
