//! `watches`: the keys that clients watch.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::join_all;
use raftdeck_cluster::snapshot::Node;
use raftdeck_shared::wire::{KeysSummary, SummarizeKeysRequest};
use serde::Serialize;

use super::rows::missing_if_truncated;
use crate::{
    command::{Roles, roles},
    failure::Failure,
    list::{Columns, Missing, Partial, Reader, Resource, Row, column},
};

#[derive(Clone, Debug, Args)]
pub struct Watches {}

impl Resource for Watches {
    const ROLES: Roles = roles::READERS;
    const COLUMNS: Columns = &[column("watched", 0), column("watchers", 0), column("by node", 0)];
    const JSON_FIELD: Option<&str> = Some("watches");
    type Report = Vec<Watched>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Watched>>, Failure> {
        let snapshot = reader.snapshot().await?;
        // Each node knows only its own watches, so ask every node that may have a replica of the group.
        let is_replica = |node: &&Node| snapshot.is_in(snapshot.group, node.id) != Some(false);
        let nodes = Vec::from_iter(snapshot.nodes.iter().filter(is_replica));
        let calls = nodes.iter().map(|node| {
            reader.admin((&node.api, reader.target.group), SummarizeKeysRequest {}, |mut admin, request| async move {
                admin.summarize_keys(request).await
            })
        });
        let replies = join_all(calls).await;
        let mut summaries = Vec::new();
        let mut missing = Vec::new();
        for (node, reply) in nodes.iter().zip(&replies) {
            match reply {
                Ok(summary) => summaries.push((&*node.name, summary)),
                Err(why) => missing.push(Missing::new(&node.name, why)),
            }
        }
        missing.extend(missing_if_truncated("watches", summaries.iter().any(|(_, summary)| summary.more_watchers > 0)));
        Ok(Partial { found: Watched::of_all(summaries), missing })
    }

    fn rows(watches: &Self::Report) -> Vec<Row> {
        watches.iter().map(Watched::row).collect()
    }
}

/// A key range that clients watch. Watches are local to each node, so we also count them per node.
#[derive(Debug, Serialize)]
pub struct Watched {
    watched: String,
    watchers: u64,
    by_node: BTreeMap<String, u64>,
}

impl Watched {
    /// Merges the watches from pairs of node name and summary.
    pub fn of_all<'a>(summaries: impl IntoIterator<Item = (&'a str, &'a KeysSummary)>) -> Vec<Watched> {
        let mut ranges: BTreeMap<&str, BTreeMap<String, u64>> = BTreeMap::new();
        for (node, summary) in summaries {
            for row in &summary.watches {
                ranges.entry(&row.span).or_default().insert(node.to_owned(), row.watchers);
            }
        }
        let all = ranges.into_iter().map(|(span, by_node)| Watched {
            watched: span.to_owned(),
            watchers: by_node.values().copied().fold(0, u64::saturating_add),
            by_node,
        });
        all.collect()
    }

    pub fn row(&self) -> Row {
        let nodes = Vec::from_iter(self.by_node.iter().map(|(node, watchers)| format!("{watchers} on {node}")));
        Row::new(&self.watched)
            .name("watched", &self.watched)
            .field("watchers", self.watchers)
            .field("by node", nodes.join(", "))
    }
}
