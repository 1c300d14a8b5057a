//! Queues requests until they are passed to the replica. A request waits for one of three reasons:
//!
//! - *Batching.* Most of an operation's cost is the round of messages, flushes and wake-ups. While the leader has an
//!   uncommitted entry, new operations therefore wait and share the next entry. A full batch does not wait, and no
//!   batch waits beyond the next tick, so distant or slow members do not limit throughput.
//! - *No leader.* If we can name the new leader, the client goes straight there. Otherwise it has to try each node.
//! - *Backpressure.* Requests that add data wait while the state database is behind or much of the log is uncommitted.
//!
//! If the caller disconnects meanwhile, we drop long polls and requests that add data, but keep results and renewals.

use raftdeck_state_machine::Operation as _;
use raftdeck_types::Uptime;

use super::{
    context::Context,
    request::{Control, Proposal},
};
use crate::group::{COMMAND_CALLS_MAX, COMMAND_FULL_BYTES, GroupOp, Input, Refused, Ticket};

/// Maximum number of new requests in the queue. The same limit applies separately to parked requests.
const WAITING_MAX: usize = 4096;

/// Maximum data in flight to a follower. More uncommitted data than this would only delay renewals.
const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;

/// The requests that have not been passed to the replica yet.
#[derive(Debug, Default)]
pub(super) struct RequestQueue {
    /// The operations for the next entry.
    batch: Vec<(Ticket, Proposal<GroupOp>)>,
    batch_bytes: usize,
    /// Operations blocked by a closed gate. They are retried when the gates change.
    parked: Vec<(Ticket, Proposal<GroupOp>)>,
    parked_bytes: usize,
    /// The gates as of the last run.
    gates: Gates,
    controls: Vec<(Ticket, Control)>,
    /// When this node lost track of the leader or started to transfer leadership.
    leaderless_since_ms: Option<Uptime>,
}

/// The conditions that block requests. We call each a *gate*. An operation that is blocked by a closed gate is
/// *parked*.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Gates {
    /// True while we wait for a new leader. Blocks job operations and reads.
    awaits_leader: bool,
    /// True under backpressure. Blocks operations that add data.
    delays_new_data: bool,
}

impl RequestQueue {
    pub(super) fn add_operation(&mut self, ticket: Ticket, proposal: Proposal<GroupOp>) -> Result<(), Refused> {
        self.check_capacity()?;
        self.batch_bytes += proposal.op.weight_bytes();
        self.batch.push((ticket, proposal));
        Ok(())
    }

    pub(super) fn add_control(&mut self, ticket: Ticket, control: Control) -> Result<(), Refused> {
        self.check_capacity()?;
        self.controls.push((ticket, control));
        Ok(())
    }

    fn check_capacity(&self) -> Result<(), Refused> {
        if self.batch.len() + self.controls.len() < WAITING_MAX {
            return Ok(());
        }
        Err(Refused::AskAgain(format!(
            "more than {WAITING_MAX} requests are waiting for a leader or the end of a fault"
        )))
    }

    /// Passes the requests that are ready to the replica, oldest first.
    pub(super) fn admit(
        &mut self,
        cx: &mut Context,
        has_ticked: bool,
        delays_new_data: bool,
        is_gone: &mut impl FnMut(Ticket) -> bool,
    ) {
        // Requests go before the tick, so that a renewal that arrived in time beats the tick that expires its lease.
        let first_tick = cx.inputs.iter().position(|input| matches!(input, Input::Tick)).unwrap_or(cx.inputs.len());
        let inputs_from_tick = cx.inputs.len() - first_tick;
        let gates = self.gates_now(cx, delays_new_data);
        // Collect the operations to consider: the parked ones if a gate has changed, and the batch if it is due.
        let mut due = Vec::new();
        if self.gates != gates {
            self.gates = gates;
            due = std::mem::take(&mut self.parked);
            self.parked_bytes = 0;
        }
        if has_ticked || self.is_batch_due(cx) {
            due.append(&mut self.batch);
            self.batch_bytes = 0;
        }
        // Park, refuse or propose each operation. Long polls and new data are dropped if their caller has disconnected.
        let mut admitted_bytes = 0;
        for (ticket, proposal) in due {
            if self.must_park(cx, &proposal.op) {
                self.parked_bytes += proposal.op.weight_bytes();
                self.parked.push((ticket, proposal));
            } else if proposal.op.adds_data() && is_log_backlogged(cx, admitted_bytes) {
                cx.respond(ticket, Err(Refused::Overloaded { limit_bytes: new_data_bytes_max(cx) }));
            } else {
                let needs_caller = proposal.wait.is_some() || proposal.op.adds_data();
                if needs_caller && is_gone(ticket) {
                    continue;
                }
                admitted_bytes += proposal.op.weight_bytes();
                self.gates.delays_new_data |= is_log_backlogged(cx, admitted_bytes);
                propose(cx, ticket, proposal, has_ticked);
            }
        }
        // Move the tick, and the inputs that followed it, behind the requests that we have just added.
        cx.inputs[first_tick..].rotate_left(inputs_from_tick);
        for (ticket, control) in self.controls.extract_if(.., |(_, control)| gates.allows(control)) {
            cx.inputs.push(match control {
                Control::Read => Input::Read(ticket),
                Control::Transfer(target) => Input::Transfer(ticket, target),
                Control::Change(change) => Input::Change(ticket, change),
                Control::GuardedChange(change, mode) => Input::GuardedChange(ticket, change, mode),
                Control::Compact => Input::Compact(ticket),
            });
        }
    }

