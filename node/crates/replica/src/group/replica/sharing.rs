//! Divides the available jobs among identical claims that arrive in the same round. Otherwise the first claim would
//! take several jobs, which would queue up in one worker while the other workers sit idle.

use std::collections::BTreeMap;

use raftdeck_jobs::{Claim, Name};
use raftdeck_types::ReplicaTime;

use super::{Replica, proposals::ProposedEntry};
use crate::group::{Call, Ticket};

/// The fields by which claims count as identical.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClaimKey {
    queues: Vec<Name>,
    handlers: Vec<Name>,
    max_jobs: u32,
}

/// A claim that arrived in the current round (one call of `Replica::handle`), and the tick at which it times out.
#[derive(Clone, Debug)]
struct Arrival {
    ticket: Ticket,
    call: Call,
    until_tick: u64,
}

/// The long polls of this round for which jobs are available, grouped by what they ask for.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrivals(BTreeMap<ClaimKey, Vec<Arrival>>);

/// Returns whether a call is a claim whose `max_jobs` we may lower. A claim in a session must enter the log unchanged.
pub(super) fn can_share(call: &Call) -> bool {
    call.session.is_none() && call.op.as_claim().is_some_and(|claim| claim.max_jobs > 1)
}

fn claim_of(call: &Call) -> &Claim {
    call.op.as_claim().expect("only claims share jobs")
}

impl Arrivals {
    pub(super) fn add(&mut self, ticket: Ticket, call: Call, until_tick: u64) {
        let claim = claim_of(&call);
        let key = ClaimKey { queues: claim.queues.clone(), handlers: claim.handlers.clone(), max_jobs: claim.max_jobs };
        self.0.entry(key).or_default().push(Arrival { ticket, call, until_tick });
    }
}

impl Replica {
    /// Proposes each new claim with its share of the jobs. If no job is left for a claim, it waits as a long poll.
    pub(super) fn share_jobs(&mut self, proposals: &mut Vec<ProposedEntry>, now: ReplicaTime) {
        for (key, arrivals) in std::mem::take(&mut self.arrivals.0) {
            // `jobs_left` counts the jobs in all queues, not only those that the claims ask for. A claim may therefore
            // get more than its fair share, but no job is left unclaimed.
            let mut jobs_left = self.machine.service().jobs.claimable_count();
            // `claims_left` counts down the claims still to serve, so each gets an equal share of the remaining jobs,
            // rounded up.
            for (claims_left, Arrival { ticket, call, until_tick }) in (1..=arrivals.len() as u64).rev().zip(arrivals) {
                let share = jobs_left.div_ceil(claims_left).min(key.max_jobs.into());
                if share == 0 {
                    self.long_polls.wait(ticket, call, until_tick);
                    continue;
                }
                jobs_left -= share;
                let claim = Claim { max_jobs: share as u32, ..claim_of(&call).clone() };
                self.long_polls.proposed(ticket, call, until_tick);
                self.add_to_proposals(proposals, now, Some(ticket), Call::of(raftdeck_jobs::Op::Claim(claim)));
            }
        }
    }
}
