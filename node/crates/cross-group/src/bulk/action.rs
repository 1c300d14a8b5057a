//! Shared support for multi-step actions: retrying steps across leader changes, tracking progress, and auditing.

use std::time::Duration;

use raftdeck_raft::GroupId;
use raftdeck_shared::wire;
use raftdeck_users::audit::Outcome;
use tokio::sync::{oneshot, watch};

use crate::{Caller as _, Cause, Host, PeerError, PeerRequest, call_leader};

/// How long to keep retrying a step while its group has no leader or is at a limit.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for one attempt at a step.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Maximum number of refusal reasons in a reply, so that it fits in a message.
pub(crate) const REFUSALS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub done: u64,
    pub skipped: u64,
}

/// A running action: the client that it acts for, its progress, and its audit state.
pub(crate) struct Action<H: Host> {
    pub(crate) host: H,
    pub(crate) caller: H::Caller,
    pub(crate) counts: watch::Sender<Counts>,
    /// The action's description for the audit log.
    audit_request: wire::OperatorRequest,
    /// The group whose audit log recorded the action's start, until we have recorded its end too.
    audited_in: Option<GroupId>,
}

impl<H: Host> Action<H> {
    pub(crate) fn new(host: H, caller: H::Caller, bulk: wire::BulkAction, arguments: Vec<String>) -> Action<H> {
        let audit_request = wire::OperatorRequest { bulk: Some(bulk), arguments, ..Default::default() };
        Action { host, caller, counts: watch::Sender::default(), audit_request, audited_in: None }
    }

    /// Sends a step to a group's leader, retrying until it gets a definite answer or times out.
    pub(crate) async fn call_leader<R: PeerRequest>(&self, group: GroupId, request: &R) -> Result<R::Reply, PeerError> {
        let host = &self.host;
        let deadline = host.now() + host.scaled(STEP_TIMEOUT);
        loop {
            self.caller.check_current()?;
            match call_leader(host, group, Some(&self.caller), request, ATTEMPT_TIMEOUT).await {
                Err(PeerError { cause: Cause::NotDone(_) | Cause::LimitReached | Cause::Unknown(_), .. })
                    if host.now() < deadline => {}
                outcome => return outcome,
            }
            host.sleep(RETRY_DELAY).await;
        }
    }

    /// Records the action's start in the audit log, unless it has already been recorded.
    pub(crate) async fn audit_start(&mut self, group: GroupId) {
        if self.audited_in.is_none() {
            self.audited_in = Some(group);
            self.host.audit(group, &self.caller, self.audit_request.clone(), Outcome::Begun).await;
        }
    }

    /// Records the action's end in the audit log, and waits until that is done.
    pub(crate) async fn audit_end(&mut self, is_complete: bool) {
        if let Some(recorded) = self.spawn_audit_end(is_complete) {
            let _ = recorded.await; // Fails if the node stops.
        }
    }

    /// Records the action's end at most once. It uses a separate task, which completes even if the caller disconnects.
    fn spawn_audit_end(&mut self, is_complete: bool) -> Option<oneshot::Receiver<()>> {
        let group = self.audited_in.take()?;
        let mut audit_request = self.audit_request.clone();
        let bulk = audit_request.bulk.get_or_insert_default();
        bulk.done = Some(self.counts.borrow().done);
        bulk.interrupted = !is_complete;
        let outcome = if is_complete { Outcome::Done(String::new()) } else { Outcome::Unknown };
        let host = self.host.clone();
        let caller = self.caller.clone();
        let (confirm, recorded) = oneshot::channel();
        self.host.spawn(async move {
            host.audit(group, &caller, audit_request, outcome).await;
            let _ = confirm.send(()); // Fails if the caller has left.
        });
        Some(recorded)
    }
}

/// Records the end of an action that was abandoned by its caller.
impl<H: Host> Drop for Action<H> {
    fn drop(&mut self) {
        self.spawn_audit_end(false);
    }
}
