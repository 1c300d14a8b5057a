//! Converts between etcd's protocol messages and the key-value store's types.

use raftdeck_keys::{
    Action, Bounds, Compare, Delete, Done, Event, Found, KeyValue, LeaseId, Outcome, Put, Range, Refusal, Relation,
    Reply, SortBy, Span, Target, Txn,
};
use raftdeck_shared::etcd::etcdserverpb::{
    self as pb,
    compare::{CompareResult, CompareTarget, TargetUnion},
    event::EventType,
    range_request::{SortOrder, SortTarget},
    request_op::Request,
    response_op::Response,
};
use tonic::Status;

use super::errors::refused;

/// Converts a range request. A negative revision is preserved, because transactions treat it as compacted.
pub(crate) fn range(request: pb::RangeRequest) -> Result<Range, Status> {
    let unknown = |_| Status::invalid_argument("etcdserver: invalid sort option");
    let order = SortOrder::try_from(request.sort_order).map_err(unknown)?;
    let sort_by = match SortTarget::try_from(request.sort_target).map_err(unknown)? {
        SortTarget::Key => SortBy::Key,
        SortTarget::Version => SortBy::Version,
        SortTarget::Create => SortBy::Created,
        SortTarget::Mod => SortBy::Modified,
        SortTarget::Value => SortBy::Value,
    };
    Ok(Range {
        span: Span { key: request.key, end: request.range_end },
        revision: request.revision,
        limit: request.limit,
        sort_by,
        descending: order == SortOrder::Descend,
        keys_only: request.keys_only,
        count_only: request.count_only,
        modified: Bounds { min: request.min_mod_revision, max: request.max_mod_revision },
        created: Bounds { min: request.min_create_revision, max: request.max_create_revision },
    })
}

pub(crate) fn put(request: pb::PutRequest) -> Put {
    let pb::PutRequest { key, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    Put {
        key,
        value,
        lease: LeaseId(lease),
        returns_previous: prev_kv,
        keeps_value: ignore_value,
        keeps_lease: ignore_lease,
    }
}

pub(crate) fn delete(request: pb::DeleteRangeRequest) -> Delete {
    Delete { span: Span { key: request.key, end: request.range_end }, returns_previous: request.prev_kv }
}

pub(crate) fn txn(request: pb::TxnRequest) -> Result<Txn, Status> {
    let actions = |requests: Vec<pb::RequestOp>| requests.into_iter().map(action).collect::<Result<_, _>>();
    Ok(Txn {
        compares: request.compare.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: actions(request.success)?,
        failure: actions(request.failure)?,
    })
}

fn action(request: pb::RequestOp) -> Result<Action, Status> {
    match request.request.ok_or_else(|| refused(Refusal::NoKey))? {
        Request::RequestRange(request) => range(request).map(Action::Range),
        Request::RequestPut(request) => Ok(Action::Put(put(request))),
        Request::RequestDeleteRange(request) => Ok(Action::Delete(delete(request))),
        Request::RequestTxn(request) => txn(request).map(Action::Txn),
    }
}

fn compare(compare: pb::Compare) -> Result<Compare, Status> {
    let unknown = |_| Status::invalid_argument("a comparison with an unknown target or result");
    let relation = match CompareResult::try_from(compare.result).map_err(unknown)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::NotEqual => Relation::NotEqual,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
    };
    // `target` selects the field to compare. If the value is missing or is for another target, we use zero.
    let union = compare.target_union;
    let target = match CompareTarget::try_from(compare.target).map_err(unknown)? {
        CompareTarget::Version => {
            Target::Version(if let Some(TargetUnion::Version(version)) = union { version } else { 0 })
        }
        CompareTarget::Create => {
            Target::Created(if let Some(TargetUnion::CreateRevision(revision)) = union { revision } else { 0 })
        }
        CompareTarget::Mod => {
            Target::Modified(if let Some(TargetUnion::ModRevision(revision)) = union { revision } else { 0 })
        }
        CompareTarget::Lease => Target::Lease(if let Some(TargetUnion::Lease(lease)) = union { lease } else { 0 }),
        CompareTarget::Value => {
            Target::Value(if let Some(TargetUnion::Value(value)) = union { value } else { Default::default() })
        }
    };
    Ok(Compare { span: Span { key: compare.key, end: compare.range_end }, relation, target })
}

pub(crate) fn key_value(key: KeyValue) -> pb::KeyValue {
    let KeyValue { key, value, absent_bytes, created, modified, version, lease } = key;
    assert_eq!(absent_bytes, 0, "a key would be sent without its value");
    pb::KeyValue { key, value, create_revision: created, mod_revision: modified, version, lease: lease.0 }
}

pub(crate) fn event(Event { change, previous }: Event) -> pb::Event {
    let kind = if change.is_deleted() { EventType::Delete } else { EventType::Put };
    pb::Event { r#type: kind.into(), kv: Some(key_value(change)), prev_kv: previous.map(key_value) }
}

/// Converts an action's result. Only the outermost response gets a complete header.
pub(crate) fn response(done: Done, header: pb::ResponseHeader) -> Response {
    let mut current = header.revision - i64::from(done.has_changed());
    nested_response(done, Some(header), &mut current, header.revision)
}

/// Converts the result of an action, which may be nested in a transaction. Actions before a transaction's first write
/// report the old revision, and all others report the new one. `current` is the revision to report now.
fn nested_response(done: Done, header: Option<pb::ResponseHeader>, current: &mut i64, new_revision: i64) -> Response {
    if !matches!(done, Done::Txn { .. }) && done.has_changed() {
        *current = new_revision;
    }
    let own_header = header.or(Some(pb::ResponseHeader { revision: *current, ..Default::default() }));
    let all = |keys: Vec<KeyValue>| keys.into_iter().map(key_value).collect();
    match done {
        Done::Range(Found { keys, more, count }) => {
            Response::ResponseRange(pb::RangeResponse { header: own_header, kvs: all(keys), more, count })
        }
        Done::Put { previous } => {
            Response::ResponsePut(pb::PutResponse { header: own_header, prev_kv: previous.map(key_value) })
        }
        Done::Deleted { count, previous } => Response::ResponseDeleteRange(pb::DeleteRangeResponse {
            header: own_header,
            deleted: count,
            prev_kvs: all(previous),
        }),
        Done::Txn { succeeded, done } => {
            let responses = done
                .into_iter()
                .map(|done| pb::ResponseOp { response: Some(nested_response(done, None, current, new_revision)) })
                .collect();
            Response::ResponseTxn(pb::TxnResponse { header: Some(header.unwrap_or_default()), succeeded, responses })
        }
    }
}

/// Returns whether a transaction is non-empty and consists only of serializable (possibly stale) reads.
#[must_use]
pub(crate) fn is_serializable(txn: &pb::TxnRequest) -> bool {
    let mut all = txn.success.iter().chain(&txn.failure).peekable();
    all.peek().is_some()
        && all.all(|op| matches!(&op.request, Some(Request::RequestRange(range)) if range.serializable))
}

/// Extracts an action's result from its reply.
pub(crate) fn done(reply: Reply) -> Result<Done, Status> {
    match reply.outcome {
        Ok(Outcome::Done(done)) => Ok(done),
        other => Err(unexpected(&other)),
    }
}

pub(crate) fn unexpected(outcome: &Result<Outcome, Refusal>) -> Status {
    Status::internal(format!("the store replied to another operation: {outcome:?}"))
}
