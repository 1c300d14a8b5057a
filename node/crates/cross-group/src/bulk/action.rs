//! What every action of many steps needs: steps that outlast a change of the leader, its progress, and its entries in the audit log.

use std::time::Duration;

use raftdeck_raft::GroupId;
use raftdeck_shared::wire;
use raftdeck_users::audit::Outcome;
use tokio::sync::{oneshot, watch};

use crate::{Caller as _, Cause, Host, PeerError, PeerRequest, ask};

/// How long a step is repeated while its group has no leader or no room, the time for one attempt, and the pause between two.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Maximum of the reasons in a reply, which must fit into a message.
pub(crate) const REFUSALS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub done: u64,
    pub skipped: u64,
}

pub(crate) struct Action<H: Host> {
    pub(crate) host: H,
    pub(crate) caller: H::Caller,
    pub(crate) counts: watch::Sender<Counts>,
    /// What the audit log says about it.
    asked: wire::OperatorRequest,
    /// The group whose audit log has the start of the action, and still lacks its end.
    audited_in: Option<GroupId>,
}

impl<H: Host> Action<H> {
    pub(crate) fn new(host: H, caller: H::Caller, bulk: wire::BulkAction, arguments: Vec<String>) -> Action<H> {
        let asked = wire::OperatorRequest { bulk: Some(bulk), arguments, ..Default::default() };
        Action { host, caller, counts: watch::Sender::default(), asked, audited_in: None }
    }

    /// Makes attempts at a step, until one is decided or the time is up.
    pub(crate) async fn ask<R: PeerRequest>(&self, group: GroupId, request: &R) -> Result<R::Reply, PeerError> {
        let host = &self.host;
        let deadline = host.now() + host.limit(STEP_TIMEOUT);
        loop {
            self.caller.check_current()?;
            match ask(host, group, Some(&self.caller), request, ATTEMPT_TIMEOUT).await {
                Err(PeerError { cause: Cause::NotDone(_) | Cause::NoRoom | Cause::Unknown(_), .. })
                    if host.now() < deadline => {}
                outcome => return outcome,
            }
            host.sleep(PAUSE).await;
        }
    }

    /// Records the start, once.
    pub(crate) async fn begin(&mut self, group: GroupId) {
        if self.audited_in.is_none() {
            self.audited_in = Some(group);
            self.host.audit(group, &self.caller, self.asked.clone(), Outcome::Begun).await;
        }
    }

    pub(crate) async fn end(&mut self, is_complete: bool) {
        if let Some(recorded) = self.record_end(is_complete) {
            let _ = recorded.await; // Fails if the node stops.
        }
    }

    /// Records the end once, in a task that outlasts the caller.
    fn record_end(&mut self, is_complete: bool) -> Option<oneshot::Receiver<()>> {
        let group = self.audited_in.take()?;
        let mut asked = self.asked.clone();
        let bulk = asked.bulk.get_or_insert_default();
        bulk.done = Some(self.counts.borrow().done);
        bulk.interrupted = !is_complete;
        let outcome = if is_complete { Outcome::Done(String::new()) } else { Outcome::Unknown };
        let host = self.host.clone();
        let caller = self.caller.clone();
        let (confirm, recorded) = oneshot::channel();
        self.host.spawn(async move {
            host.audit(group, &caller, asked, outcome).await;
            let _ = confirm.send(()); // Fails if the caller has left.
        });
        Some(recorded)
    }
}

/// The end is also recorded if the caller leaves.
impl<H: Host> Drop for Action<H> {
    fn drop(&mut self) {
        self.record_end(false);
    }
}
