//! Paces scrubbing, the background check of every record in the state database (see
//! [`scrub`](crate::storage::state::scrub)). A *pass* over the whole database is split into short *steps*, at the
//! configured rate.

use raftdeck_raft::Index;
use raftdeck_types::{Millis, Uptime};

use super::context::Context;
use crate::storage::{state::scrub::Cursor, tasks::StateTask};

/// Bytes to check per step. Steps are short because client reads wait for them.
const STEP_BYTES: u64 = 256 << 10;

/// The pause between two passes, so that a small database is not read all the time.
const PASS_PAUSE_MS: Millis = Millis(10_000);

/// Where the next step starts, and when it is due.
#[derive(Debug, Default)]
pub(super) struct Scrubbing {
    cursor: Cursor,
    due_ms: Uptime,
}

impl Scrubbing {
    /// When the next step is due; `None` if scrubbing is off, or the database is empty.
    pub(super) fn next_due_ms(&self, cx: &Context) -> Option<Uptime> {
        (cx.settings.pacing.scrub_bytes_per_s > 0 && cx.persisted > Index(0)).then_some(self.due_ms)
    }

    pub(super) fn next_task(&mut self, cx: &Context) -> Option<StateTask> {
        if cx.now < self.next_due_ms(cx)? {
            return None;
        }
        // If the step fails, the next pass begins after the usual pause.
        self.due_ms = cx.now + PASS_PAUSE_MS;
        let moves_payloads = cx.condition().can_use_database();
        Some(StateTask::Scrub { from: std::mem::take(&mut self.cursor), bytes_max: STEP_BYTES, moves_payloads })
    }

    /// Schedules the next step after one that read `bytes`. `next` is `None` at the end of a pass.
    pub(super) fn advance(&mut self, cx: &Context, next: Option<Cursor>, bytes: u64) {
        let pause_ms = bytes * Millis::SECOND / cx.settings.pacing.scrub_bytes_per_s;
        let pass_pause_ms = if next.is_some() { Millis::ZERO } else { PASS_PAUSE_MS };
        self.due_ms = cx.now + pause_ms + pass_pause_ms;
        self.cursor = next.unwrap_or_default();
    }
}
