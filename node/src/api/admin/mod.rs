//! The admin service: status, log inspection, fault injection and cluster changes (see [`membership`]).

mod audit;
mod backup;
mod entry_text;
mod membership;
mod observe;
mod observer_slots;
mod succession;

use std::sync::Arc;

use raftdeck_platform::faults::FaultError;
use raftdeck_raft::Index;
use raftdeck_replica::{
    codec::message::entry_to_wire,
    status::{add_statistics, named_queues, page_of_queues},
};
use raftdeck_shared::{
    cluster_time::{self, ClockError},
    wire::{self, admin_server::Admin, operator_request::Request as AuditedRequest},
};
use raftdeck_users::{Role, Token, audit::Outcome};
use tonic::{Request, Response, Status};

use self::{
    backup::{Backups, Parts},
    entry_text::{details, is_secret, summary},
    observe::{Events, Readers},
};
use super::{
    call::{self, AuditRecord, refusal::non_retryable, scope},
    etcd::Store,
    state_db::StateDb,
    tails,
};
use crate::{
    access::{Caller, Resource},
    context::GroupContext,
    handle::RequestError,
};

const LOG_ROWS_MAX: u32 = 1000;

#[derive(Debug)]
pub(super) struct AdminService {
    context: Arc<GroupContext>,
    backups: Backups,
    readers: Readers,
    keys: Store,
    /// The key-value stores of all groups.
    stores: Arc<[Store]>,
}

impl AdminService {
    pub(super) fn new(context: Arc<GroupContext>, state_db: StateDb, stores: Arc<[Store]>) -> AdminService {
        AdminService {
            backups: Backups::new(Arc::clone(&context), state_db),
            readers: Readers::new(Arc::clone(&context), stores[context.group.position()].clone()),
            keys: stores[context.group.position()].clone(),
            context,
            stores,
        }
    }

