//! Shares the available jobs among equal claims that arrive in one round. Otherwise the first would take several, and these would
//! wait in its worker while the others have none.

use std::collections::BTreeMap;

use raftdeck_jobs::{Claim, Name};

use super::{Replica, proposals::Proposal};
use crate::group::{Call, Ticket};

/// What equal claims have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Wish {
    queues: Vec<Name>,
    handlers: Vec<Name>,
    max_jobs: u32,
}

#[derive(Clone, Debug)]
struct Arrival {
    ticket: Ticket,
    call: Call,
    until_tick: u64,
}

/// The long polls of this round that have found jobs.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals(BTreeMap<Wish, Vec<Arrival>>);

/// Whether a call is a claim that may ask for fewer jobs than its worker did. That of a session must enter the log as it was sent.
pub(super) fn can_share(call: &Call) -> bool {
    call.session.is_none() && call.op.as_claim().is_some_and(|claim| claim.max_jobs > 1)
}

fn claim_of(call: &Call) -> &Claim {
    call.op.as_claim().expect("only claims share jobs")
}

impl Arrivals {
    pub(super) fn add(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        let claim = claim_of(&call);
        let wish = Wish { queues: claim.queues.clone(), handlers: claim.handlers.clone(), max_jobs: claim.max_jobs };
        self.0.entry(wish).or_default().push(Arrival { ticket, call, until_tick });
    }
}

impl Replica {
    /// Proposes each arrival with its share. One for which no job is left waits.
    pub(super) fn share_jobs(&mut self, proposals: &mut Vec<Proposal>, now_ms: u64) {
        for (wish, arrivals) in std::mem::take(&mut self.arrivals.0) {
            // This counts all queues, so a share may be larger than is fair, but leaves no job behind.
            let mut left = self.machine.service().jobs.claimable_count();
            for (claims, Arrival { ticket, call, until_tick }) in (1..=arrivals.len() as u64).rev().zip(arrivals) {
                let share = left.div_ceil(claims).min(wish.max_jobs.into());
                if share == 0 {
                    self.long_polls.wait(ticket, call, until_tick);
                    continue;
                }
                left -= share;
                let claim = Claim { max_jobs: share as u32, ..claim_of(&call).clone() };
                self.long_polls.proposed(ticket, call, until_tick);
                self.join(proposals, now_ms, Some(ticket), Call::of(raftdeck_jobs::Op::Claim(claim)));
            }
        }
    }
}
