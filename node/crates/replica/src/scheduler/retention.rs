//! Proposes the settings from the cluster files, and the deletion of finished jobs that have expired under them.
//!
//! After each write, the leader's state database reports which jobs have expired, and the leader proposes their
//! deletion. Replicas only delete jobs through that entry, so they all keep the same jobs. The search also
//! reports when the next job expires, so that an idle group writes an entry then.

use std::{collections::BTreeSet, sync::Arc};

use raftdeck_jobs::{Op, Trim};
use raftdeck_raft::{GroupId, Index};
use raftdeck_shared::{cluster::JobSettings, wire::MB};
use raftdeck_state_machine::{Feature, LogFormat};
use raftdeck_types::{LogTime, Millis, Uptime};
use tracing::warn;

use super::context::Context;
use crate::{
    group::{Call, Input, Ticket},
    storage::Expired,
};

/// How long to wait before repeating a proposal, in case it was lost.
pub(super) const REPEAT_AFTER_MS: Millis = Millis(1_000);

/// How long after a job's expiry an idle group writes an entry. One entry then serves all jobs of that time.
const IDLE_DELAY_MS: Millis = Millis(60_000);

/// How long early deletions are reported after the most recent one.
const REPORT_MS: Millis = Millis(3_600_000);

/// Tracks which settings and deletions this replica still has to propose.
#[derive(Debug, Default)]
pub(super) struct Retention {
    /// The inputs from which we last computed the retention rules and the *agreement*, meaning the settings that the
    /// members' cluster files agree on. `None` after a configuration change.
    rule_inputs: Option<RuleInputs>,
    /// When to propose the agreement again, in case the proposal was lost.
    agree_again_ms: Option<Uptime>,
    /// The expired jobs that the last write found, and the rules it used.
    expired: Option<(Expired, Arc<JobSettings>)>,
    early: EarlyDeletions,
}

/// Counts the jobs that the size limit has deleted before their time. See [`Expired::early_seqs`].
#[derive(Debug, Default)]
struct EarlyDeletions {
    jobs: u64,
    last_ms: Uptime,
    /// The jobs of the last proposal. Each search finds them again until they are deleted.
    last_seqs: BTreeSet<u64>,
}

/// The replica's state as far as it affects the rules and the agreement. We recompute both when it changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RuleInputs {
    format: LogFormat,
    is_held: bool,
    may_agree: bool,
    membership: Index,
}

impl Retention {
    pub(super) fn config_changed(&mut self) {
        self.rule_inputs = None;
    }

    /// Records the expired jobs that a write has found under `rules`.
    pub(super) fn record_expired(&mut self, cx: &mut Context, expired: Expired, rules: Arc<JobSettings>) {
        cx.replica.set_retention_due(expired.next_ms.map(|next_ms| next_ms + IDLE_DELAY_MS));
        self.expired = (!expired.expiries.is_empty()).then_some((expired, rules));
    }

    pub(super) fn jobs_deleted_early(&self, now: Uptime) -> u64 {
        if now - self.early.last_ms < REPORT_MS { self.early.jobs } else { 0 }
    }

    fn count_early(&mut self, seqs: BTreeSet<u64>, now: Uptime) {
        let new_jobs = seqs.difference(&self.early.last_seqs).count() as u64;
        if new_jobs > 0 {
            warn!("jobs.keep_finished_mb deletes {new_jobs} jobs of queues with their own retention");
            let jobs = self.jobs_deleted_early(now) + new_jobs;
            self.early = EarlyDeletions { jobs, last_ms: now, last_seqs: seqs };
        }
    }

    /// Updates the retention rules and proposes deletions, before each round. Returns whether the rules changed.
    pub(super) fn update(&mut self, cx: &mut Context) -> bool {
        let has_changed = self.update_config(cx);
        // Discard the result of a search if the rules have changed since.
        if let Some((Expired { expiries, early_seqs, next_ms: _ }, rules)) = self.expired.take()
            && rules == cx.retention_rules
        {
            self.count_early(early_seqs, cx.now);
            cx.inputs
                .push(Input::Request(Ticket::OWN, Call::of(Op::Trim(Trim { before_ms: LogTime::ZERO, expiries }))));
        }
        has_changed
    }

    /// Recomputes the agreement and the retention rules if necessary. Returns whether the rules changed.
    fn update_config(&mut self, cx: &mut Context) -> bool {
        let Some(config) = &cx.settings.config else { return false };
        let rule_inputs = RuleInputs {
            format: cx.replica.machine().format(),
            is_held: cx.replica.machine().service().placement.is_held(),
            may_agree: cx.settings.group == GroupId::FIRST && cx.leads_with_all_entries(),
            membership: cx.raft().log().membership_index(),
        };
        let is_repeat_due = self.agree_again_ms.is_some_and(|at_ms| cx.now >= at_ms);
        if self.rule_inputs == Some(rule_inputs) && !is_repeat_due {
            return false;
        }
        self.rule_inputs = Some(rule_inputs);
        let mut ops = Vec::new();
        if rule_inputs.may_agree {
            let agreement = config.agreement(cx.raft().id(), cx.raft().membership());
            ops.extend(agreement.settings.map(|settings| raftdeck_placement::Op::Agree(settings.to_toml())));
            ops.extend(agreement.files.map(raftdeck_placement::Op::RecordFiles));
        }
        self.agree_again_ms = (!ops.is_empty()).then_some(cx.now + REPEAT_AFTER_MS);
        cx.replica.set_agreement(ops);

        let before = std::mem::replace(&mut cx.retention_rules, Arc::new(config.retention_of(cx.replica.machine())));
        before != cx.retention_rules
    }
}

/// Returns the disk limit for this group's finished jobs. An upgraded group has none until an operator sets one.
pub(super) fn finished_bytes_max(cx: &Context) -> Option<u64> {
    let machine = cx.replica.machine();
    let node_bytes = match cx.retention_rules.keep_finished_mb {
        Some(mb) if machine.format().has(Feature::RetentionBytes) => mb.checked_mul(MB)?,
        None if machine.began_with(Feature::RetentionBytes) => cx.settings.config.as_ref()?.default_finished_bytes()?,
        Some(_) | None => return None,
    };
    Some(node_bytes / cx.settings.budget.replicas_with_jobs())
}
