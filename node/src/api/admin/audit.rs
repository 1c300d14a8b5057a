//! Searches this node's copy of the audit log, both the replicated entries and the node-local files.
//!
//! The audit log is split into *trails* by kind of request, and we search each trail separately.

use std::{collections::BTreeSet, sync::Arc};

use prost::Message as _;
use raftdeck_replica::storage::StateStore;
use raftdeck_shared::{
    audit::{self, Page},
    task,
    wire::{AuditReply, Observation, SearchAuditRequest, observation::What},
};
use raftdeck_users::audit::{Entry, Trail};
use tonic::Status;

use crate::{
    access::Caller,
    api::{
        call::{audit::set_outcome, refusal::stopping},
        etcd::Store,
    },
    context::GroupContext,
    handle::Handle,
};

const AUDIT_ROWS_MAX: u32 = 1000;

/// Maximum number of entries to read in one step.
const STEP_ENTRIES_MAX: usize = 256;

struct Search {
    context: Arc<GroupContext>,
    /// The groups in which the caller may read all keys.
    readable: BTreeSet<u64>,
    page: Page,
}

/// Searches the audit log. `stores` holds each group's key-value store.
pub(super) async fn search(
    context: &Arc<GroupContext>,
    stores: &[Store],
    caller: &Caller,
    request: &SearchAuditRequest,
) -> Result<AuditReply, Status> {
    check(request).map_err(Status::invalid_argument)?;
    let readable =
        stores.iter().zip(1..).filter(|(keys, _)| keys.may_read(caller, |rights| rights.check_root().is_ok()));
    let readable = readable.map(|(_, group)| group).collect::<BTreeSet<_>>();
    let mut search = Search { context: Arc::clone(context), readable, page: Page::new(request) };
    context.audit.flush().await;
    for trail in Trail::ALL {
        if trail == Trail::Applications && !request.with_applications {
            continue;
        }
        for (handle, group) in context.handles.iter().zip(1..) {
            search.read_replica(handle, group, trail).await?;
        }
        let files = Arc::clone(&context.audit);
        let read = task::spawn_blocking(move || files.read(trail, |entry| search.add(entry)).map(|()| search));
        search = read.await.map_err(|_| stopping())?.map_err(unreadable)?;
    }
    Ok(search.page.finish())
}

fn check(SearchAuditRequest { limit, outcome, before, .. }: &SearchAuditRequest) -> Result<(), String> {
    if !(1..=AUDIT_ROWS_MAX).contains(limit) {
        return Err(format!("{limit} requests were asked for, expected 1 to {AUDIT_ROWS_MAX}"));
    }
    if !outcome.is_empty() && !audit::OUTCOMES.contains(&outcome.as_str()) {
        return Err(format!("outcome is {outcome:?}, expected one of {}", audit::OUTCOMES.join(", ")));
    }
    if !before.is_empty() {
        audit::parse_id(before).map_err(|expected| format!("before is {before:?}, {expected}"))?;
    }
    Ok(())
}

impl Search {
    /// Adds the entries of one trail in one group, newest first, until they are too old for the page.
    async fn read_replica(&mut self, handle: &Handle, group: u64, trail: Trail) -> Result<(), Status> {
        // `source` is part of each entry's ID. It names the group and the trail, such as `g1a`.
        let source = format!("g{group}{}", char::from(b'a' + trail as u8));
        // If log time has gone back, an earlier entry may have a later time, by at most this much.
        let set_back_ms =
            handle.query(|replica, _| replica.machine().stamp_offset_ms()).await.map_err(|_| stopping())?;
        let mut before = u64::MAX;
        loop {
            let entries = entries_before(handle, trail, before).await?;
            let Some((oldest, _)) = entries.last() else { return Ok(()) };
            before = *oldest;
            for (position, Entry { at_ms, request, outcome }) in entries {
                if !self.page.reaches((at_ms + set_back_ms).0) {
                    return Ok(());
                }
                let mut entry =
                    Observation { at_ms: at_ms.0, ..Observation::decode(&request[..]).map_err(unreadable)? };
                if let Some(What::Operator(request)) = &mut entry.what {
                    request.id = audit::id(at_ms.0, &source, position);
                    set_outcome(request, outcome);
                }
                self.add(entry);
            }
        }
    }

    fn add(&mut self, mut entry: Observation) {
        // Hide keys before filtering, or a filter could be used to guess their names.
        if let Some(What::Operator(request)) = &mut entry.what
            && !self.readable.contains(&entry.group)
        {
            audit::hide_keys(request);
        }
        self.page.add(entry, &|node| self.context.book.name_of(node));
    }
}

/// Returns a batch of entries before a position, newest first. We check memory before the database, so that we cannot
/// miss an entry: anything evicted from memory is already in the database.
async fn entries_before(handle: &Handle, trail: Trail, before: u64) -> Result<Vec<(u64, Entry)>, Status> {
    let in_memory = handle.query(move |replica, _| {
        let log = &replica.machine().service().audit;
        (Vec::from_iter(log.unwritten(trail, before).take(STEP_ENTRIES_MAX)), log.last_index() > 0)
    });
    let (entries, is_used) = in_memory.await.map_err(|_| stopping())?;
    if !entries.is_empty() || !is_used || before == 0 {
        return Ok(entries);
    }
    handle
        .read_state(move |conn| StateStore::audit_entries(conn, trail, before, STEP_ENTRIES_MAX))
        .await
        .map_err(unreadable)
}

fn unreadable(error: impl std::fmt::Display) -> Status {
    Status::data_loss(format!("the audit log cannot be read: {error}"))
}
