//! The requests of operators, from the audit logs of all nodes.

use futures_util::future::join_all;
use raftdeck_shared::{
    audit::{self, Page},
    client::Channel,
    describe,
    ids::NodeId,
    wire::{
        AuditReply, Observation, SearchAuditRequest, admin_client::AdminClient, observation::What,
        operator_request::Request,
    },
};
use serde::Serialize;

use crate::{
    connect::one_node,
    failure::Failure,
    list::{Columns, Missing, Partial, Reader, Row, Value, column},
};

pub const COLUMNS: Columns =
    &[column("age", 0), column("at", 2), column("node", 3), column("user", 1), column("from", 4), column("request", 0)];

/// Maximum number of requests to fetch in one search.
pub const REQUESTS_MAX: u32 = 500;

/// The text that identifies a backup request in the audit log.
pub const BACKUP_TEXT: &str = "to make a backup";

/// Backup requests by the same user within this interval count as one backup.
const SAME_BACKUP_WITHIN_MS: u64 = 2_000;

/// Searches the audit logs of all nodes, and merges the results, oldest first.
pub async fn search(reader: &Reader, search: &SearchAuditRequest) -> Result<Partial<AuditReply>, Failure> {
    let snapshot = reader.snapshot().await?;
    let (reachable, unreachable): (Vec<_>, Vec<_>) = snapshot.present().partition(|node| node.answers());
    let mut missing = Vec::from_iter(unreachable.iter().map(|node| Missing::new(&node.name, "it does not answer")));
    let search_audit = |mut admin: AdminClient<Channel>, request| async move { admin.search_audit(request).await };
    let calls = Vec::from_iter(
        reachable.iter().map(|node| reader.admin_status((&node.api, None), search.clone(), search_audit)),
    );
    let replies = join_all(calls).await;
    let mut page = Page::new(search);
    for (node, reply) in reachable.iter().zip(replies) {
        match reply {
            Ok(reply) => page.merge(reply, &|id| snapshot.name(id)),
            // A refusal fails the whole search, unless it only means that this node is removed or empty.
            Err(status) if one_node::refused(&status) && status.code() != tonic::Code::FailedPrecondition => {
                return Err(one_node::describe_status(&status).into());
            }
            Err(status) => missing.push(Missing { source: node.name.clone(), why: one_node::describe_status(&status) }),
        }
    }
    Ok(Partial { found: page.finish(), missing })
}

#[derive(Debug, Serialize)]
pub struct Entry {
    id: String,
    at_ms: u64,
    node: String,
    user: String,
    from: String,
    request: String,
}

impl Entry {
    pub fn row(&self) -> Row {
        Row::new(&self.id)
            .field("age", Value::Age(self.at_ms))
            .field("at", Value::Time(self.at_ms))
            .field("node", &*self.node)
            .field("user", &*self.user)
            .field("from", &*self.from)
            .field("request", &*self.request)
    }
}

/// Reads the last requests whose description contains `text`, the newest first.
pub async fn latest(reader: &Reader, text: &str) -> Result<Partial<Vec<Entry>>, Failure> {
    let Partial { found, missing } =
        search(reader, &SearchAuditRequest { limit: REQUESTS_MAX, text: text.into(), ..Default::default() }).await?;
    let snapshot = reader.snapshot().await?;
    let mut requests = found.requests;
    requests.reverse();
    // A backup sends one request per group, so we collapse those requests into one entry.
    requests.dedup_by(|older, newer| {
        let is_same_user = backup_user(older).is_some() && backup_user(older) == backup_user(newer);
        is_same_user && newer.at_ms - older.at_ms < SAME_BACKUP_WITHIN_MS
    });
    let entry = |observation: &Observation| {
        let operator = audit::request(observation)?;
        Some(Entry {
            id: operator.id.clone(),
            at_ms: observation.at_ms,
            node: snapshot.name(NodeId(observation.node)),
            user: operator.principal.clone(),
            from: operator.from.clone(),
            request: describe::operator_request(operator, &|id| snapshot.name(id))?,
        })
    };
    Ok(Partial { found: requests.iter().filter_map(entry).collect(), missing })
}

/// Returns the user who made the request if it is a backup request, and `None` for any other request.
fn backup_user(observation: &Observation) -> Option<&str> {
    match &observation.what {
        Some(What::Operator(operator)) if matches!(operator.request, Some(Request::Backup(_))) => {
            Some(&operator.principal)
        }
        _ => None,
    }
}
