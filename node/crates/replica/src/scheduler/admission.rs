//! The requests that the replica has not seen yet. A request waits for one of three reasons:
//!
//! - *batching*: most of the cost of an operation is that of its round, with its messages, flushes and wake-ups. So while an
//!   entry of this leader is not committed, operations wait to share the next one. A full batch does not wait, and none waits
//!   beyond the next tick, so distant or slow members do not limit the rate;
//! - *a new leader*: a client that is told the new leader asks it at once, and one that is told of none must try node after node;
//! - *backpressure*: the request adds data, and the state database is behind or much of the log is not committed yet.
//!
//! If its caller has left meanwhile, a request is dropped if it would wait for jobs or add data. Results and renewals are not.

use raftdeck_state_machine::Operation as _;

use super::{
    context::Context,
    request::{Control, Proposal},
};
use crate::group::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES, Input, Op, Refused, Ticket};

/// Maximum of the requests that have not been looked at, and of those that are parked.
const WAITING_MAX: usize = 4096;

/// A follower is sent no more at a time, so further uncommitted data would only delay renewals.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
pub(super) struct Admission {
    /// The operations for the next entry.
    batch: Vec<(Ticket, Proposal<Op>)>,
    batch_bytes: usize,
    /// Operations that have met a closed gate. They are looked at again when the gates change.
    parked: Vec<(Ticket, Proposal<Op>)>,
    parked_bytes: usize,
    /// The gates as of the last run.
    gates: Gates,
    controls: Vec<(Ticket, Control)>,
    /// Since when this node knows no leader, or hands leadership over.
    leaderless_since_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Gates {
    awaits_leader: bool,
    holds_new_data: bool,
}

impl Admission {
    pub(super) fn add_operation(&mut self, ticket: Ticket, proposal: Proposal<Op>) -> Result<(), Refused> {
        self.check_room()?;
        self.batch_bytes += proposal.op.weight_bytes();
        self.batch.push((ticket, proposal));
        Ok(())
    }

    pub(super) fn add_control(&mut self, ticket: Ticket, control: Control) -> Result<(), Refused> {
        self.check_room()?;
        self.controls.push((ticket, control));
        Ok(())
    }

    fn check_room(&self) -> Result<(), Refused> {
        if self.batch.len() + self.controls.len() < WAITING_MAX {
            return Ok(());
        }
        Err(Refused::AskAgain(format!(
            "more than {WAITING_MAX} requests are waiting for a leader or the end of a fault"
        )))
    }

    /// Gives the replica the requests that need wait no longer, the oldest first.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context,
        has_ticked: bool,
        holds_new_data: bool,
        is_gone: &mut impl FnMut(Ticket) -> bool,
    ) {
        // A renewal that came in time must not follow the tick that ends its lease.
        let first_tick = cx.inputs.iter().position(|input| matches!(input, Input::Tick)).unwrap_or(cx.inputs.len());
        let from_tick = cx.inputs.len() - first_tick;
        let gates = self.gates_now(cx, holds_new_data);
        let mut due = Vec::new();
        if std::mem::replace(&mut self.gates, gates) != gates {
            due = std::mem::take(&mut self.parked);
            self.parked_bytes = 0;
        }
        if has_ticked || self.is_batch_due(cx) {
            due.append(&mut self.batch);
            self.batch_bytes = 0;
        }
        let mut admitted_bytes = 0;
        for (ticket, proposal) in due {
            if self.must_park(cx, &proposal.op) {
                self.parked_bytes += proposal.op.weight_bytes();
                self.parked.push((ticket, proposal));
            } else if proposal.op.adds_data() && is_log_crowded(cx, admitted_bytes) {
                cx.respond(ticket, Err(Refused::Overloaded { limit_bytes: new_data_bytes_max(cx) }));
            } else if !((proposal.wait.is_some() || proposal.op.adds_data()) && is_gone(ticket)) {
                admitted_bytes += proposal.op.weight_bytes();
                self.gates.holds_new_data |= is_log_crowded(cx, admitted_bytes);
                propose(cx, ticket, proposal, has_ticked);
            }
        }
        cx.inputs[first_tick..].rotate_left(from_tick);
        for (ticket, control) in self.controls.extract_if(.., |(_, control)| gates.let_pass(control)) {
            cx.inputs.push(match control {
                Control::Read => Input::Read(ticket),
                Control::Transfer(target) => Input::Transfer(ticket, target),
                Control::Change(change) => Input::Change(ticket, change),
                Control::GuardedChange(change, mode) => Input::GuardedChange(ticket, change, mode),
                Control::Compact => Input::Compact(ticket),
            });
        }
    }