    fn record<T>(&self, request: &Request<T>, audited: AuditedRequest, arguments: Vec<String>) -> AuditRecord {
        AuditRecord::for_request(&self.context, &Caller::from_request(request), audited, arguments)
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn status(&self, request: Request<wire::StatusRequest>) -> Result<Response<wire::NodeStatus>, Status> {
        let mut status = self.context.status().await.map_err(|e| stopping(&e))?;
        let principal = Caller::from_request(&request).principal;
        // If the caller asks for the queues after a given name, replace the status's queues with that page.
        if let Some(after) = request.into_inner().queues_after {
            let only = principal.queues().cloned();
            let query = self.context.handle.query(move |replica, _| {
                let jobs = &replica.machine().service().jobs;
                let mut queues = match only {
                    Some(only) => named_queues(jobs, only.iter().filter(|name| name.as_str() > after.as_str())),
                    None => page_of_queues(jobs, &after),
                };
                add_statistics(&mut queues, replica, cluster_time::unix_ms());
                queues
            });
            status.queues = query.await.map_err(|e| stopping(&e))?;
        }
        status.sqlite.clone_from(&raftdeck_replica::storage::SQLITE_BUILD);
        if principal.has_role(&[Role::Admin]) && !principal.is_limited() {
            let uses = self.context.observer.counts.refusals.token_uses().clone();
            status.token_uses_ms = uses.into_iter().map(|(hash, at_ms)| (Token::id_of(&hash), at_ms)).collect();
        }
        scope::confine_status(&mut status, &principal);
        Ok(Response::new(status))
    }

    type ObserveStream = Events;

    async fn observe(&self, request: Request<wire::ObserveRequest>) -> Result<Response<Self::ObserveStream>, Status> {
        let caller = Caller::from_request(&request);
        let permit = caller.take(Resource::Observers, 1)?;
        self.readers.begin(request.into_inner(), &caller, permit).map(Response::new)
    }

    async fn log_range(
        &self,
        request: Request<wire::LogRangeRequest>,
    ) -> Result<Response<wire::LogRangeReply>, Status> {
        let caller = Caller::from_request(&request);
        let wire::LogRangeRequest { from, limit, .. } = request.into_inner();
        if limit > LOG_ROWS_MAX {
            return Err(Status::invalid_argument(format!(
                "{limit} log entries were asked for, the limit is {LOG_ROWS_MAX}"
            )));
        }
        let from = Index(from);
        let query = self.context.handle.query(move |replica, _| {
            let log = replica.raft().log();
            let first = log.start().index.next();
            let (last, _) = log.last();
            (first, last, log.batch(from.max(first), limit as usize, usize::MAX))
        });
        let (first, last, entries) = query.await.map_err(|e| stopping(&e))?;
        let rows = entries
            .into_iter()
            .map(|entry| {
                // Hide whatever the caller may not see. Details are only included when a single entry is requested.
                let is_secret = is_secret(&entry.kind, |op| self.keys.may_read(&caller, |rights| rights.may_see(op)));
                let summary = if is_secret { "operations on keys or their users".into() } else { summary(&entry.kind) };
                let details = if limit == 1 && !is_secret { details(&entry.kind) } else { Vec::new() };
                let wire::LogEntry { index, term, kind, payload, membership: _ } = entry_to_wire(entry);
                let payload_bytes = payload.len() as u64;
                wire::LogRow { index, term, kind, summary, payload_bytes, details, ..wire::LogRow::default() }
            })
            .collect();
        Ok(Response::new(wire::LogRangeReply { first: first.0, last: last.0, rows }))
    }

    async fn inject_fault(&self, request: Request<wire::InjectFaultRequest>) -> Result<Response<wire::Fault>, Status> {
        let injection = request.get_ref();
        let spec = injection.spec.unwrap_or_default();
        let arguments = if injection.ttl_ms > 0 { vec![format!("for_ms={}", injection.ttl_ms)] } else { Vec::new() };
        let record = self.record(&request, AuditedRequest::InjectFault(spec), arguments);
        let inject = async {
            self.context.faults.inject(injection.clone()).map(Response::new).map_err(|error| match error {
                FaultError::NotEnabled => Status::permission_denied(error.to_string()),
                FaultError::Invalid(_) => Status::invalid_argument(error.to_string()),
            })
        };
        if self.context.faults.enabled() && matches!(spec.fault, Some(wire::fault_spec::Fault::Kill(_))) {
            // Record the outcome up front, since nothing runs after the kill.
            record.end(&self.context, Some(Outcome::Done(String::new())));
            self.context.audit.flush().await;
            return inject.await;
        }
        record.run_audited(&self.context, inject).await
    }

    async fn heal_faults(
        &self,
        request: Request<wire::HealFaultsRequest>,
    ) -> Result<Response<wire::HealFaultsReply>, Status> {
        let heal = async { Ok(self.context.faults.heal(request.get_ref())) };
        let healed = self
            .record(&request, AuditedRequest::HealFaults(true), Vec::new())
            .run_audited(&self.context, heal)
            .await?;
        Ok(Response::new(wire::HealFaultsReply { healed }))
    }

    /// Not audited, because the console changes the speed often and renews the setting every second.
    async fn set_clock(&self, request: Request<wire::ClusterClock>) -> Result<Response<wire::SetClockReply>, Status> {
        match cluster_time::set(request.into_inner()) {
            Ok(()) => Ok(Response::new(wire::SetClockReply {})),
            Err(error @ ClockError::NotAllowed) => Err(Status::aborted(error.to_string())),
            Err(error) => Err(Status::invalid_argument(error.to_string())),
        }
    }

    async fn drop_message(
        &self,
        request: Request<wire::SentMessage>,
    ) -> Result<Response<wire::DropMessageReply>, Status> {
        if !cluster_time::is_controlled() {
            return Err(Status::aborted(ClockError::NotAllowed.to_string()));
        }
        if !self.context.links.drop_message(request.get_ref()) {
            return Err(Status::not_found("the message has arrived, or a fault of its link holds it"));
        }
        Ok(Response::new(wire::DropMessageReply {}))
    }

    async fn search_audit(
        &self,
        request: Request<wire::SearchAuditRequest>,
    ) -> Result<Response<wire::AuditReply>, Status> {
        audit::search(&self.context, &self.stores, &Caller::from_request(&request), request.get_ref())
            .await
            .map(Response::new)
    }

    type BackupStream = Parts;

    async fn backup(&self, request: Request<wire::BackupRequest>) -> Result<Response<Parts>, Status> {
        let begin = async { self.backups.begin(*request.get_ref()) };
        self.record(&request, AuditedRequest::Backup(true), Vec::new())
            .run_audited(&self.context, begin)
            .await
            .map(Response::new)
    }

    async fn record_backup(
        &self,
        _: Request<wire::RecordBackupRequest>,
    ) -> Result<Response<wire::RecordBackupReply>, Status> {
        let stored = self.context.last_backup.record(raftdeck_platform::clock::wall_ms()).await;
        stored.map_err(|error| Status::internal(format!("cannot store the time of the backup: {error}")))?;
        Ok(Response::new(wire::RecordBackupReply {}))
    }

    /// Resumes a group that is held for inspection after a restore. With `trial`, only reports whether it is held.
    async fn end_hold(&self, request: Request<wire::EndHoldRequest>) -> Result<Response<wire::EndHoldReply>, Status> {
        call::read_barrier(&self.context, 0).await?;
        let is_held = self.context.handle.query(|replica, _| replica.machine().service().placement.is_held());
        let was_held = is_held.await.map_err(|e| stopping(&e))?;
        if was_held && !request.get_ref().trial {
            let op = raftdeck_placement::Op::Hold(false);
            let caller = Caller::from_request(&request);
            let audited = wire::OperatorRequest { config_change: op.to_string(), ..Default::default() };
            call::propose_recorded(
                &self.context,
                &caller,
                op.into(),
                AuditRecord::new(&self.context, &caller, audited),
            )
            .await?;
        }
        Ok(Response::new(wire::EndHoldReply { was_held }))
    }

    async fn read_tail(
        &self,
        request: Request<wire::ReadTailRequest>,
    ) -> Result<Response<wire::ReadTailReply>, Status> {
        let after = Index(request.get_ref().after);
        let page = self.context.handle.query(move |replica, _| tails::page(replica.raft(), after));
        page.await.map(Response::new).map_err(|e| stopping(&e))
    }

    async fn summarize_keys(
        &self,
        request: Request<wire::SummarizeKeysRequest>,
    ) -> Result<Response<wire::KeysSummary>, Status> {
        self.keys.summarize(&request).await.map(Response::new)
    }

    async fn find_keys(&self, request: Request<wire::FindKeysRequest>) -> Result<Response<wire::KeysSummary>, Status> {
        self.keys.find_rows(request).await.map(Response::new)
    }

    async fn process_log(
        &self,
        _: Request<wire::ProcessLogRequest>,
    ) -> Result<Response<wire::ProcessLogReply>, Status> {
        Ok(Response::new(wire::ProcessLogReply { lines: raftdeck_platform::telemetry::recent_log::lines() }))
    }

    async fn reload(&self, request: Request<wire::ReloadRequest>) -> Result<Response<wire::ReloadReply>, Status> {
        let audited = wire::OperatorRequest { local_command: "reload".into(), ..Default::default() };
        let record = AuditRecord::new(&self.context, &Caller::from_request(&request), audited);
        let reload = async { Arc::clone(&self.context.reloader).reload().await.map_err(Status::aborted) };
        record.run_audited(&self.context, reload).await.map(Response::new)
    }

    async fn members(&self, _: Request<wire::MembersRequest>) -> Result<Response<wire::MembersReply>, Status> {
        membership::members(&self.context).await.map(Response::new)
    }

    async fn add_member(
        &self,
        request: Request<wire::AddMemberRequest>,
    ) -> Result<Response<wire::ChangeReply>, Status> {
        let wire::AddMemberRequest { node, name, peer, api, learner_only, etcd, http } = request.get_ref().clone();
        // Truncate the fields, because the audit entry is written before the request is validated.
        let [name, peer, api, etcd, http] = [name, peer, api, etcd, http].map(|text| format!("{text:.300}"));
        let audited =
            AuditedRequest::AddMember(wire::MemberAddress { node, name, peer, api, etcd, http, moved: false });
        let arguments = if learner_only { vec!["learner=true".into()] } else { Vec::new() };
        let mut record = self.record(&request, audited, arguments);
        let note = record.replicate(&self.context);
        record
            .run_audited(&self.context, membership::add(&self.context, request.into_inner(), note))
            .await
            .map(Response::new)
    }

    async fn remove_member(
        &self,
        request: Request<wire::RemoveMemberRequest>,
    ) -> Result<Response<wire::ChangeReply>, Status> {
        let details = if request.get_ref().force { vec!["force=true".into()] } else { Vec::new() };
        let mut record = self.record(&request, AuditedRequest::RemoveMember(request.get_ref().node), details);
        let note = record.replicate(&self.context);
        record
            .run_audited(&self.context, membership::remove(&self.context, request.into_inner(), note))
            .await
            .map(Response::new)
    }

    async fn check_member_change(
        &self,
        request: Request<wire::CheckMemberChangeRequest>,
    ) -> Result<Response<wire::CheckMemberChangeReply>, Status> {
        membership::check(&self.context, request.into_inner()).await.map(Response::new).map_err(non_retryable)
    }

    async fn transfer_leadership(
        &self,
        request: Request<wire::TransferLeadershipRequest>,
    ) -> Result<Response<wire::TransferLeadershipReply>, Status> {
        let record = self.record(&request, AuditedRequest::TransferTo(request.get_ref().node), Vec::new());
        record
            .run_audited(&self.context, membership::transfer(&self.context, request.into_inner()))
            .await
            .map(Response::new)
    }

    async fn snapshot(&self, request: Request<wire::SnapshotRequest>) -> Result<Response<wire::SnapshotReply>, Status> {
        let record = self.record(&request, AuditedRequest::Snapshot(true), Vec::new());
        record.run_audited(&self.context, membership::snapshot(&self.context)).await.map(Response::new)
    }
}

fn stopping(error: &RequestError) -> Status {
    Status::unavailable(error.to_string())
}
