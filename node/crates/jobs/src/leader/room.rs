//! Admission control: checks whether there is room for what an operation would add.

use std::collections::BTreeMap;

use crate::{
    limits::LIVE_JOBS_MAX,
    ops::{LATE_EVENTS_MAX, Op, Relay, Retry, Submit, SubmitRefusal},
    state::{Jobs, limit_reached::Limit},
};

impl Jobs {
    /// Returns the first limit that the user's operation would exceed, in a group with `memory_bytes` of memory.
    pub fn limit_reached(&self, op: &Op, user: Option<&str>, memory_bytes: u64) -> Option<Limit> {
        // Check the user's quota ("share") first, and then the limits of the group as a whole.
        let default_share = user.and_then(|user| self.default_share_refusal(user, op, memory_bytes));
        default_share.or_else(|| self.share_refusal(op, user)).or_else(|| match op {
            Op::Submit(submit) => self.live_jobs_limit().or_else(|| self.submit_limit(submit)),
            Op::Retry(Retry { record: Some(_), .. }) => self.live_jobs_limit(),
            Op::Relay(Relay::Keep { .. }) => {
                let kept = self.outbox.events.len();
                (kept >= LATE_EVENTS_MAX).then_some(Limit::LateEvents { kept, limit: LATE_EVENTS_MAX })
            }
            _ => None,
        })
    }

    fn live_jobs_limit(&self) -> Option<Limit> {
        let live = self.live_count();
        (live >= LIVE_JOBS_MAX).then_some(Limit::LiveJobs { live, limit: LIVE_JOBS_MAX })
    }

    /// Returns the first limit of waiting jobs that a submit would exceed.
    fn submit_limit(&self, submit: &Submit) -> Option<Limit> {
        submit.each().find_map(|(job, _)| match self.check_waiting_limit(&job.queue, &mut BTreeMap::new()) {
            Err(SubmitRefusal::QueueFull { queue, waiting, limit }) => {
                Some(Limit::WaitingJobs { queue, waiting, limit })
            }
            _ => None,
        })
    }
}