    /// Operations beyond the limits pass if the log has room for them.
    fn must_park(&self, cx: &Context, op: &Op) -> bool {
        let bytes_max = cx.settings.budget.held_bytes();
        let is_held = self.gates.holds_new_data && op.adds_data() && self.parked_bytes < bytes_max;
        let awaits_leader = self.gates.awaits_leader && matches!(op, Op::Jobs(_));
        (is_held || awaits_leader) && self.parked.len() < WAITING_MAX
    }

    fn is_batch_due(&self, cx: &Context) -> bool {
        let is_full = self.batch.len() >= COMMAND_CALLS_MAX || self.batch_bytes >= COMMAND_FULL_BYTES;
        let has_entry_in_flight = cx.leads() && cx.raft().commit() < cx.raft().log().last().0;
        !self.batch.is_empty() && (is_full || !has_entry_in_flight || !cx.settings.pacing.batches)
    }

    fn gates_now(&self, cx: &Context, holds_new_data: bool) -> Gates {
        let wait_ms = cx.settings.pacing.leader_wait_ms;
        let awaits_leader = self.leaderless_since_ms.is_some_and(|since_ms| cx.now_ms - since_ms < wait_ms);
        Gates { awaits_leader, holds_new_data: holds_new_data || is_log_crowded(cx, 0) }
    }

    /// The replica has had a round.
    pub(super) fn note_leader(&mut self, cx: &Context) {
        let is_leaderless = cx.raft().leader().is_none() || cx.raft().hands_over();
        self.leaderless_since_ms = is_leaderless.then(|| self.leaderless_since_ms.unwrap_or(cx.now_ms));
    }

    /// Whether [`Admission::admit`] has something to look at.
    pub(super) fn has_due(&self, cx: &Context, holds_new_data: bool) -> bool {
        let gates = self.gates_now(cx, holds_new_data);
        self.is_batch_due(cx)
            || (gates != self.gates && !self.parked.is_empty())
            || self.controls.iter().any(|(_, control)| gates.let_pass(control))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.parked.is_empty() && self.controls.is_empty()
    }
}

impl Gates {
    fn let_pass(self, control: &Control) -> bool {
        !(self.awaits_leader && matches!(control, Control::Read))
    }
}

fn is_log_crowded(cx: &Context, coming_bytes: usize) -> bool {
    cx.leads() && cx.raft().uncommitted_bytes() + coming_bytes > new_data_bytes_max(cx)
}

/// New data must leave room among the uncommitted entries for renewals and results.
fn new_data_bytes_max(cx: &Context) -> usize {
    (cx.settings.raft.uncommitted_bytes_max / 2).min(IN_FLIGHT_BYTES_MAX)
}

/// With `precedes_tick`, the replica sees the request before a tick that has already passed.
fn propose(cx: &mut Context, ticket: Ticket, proposal: Proposal<Op>, precedes_tick: bool) {
    cx.inputs.push(match proposal.wait {
        None => Input::Request(ticket, proposal.into_call()),
        Some(wait) => {
            let mut ticks = wait.as_millis().div_ceil(cx.settings.tick_ms.into());
            // That tick must not shorten the wait. The shortest wait stays as it is, because it means that the client is stopping.
            if precedes_tick && ticks > 1 {
                ticks += 1;
            }
            Input::Wait(ticket, proposal.into_call(), u64::try_from(ticks).unwrap_or(u64::MAX))
        }
    });
}
