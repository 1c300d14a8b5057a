//! Ties leases, sessions and idempotency keys to the user who created them.
//!
//! A lease token is a log index, because it must increase to work as a fencing token. That means any client can guess
//! it. Instead of hiding the token, the leader prefixes the worker's name with the user's (`alice/worker-1`), and only
//! accepts the token from that user. Clients cannot forge the prefix, because names in requests cannot contain a slash.

use raftdeck_state_machine::SessionOwner;

use super::{Op, claim::Claim, register::Register};
use crate::{
    job::new_job::NewJob,
    state::{Jobs, idempotency, lease::Lease},
};

impl Op {
    /// Makes `user` the owner of the leases, session, idempotency keys or import that this operation creates. Call it after
    /// [`Op::validate`].
    pub fn assign_to(&mut self, user: &str) {
        let assign_key = |job: &mut NewJob| {
            job.idempotency_key = job.idempotency_key.take().map(|key| idempotency::of_user(user, &key));
        };
        match self {
            Op::Submit(submit) => {
                submit.jobs.iter_mut().for_each(|(job, _)| assign_key(job));
                if let Some(step) = &mut submit.import {
                    step.user = user.into();
                }
            }
            Op::Claim(Claim { worker, .. }) | Op::Register(Register { worker, .. }) => {
                *worker = format!("{user}/{worker}").into();
            }
            Op::OpenSession(owner) => *owner = SessionOwner::named(user),
            _ => {}
        }
    }

    /// Returns the leases that this operation uses.
    pub fn leases(&self) -> Vec<Lease> {
        match self {
            Op::Heartbeat(heartbeat) => heartbeat.leases.clone(),
            Op::Release(release) => release.leases.clone(),
            Op::Report(report) => vec![report.lease],
            Op::Ack(batch) => batch.acks.iter().map(|ack| Lease { job: ack.job, token: ack.token }).collect(),
            Op::Fail(batch) => batch.failures.iter().map(|fail| Lease { job: fail.job, token: fail.token }).collect(),
            _ => Vec::new(),
        }
    }
}

impl Jobs {
    /// Returns whether a lease is live and does not belong to this user.
    pub fn is_foreign(&self, lease: Lease, user: &str) -> bool {
        let live =
            self.live.unpacked(lease.job).and_then(|job| job.lease.as_ref()).filter(|live| live.token == lease.token);
        live.is_some_and(|live| live.worker.split_once('/').is_none_or(|(owner, _)| owner != user))
    }
}
