//! Validates operations from callers that do not name a group, and hands them to [`raftdeck_cross_group::fan_out`].

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use futures_util::future::BoxFuture;
use raftdeck_cross_group::fan_out;
use raftdeck_jobs::{Op, SessionId};
use raftdeck_shared::{
    groups::GROUPS_HEADER,
    operations::OperationRequest as _,
    tasks::{self, Declarations},
    wire::{TasksRequest, answer::Outcome, call::Request},
};
use raftdeck_state_machine::SessionOwner;
use tonic::{Code, Status};

use super::forward::Forwarder;
use crate::{
    access::Caller,
    api::{
        call::peer_error::{is_not_done, to_status},
        jobs::operations,
    },
};

impl Forwarder {
    /// Opens a session in every group that responds.
    pub(crate) async fn open_shared_session(&self, caller: &Caller) -> Result<u64, Status> {
        let owner = caller.principal.user().map_or(SessionOwner::NONE, |user| SessionOwner::named(user));
        let session = SessionId::shared(owner, uuid::Uuid::new_v4().as_u64_pair().1);
        fan_out::open_session(self, caller, session).await.map_err(|error| without_group_count(to_status(error)))?;
        Ok(session.0)
    }

    /// Executes an operation in all the groups that it affects.
    pub(crate) fn execute<'a>(
        &'a self,
        mut request: Request,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Outcome, Status>> {
        Box::pin(async move {
            let session = *request.session();
            // A session that was opened in a single group cannot be used for a call that names no group.
            if session.is_some_and(|call| !SessionId(call.id).is_shared()) {
                return Err(self.router.session_without_group());
            }
            // `turn` picks the partition for jobs that may go to any of them.
            let turn = self.router.turn(session);
            if !tasks::may_move(tasks::new_jobs(&mut request)) {
                return self.execute_as(request, &Declarations::default(), turn, caller).await;
            }
            // This node may have no replica of a group with jobs, so it asks for the declarations when those that it
            // knows lead to a refusal.
            let known = self.known_tasks.of(caller);
            let outcome = self.execute_as(request.clone(), &known, turn, caller).await;
            if !outcome
                .as_ref()
                .is_err_and(|status| matches!(status.code(), Code::InvalidArgument | Code::PermissionDenied))
            {
                return outcome;
            }
            match self.declarations(caller).await {
                Ok(current) if current != *known => {
                    let current = self.known_tasks.keep(caller, current);
                    self.execute_as(request, &current, turn, caller).await
                }
                Err(status) if is_not_done(&status) => Err(status),
                Ok(_) | Err(_) => outcome,
            }
        })
    }

    async fn execute_as(
        &self,
        mut request: Request,
        declarations: &Declarations,
        turn: usize,
        caller: &Caller,
    ) -> Result<Outcome, Status> {
        // Validate the whole request before any group executes a part.
        let mut filled = declarations.filled(request.clone());
        let (prepared, _) = operations::prepare_call(self.router.first(), filled.clone(), caller)?;
        let _quota = prepared.write;
        // A claim has been restricted to the caller's queues.
        if let (Request::Claim(claim), Op::Claim(confined)) = (&mut request, prepared.proposal.op) {
            claim.queues = confined.queues.iter().map(ToString::to_string).collect();
            claim.as_declared = confined.terms.as_declared;
            filled = request.clone();
        }
        let outcome = fan_out::execute(self, caller, request, &filled, turn).await;
        outcome.map_err(|error| without_group_count(to_status(error)))
    }

    /// Reads the declarations of the caller's queues.
    pub(crate) async fn declarations(&self, caller: &Caller) -> Result<Declarations, Status> {
        let mut tasks = Vec::new();
        let mut request = TasksRequest::default();
        loop {
            let page = match self.tasks(&request, caller).await {
                // During an upgrade, there are no declarations yet.
                Err(status) if status.code() == Code::Unimplemented => return Ok(Declarations::default()),
                page => page?,
            };
            tasks.extend(page.tasks);
            if page.next.is_empty() {
                return Ok(Declarations::from_iter(tasks));
            }
            request.after = page.next;
        }
    }
}

/// The declarations that this node last read for each user. They only choose the group to try first.
#[derive(Debug, Default)]
pub(super) struct KnownTasks(Mutex<BTreeMap<Option<Arc<str>>, Arc<Declarations>>>);

impl KnownTasks {
    fn of(&self, caller: &Caller) -> Arc<Declarations> {
        self.0.lock().expect("no holder panics").get(&Self::key(caller)).cloned().unwrap_or_default()
    }

    fn keep(&self, caller: &Caller, declarations: Declarations) -> Arc<Declarations> {
        let declarations = Arc::new(declarations);
        self.0.lock().expect("no holder panics").insert(Self::key(caller), Arc::clone(&declarations));
        declarations
    }

    /// All users who may use every queue see the same declarations.
    fn key(caller: &Caller) -> Option<Arc<str>> {
        caller.principal.queues().and(caller.principal.user().cloned())
    }
}

/// Removes the group count from an error. With the count, a client would take one group's error for a redirect, and
/// send the whole call to that group.
fn without_group_count(mut status: Status) -> Status {
    status.metadata_mut().remove(GROUPS_HEADER);
    status
}
