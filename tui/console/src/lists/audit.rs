//! The last requests of operators, from the audit logs of all nodes, newest first.

use std::{cmp::Reverse, sync::Arc};

use futures_util::future::join_all;
use raftdeck_shared::{
    describe,
    ids::NodeId,
    operations::roles::READERS,
    wire::{AuditRequest, Observation, observation::What, operator_request::Request as Asked},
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
    read: Some(|api, request| Box::pin(read(api, request, |_| true))),
    roles: READERS,
    ..List::PLAIN
};

/// Of each node.
const REQUESTS_MAX: u32 = 200;

/// Requests for copies within this time are one backup.
const BACKUP_MS: u64 = 2_000;

pub(super) fn backup_by(seen: &Observation) -> Option<&str> {
    match &seen.what {
        Some(What::Operator(asked)) if matches!(asked.request, Some(Asked::Backup(_))) => Some(&asked.principal),
        _ => None,
    }
}

pub(super) async fn read(api: Arc<Api>, request: Request, is_wanted: fn(&Observation) -> bool) -> Answer {
    let ask = |address| {
        api.admin((address, None), AuditRequest { limit: REQUESTS_MAX }, |mut admin, request| async move {
            admin.audit(request).await
        })
    };
    let replies = join_all(request.nodes.iter().map(|(.., address)| ask(address))).await;
    let (mut all, mut notes) = (Vec::new(), Vec::new());
    for ((_, name, _), reply) in request.nodes.iter().zip(replies) {
        match reply {
            Ok(reply) => all.extend(reply.requests),
            Err(why) => notes.push((Tone::Bad, format!("those of {name} are missing: {why}"))),
        }
    }
    all.sort_by_key(|seen| Reverse(seen.at_ms));
    // A backup asks for each group.
    all.dedup_by(|a, b| backup_by(a).is_some() && backup_by(a) == backup_by(b) && b.at_ms - a.at_ms < BACKUP_MS);
    let name = |id: NodeId| {
        request.nodes.iter().find(|node| node.0 == id.0).map_or_else(|| id.to_string(), |node| node.1.clone())
    };
    let row = |seen: &Observation| {
        let Some(What::Operator(asked)) = &seen.what else { return None };
        let text = describe::request(asked.request.as_ref()?, &name);
        let row = Row::new(&format!("{} {} {} {text}", seen.at_ms, seen.node, asked.from))
            .field("age", Value::Age(seen.at_ms))
            .field("at", Value::Time(seen.at_ms));
        let row =
            row.field("node", name(NodeId(seen.node))).field("user", &*asked.principal).field("from", &*asked.from);
        is_wanted(seen).then(|| row.field("request", text))
    };
    let state = format!("the last {REQUESTS_MAX} requests to each of {} nodes", request.nodes.len());
    Ok(Table { notes, state, ..all.iter().filter_map(row).collect() })
}
