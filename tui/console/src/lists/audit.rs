//! The last requests of operators, from the audit logs of all nodes, newest first.

use std::sync::Arc;

use futures_util::future::join_all;
use raftdeck_control::cluster::one_node::search_audit;
use raftdeck_shared::{
    audit::Page,
    describe,
    ids::NodeId,
    operations::roles::READERS,
    wire::{Observation, SearchAuditRequest, observation::What, operator_request::Request as Asked},
};

use super::{
    declaration::List,
    row::{Row, Table, Value},
    source::{Answer, Api, Request},
};
use crate::style::theme::Tone;

pub(crate) const LIST: List = List {
    name: "audit",
    about: "what operators asked of the nodes",
    columns: &[("age", 0), ("at", 2), ("node", 3), ("user", 1), ("from", 4), ("request", 0)],
    read: Some(|api, request| Box::pin(read(api, request, ""))),
    roles: READERS,
    ..List::PLAIN
};

const REQUESTS_MAX: u32 = 500;

/// Requests for copies within this time are one backup.
const BACKUP_MS: u64 = 2_000;

fn backup_by(seen: &Observation) -> Option<&str> {
    match &seen.what {
        Some(What::Operator(asked)) if matches!(asked.request, Some(Asked::Backup(_))) => Some(&asked.principal),
        _ => None,
    }
}

/// Reads the requests whose description contains `text`.
pub(super) async fn read(api: Arc<Api>, request: Request, text: &str) -> Answer {
    let name = |id: NodeId| {
        request.nodes.iter().find(|node| node.0 == id.0).map_or_else(|| id.to_string(), |node| node.1.clone())
    };
    let search = SearchAuditRequest { limit: REQUESTS_MAX, text: text.into(), ..Default::default() };
    let ask = |address| api.admin((address, None), search.clone(), search_audit);
    let replies = join_all(request.nodes.iter().map(|(.., address)| ask(address))).await;
    let mut page = Page::new(&search);
    let mut notes = Vec::new();
    for ((_, node, _), reply) in request.nodes.iter().zip(replies) {
        match reply {
            Ok(reply) => page.merge(reply, &name),
            Err(why) => notes.push((Tone::Bad, format!("those of {node} are missing: {why}"))),
        }
    }
    let mut all = page.finish().requests;
    all.reverse();
    // A backup asks for each group.
    all.dedup_by(|a, b| backup_by(a).is_some() && backup_by(a) == backup_by(b) && b.at_ms - a.at_ms < BACKUP_MS);
    let row = |seen: &Observation| {
        let Some(What::Operator(asked)) = &seen.what else { return None };
        let text = describe::operator_request(asked, &name)?;
        let row = Row::new(&asked.id).field("age", Value::Age(seen.at_ms)).field("at", Value::Time(seen.at_ms));
        let row =
            row.field("node", name(NodeId(seen.node))).field("user", &*asked.principal).field("from", &*asked.from);
        Some(row.field("request", text))
    };
    let state = format!("the last {REQUESTS_MAX} requests; `raftdeck audit` finds older ones");
    Ok(Table { notes, state, ..all.iter().filter_map(row).collect() })
}
