//! Records operator requests in the audit log, in the process log, and as observations.
//!
//! Invariant: a request is recorded before its effect or atomically with it, so the entry survives even if the caller
//! or this process dies.
//!
//! An entry is normally replicated as a *note* attached to its operation. Otherwise it is written to a local file, once
//! before the request runs and again with the outcome. The audit log has a *trail* (section) for each kind of request.

use std::time::Duration;

use prost::Message as _;
use raftdeck_platform::clock::wall_ms;
use raftdeck_shared::{
    audit,
    describe::describe,
    operations::roles::{ADMINS, OPERATORS},
    wire::{Observation, OperatorRequest, observation::What, operator_request::Request},
};
use raftdeck_types::WallTime;
use raftdeck_users::audit::{Note, Outcome, Trail};
use tonic::{Code, Status};
use tracing::info;

use crate::{
    access::{Caller, audit_log::WITHDRAWN},
    context::{GroupContext, NodeContext},
};

/// How long to wait for a standalone audit entry to commit. After that, we write it to the local file instead.
pub(crate) const RECORD_TIMEOUT: Duration = Duration::from_secs(1);

/// The audit entry for a request that is in progress.
#[derive(Debug)]
pub(crate) struct AuditRecord {
    at_ms: WallTime,
    details: OperatorRequest,
    trail: Trail,
    is_replicated: bool,
}

impl AuditRecord {
    pub(crate) fn for_request(
        context: &GroupContext,
        caller: &Caller,
        request: Request,
        arguments: Vec<String>,
    ) -> AuditRecord {
        AuditRecord::new(context, caller, OperatorRequest { request: Some(request), arguments, ..Default::default() })
    }

    pub(crate) fn new(context: &NodeContext, caller: &Caller, details: OperatorRequest) -> AuditRecord {
        let at_ms = wall_ms();
        let details = OperatorRequest {
            from: caller.address.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string()),
            principal: caller.principal.name(),
            id: audit::id(at_ms.0, &format!("n{}", context.node.0), context.audit.next_number()),
            ..details
        };
        AuditRecord { at_ms, trail: trail(&details, caller), details, is_replicated: false }
    }

    /// Moves the entry to the low-volume administration trail, regardless of who made the request.
    pub(crate) fn into_administration(self) -> AuditRecord {
        AuditRecord { trail: Trail::Administration, ..self }
    }

    /// Returns the note to attach to the operation, which replicates the entry.
    pub(crate) fn replicate(&mut self, context: &GroupContext) -> Box<Note> {
        self.is_replicated = true;
        Box::new(self.note(context))
    }

    /// Returns the entry in the form in which it is replicated.
    pub(crate) fn note(&self, context: &GroupContext) -> Note {
        // The time and ID are assigned by the Raft log.
        let details = OperatorRequest { id: String::new(), ..self.details.clone() };
        let request = Observation { at_ms: 0, ..self.entry(context, details) }.encode_to_vec();
        Note { trail: self.trail, request, records_refusal: self.records_refusal(context) }
    }

    /// Writes the entry locally, unless it is replicated. Call this before executing the request.
    async fn begin(&self, context: &GroupContext) {
        if !self.is_replicated {
            self.write(context, Some(Outcome::Unknown));
            context.audit.flush().await;
        }
    }

    /// Records the outcome, which is `None` if the request was not executed.
    pub(crate) fn end(&self, context: &GroupContext, outcome: Option<Outcome>) {
        let outcome = match outcome {
            Some(Outcome::Refused(_)) if !self.records_refusal(context) => None,
            outcome => outcome,
        };
        if !self.is_replicated {
            self.write(context, outcome.clone());
        }
        if let Some(outcome) = outcome {
            self.announce(context, outcome);
        }
    }

    /// Reports the request to the process log and observers. Any viewer can read those, so key names are hidden.
    pub(crate) fn announce(&self, context: &GroupContext, outcome: Outcome) {
        if deletes_keys(&self.details) {
            return;
        }
        let mut details = self.details.clone();
        audit::hide_keys(&mut details);
        set_outcome(&mut details, outcome);
        let entry = self.entry(context, details);
        info!("{}", describe(&entry, &|node| context.book.name_of(node)).unwrap_or_default());
        context.observer.record(entry.what.expect("an entry has a request"));
    }

    /// Executes and audits a request that does not go through the Raft log as an operation.
    pub(crate) async fn run_audited<T>(
        &self,
        context: &GroupContext,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.begin(context).await;
        let reply = request.await;
        self.end(context, reply.as_ref().map_or_else(outcome_of_error, |_| Some(Outcome::Done(String::new()))));
        reply
    }

    /// Returns whether the request should be recorded even if it is refused.
    fn records_refusal(&self, context: &NodeContext) -> bool {
        match self.details.request {
            // A mistyped name or ID might be a secret pasted in the wrong place.
            Some(Request::ChangeUser(_)) => false,
            // This is sent to every group, so refusals from groups that lack the schedule are just noise.
            Some(Request::ChangeSchedule(_)) => context.handles.len() <= 2,
            _ => true,
        }
    }

    /// Writes the entry to the local file. An outcome of `None` withdraws the entry written earlier.
    fn write(&self, context: &GroupContext, outcome: Option<Outcome>) {
        let mut details = self.details.clone();
        match outcome {
            Some(outcome) => set_outcome(&mut details, outcome),
            None => details = OperatorRequest { id: details.id, outcome: WITHDRAWN.into(), ..Default::default() },
        }
        context.audit.record(self.trail, &self.entry(context, details));
    }

    fn entry(&self, context: &GroupContext, details: OperatorRequest) -> Observation {
        let what = Some(What::Operator(Box::new(details)));
        Observation { at_ms: self.at_ms.0, node: context.node.0, group: context.group.0, what, ..Default::default() }
    }
}