    /// Returns whether `op` must wait at a gate. If too much is parked already, `op` passes, provided the log has room.
    fn must_park(&self, cx: &Context, op: &GroupOp) -> bool {
        let bytes_max = cx.settings.budget.held_bytes();
        let is_held = self.gates.delays_new_data && op.adds_data() && self.parked_bytes < bytes_max;
        let awaits_leader = self.gates.awaits_leader && matches!(op, GroupOp::Jobs(_));
        (is_held || awaits_leader) && self.parked.len() < WAITING_MAX
    }

    /// Returns whether to propose the batch now: it is full, no entry is in flight, or batching is off.
    fn is_batch_due(&self, cx: &Context) -> bool {
        let is_full = self.batch.len() >= COMMAND_CALLS_MAX || self.batch_bytes >= COMMAND_FULL_BYTES;
        let has_entry_in_flight = cx.leads() && cx.raft().commit() < cx.raft().log().last().0;
        !self.batch.is_empty() && (is_full || !has_entry_in_flight || !cx.settings.pacing.batches)
    }

    fn gates_now(&self, cx: &Context, delays_new_data: bool) -> Gates {
        let wait_ms = cx.settings.pacing.leader_wait_ms;
        let awaits_leader = self.leaderless_since_ms.is_some_and(|since_ms| cx.now - since_ms < wait_ms);
        Gates { awaits_leader, delays_new_data: delays_new_data || is_log_backlogged(cx, 0) }
    }

    /// Records whether the group has a leader. Called after each round of the replica.
    pub(super) fn note_leader(&mut self, cx: &Context) {
        let is_leaderless = cx.raft().leader().is_none() || cx.raft().is_transferring();
        self.leaderless_since_ms = is_leaderless.then(|| self.leaderless_since_ms.unwrap_or(cx.now));
    }

    /// Returns whether [`RequestQueue::admit`] has work to do.
    pub(super) fn has_due(&self, cx: &Context, delays_new_data: bool) -> bool {
        let gates = self.gates_now(cx, delays_new_data);
        self.is_batch_due(cx)
            || (gates != self.gates && !self.parked.is_empty())
            || self.controls.iter().any(|(_, control)| gates.allows(control))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.is_empty() && self.parked.is_empty() && self.controls.is_empty()
    }
}

impl Gates {
    /// Returns whether a control request may proceed. Only reads wait for a leader.
    fn allows(self, control: &Control) -> bool {
        !(self.awaits_leader && matches!(control, Control::Read))
    }
}

/// Returns whether `added_bytes` more would take this leader's uncommitted entries over the limit for new data.
fn is_log_backlogged(cx: &Context, added_bytes: usize) -> bool {
    cx.leads() && cx.raft().uncommitted_bytes() + added_bytes > new_data_bytes_max(cx)
}

/// Returns the limit on uncommitted bytes for requests that add data. It leaves room for renewals and results.
fn new_data_bytes_max(cx: &Context) -> usize {
    (cx.settings.raft.uncommitted_bytes_max / 2).min(IN_FLIGHT_BYTES_MAX)
}

/// Queues an operation for the replica. `precedes_tick` means that it is ordered before a tick that has already passed.
fn propose(cx: &mut Context, ticket: Ticket, proposal: Proposal<GroupOp>, precedes_tick: bool) {
    cx.inputs.push(match proposal.wait {
        None => Input::Request(ticket, proposal.into_call()),
        Some(wait) => {
            let mut ticks = wait.as_millis().div_ceil(cx.settings.tick_ms.0.into());
            // Don't let that tick shorten the wait. A one-tick wait stays: it signals that the client is stopping.
            if precedes_tick && ticks > 1 {
                ticks += 1;
            }
            Input::Wait(ticket, proposal.into_call(), u64::try_from(ticks).unwrap_or(u64::MAX))
        }
    });
}
