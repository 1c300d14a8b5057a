//! Records the requests of operators: in the audit log, in the node's own log, and as observations.
//!
//! Invariant: a request is recorded before or together with its effect, so its entry needs neither its caller nor this process to last.

use std::time::Duration;

use prost::Message as _;
use raftdeck_platform::clock::wall_ms;
use raftdeck_shared::{
    audit,
    describe::describe,
    operations::roles::{ADMINS, OPERATORS},
    wire::{Observation, OperatorRequest, observation::What, operator_request::Request},
};
use raftdeck_users::audit::{Note, Outcome, Trail};
use tonic::{Code, Status};
use tracing::info;

use crate::{
    access::{Caller, audit_log::WITHDRAWN},
    context::{GroupContext, NodeContext},
};

/// Time for an entry without an operation to commit. After it, this node keeps the entry in its own file.
pub(crate) const RECORD_MAX: Duration = Duration::from_secs(1);

/// The entry of one request, until its outcome is known.
#[derive(Debug)]
pub(crate) struct Record {
    at_ms: u64,
    asked: OperatorRequest,
    trail: Trail,
    is_replicated: bool,
}

impl Record {
    pub(crate) fn of(context: &GroupContext, caller: &Caller, request: Request, arguments: Vec<String>) -> Record {
        Record::new(context, caller, OperatorRequest { request: Some(request), arguments, ..Default::default() })
    }

    pub(crate) fn new(context: &NodeContext, caller: &Caller, asked: OperatorRequest) -> Record {
        let at_ms = wall_ms();
        let asked = OperatorRequest {
            from: caller.address.map_or_else(|| "an unknown address".to_owned(), |from| from.to_string()),
            principal: caller.principal.name(),
            id: audit::id(at_ms, &format!("n{}", context.node.0), context.audit.next_number()),
            ..asked
        };
        Record { at_ms, trail: trail(&asked, caller), asked, is_replicated: false }
    }

    /// Keeps it among the rare entries, whoever has asked.
    pub(crate) fn into_administration(self) -> Record {
        Record { trail: Trail::Administration, ..self }
    }

    /// Returns the note that the operation must carry; `None` if this node keeps the entry, because a member is older.
    pub(crate) fn replicate(&mut self, context: &GroupContext) -> Option<Box<Note>> {
        self.is_replicated = context.handle.replica_state().borrow().replicates_audit;
        self.is_replicated.then(|| Box::new(self.note(context)))
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    pub(crate) fn note(&self, context: &GroupContext) -> Note {
        // The log gives it a time and an id.
        let asked = OperatorRequest { id: String::new(), ..self.asked.clone() };
        let request = Observation { at_ms: 0, ..self.entry(context, asked) }.encode_to_vec();
        Note { trail: self.trail, request, records_refusal: self.records_refusal(context) }
    }

    /// To be called before the request is executed.
    pub(crate) async fn begin(&self, context: &GroupContext) {
        if !self.is_replicated {
            self.write(context, Some(Outcome::Unknown));
            context.audit.flush().await;
        }
    }

    /// `outcome` is `None` if the request was not executed.
    pub(crate) fn end(&self, context: &GroupContext, outcome: Option<Outcome>) {
        let outcome =
            outcome.filter(|outcome| !matches!(outcome, Outcome::Refused(_)) || self.records_refusal(context));
        if !self.is_replicated {
            self.write(context, outcome.clone());
        }
        if let Some(outcome) = outcome {
            self.announce(context, outcome);
        }
    }

    /// Tells the node's log and its observers. Every viewer reads both, so they get no names of keys.
    pub(crate) fn announce(&self, context: &GroupContext, outcome: Outcome) {
        if deletes_keys(&self.asked) {
            return;
        }
        let mut asked = self.asked.clone();
        audit::hide_keys(&mut asked);
        set_outcome(&mut asked, outcome);
        let entry = self.entry(context, asked);
        info!("{}", describe(&entry, &|node| context.book.name_of(node)).unwrap_or_default());
        context.observer.record(entry.what.expect("an entry has a request"));
    }

    /// Executes a request that is no operation of the log.
    pub(crate) async fn around<T>(
        &self,
        context: &GroupContext,
        request: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        self.begin(context).await;
        let reply = request.await;
        self.end(context, reply.as_ref().map_or_else(outcome_of_error, |_| Some(Outcome::Done(String::new()))));
        reply
    }

    fn records_refusal(&self, context: &NodeContext) -> bool {
        match self.asked.request {
            // A wrong name or id may be a secret in the wrong place.
            Some(Request::ChangeUser(_)) => false,
            // Every group gets it, and those without the schedule refuse it.
            Some(Request::ChangeSchedule(_)) => context.handles.len() <= 2,
            _ => true,
        }
    }

    fn write(&self, context: &GroupContext, outcome: Option<Outcome>) {
        let mut asked = self.asked.clone();
        match outcome {
            Some(outcome) => set_outcome(&mut asked, outcome),
            None => asked = OperatorRequest { id: asked.id, outcome: WITHDRAWN.into(), ..Default::default() },
        }
        context.audit.record(self.trail, &self.entry(context, asked));
    }

    fn entry(&self, context: &GroupContext, asked: OperatorRequest) -> Observation {
        let what = Some(What::Operator(Box::new(asked)));
        Observation { at_ms: self.at_ms, node: context.node.0, group: context.group.0, what, ..Default::default() }
    }
}

/// Returns `None` if the request was certainly not executed.
pub(crate) fn outcome_of_error(status: &Status) -> Option<Outcome> {
    matches!(status.code(), Code::Unknown | Code::Unavailable).then_some(Outcome::Unknown)
}

pub(crate) fn set_outcome(asked: &mut OperatorRequest, outcome: Outcome) {
    let (name, detail) = match outcome {
        Outcome::Done(detail) => (audit::DONE, detail),
        Outcome::Refused(why) => (audit::REFUSED, why),
        Outcome::Begun => (audit::BEGUN, String::new()),
        Outcome::Unknown => (audit::UNKNOWN, String::new()),
    };
    asked.outcome = name.into();
    asked.detail = detail;
}

fn deletes_keys(asked: &OperatorRequest) -> bool {
    matches!(&asked.request, Some(Request::Etcd(call)) if call.method == "DeleteRange")
}

fn trail(asked: &OperatorRequest, caller: &Caller) -> Trail {
    use Request::{CancelJob, ChangeJob, ChangeUser, DeleteJobs, Etcd, Event, RetryJob, SetSchedule};
    let principal = &caller.principal;
    let is_admin = principal.user().is_some() && principal.has_role(ADMINS);
    let is_application =
        (caller.is_at_etcd_port && !is_admin) || principal.is_limited() || !principal.has_role(OPERATORS);
    match &asked.request {
        Some(Event(_)) => Trail::Applications,
        Some(ChangeUser(_)) => Trail::Access,
        _ if asked.share.is_some() => Trail::Access,
        _ if deletes_keys(asked) && is_application => Trail::Applications,
        _ if principal.is_limited() => Trail::Teams,
        _ if is_admin && !deletes_keys(asked) => Trail::Administration,
        Some(CancelJob(_) | RetryJob(_) | ChangeJob(_) | DeleteJobs(_) | SetSchedule(_)) => Trail::Routine,
        Some(Etcd(call)) if call.method == "Compact" || deletes_keys(asked) => Trail::Routine,
        _ => Trail::Administration,
    }
}