/// Returns the audit outcome for an error, or `None` if the request was definitely not executed.
pub(crate) fn outcome_of_error(status: &Status) -> Option<Outcome> {
    matches!(status.code(), Code::Unknown | Code::Unavailable).then_some(Outcome::Unknown)
}

pub(crate) fn set_outcome(details: &mut OperatorRequest, outcome: Outcome) {
    let (name, detail) = match outcome {
        Outcome::Done(detail) => (audit::DONE, detail),
        Outcome::Refused(why) => (audit::REFUSED, why),
        Outcome::Begun => (audit::BEGUN, String::new()),
        Outcome::Unknown => (audit::UNKNOWN, String::new()),
    };
    details.outcome = name.into();
    details.detail = detail;
}

fn deletes_keys(details: &OperatorRequest) -> bool {
    matches!(&details.request, Some(Request::Etcd(call)) if call.method == "DeleteRange")
}

/// Chooses the trail for a request, by the kind of request and by who made it.
fn trail(details: &OperatorRequest, caller: &Caller) -> Trail {
    use Request::{CancelJob, ChangeJob, ChangeUser, DeleteJobs, Etcd, Event, RetryJob, SetSchedule};
    let principal = &caller.principal;
    let is_admin = principal.user().is_some() && principal.has_role(ADMINS);
    let is_application =
        (caller.is_at_etcd_port && !is_admin) || principal.is_limited() || !principal.has_role(OPERATORS);
    match &details.request {
        Some(Event(_)) => Trail::Applications,
        Some(ChangeUser(_)) => Trail::Access,
        _ if details.share.is_some() => Trail::Access,
        _ if deletes_keys(details) && is_application => Trail::Applications,
        _ if principal.is_limited() => Trail::Teams,
        _ if is_admin && !deletes_keys(details) => Trail::Administration,
        Some(CancelJob(_) | RetryJob(_) | ChangeJob(_) | DeleteJobs(_) | SetSchedule(_)) => Trail::Routine,
        Some(Etcd(call)) if call.method == "Compact" || deletes_keys(details) => Trail::Routine,
        _ => Trail::Administration,
    }
}
