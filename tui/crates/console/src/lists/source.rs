//! The data sources of a list: requests to the cluster, or data that the console already has.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
pub(crate) use raftdeck_admin::list::Reader;
use raftdeck_admin::{failure::Failure, list::Resource};
use raftdeck_cluster::{
    snapshot::Snapshot,
    world::{World, events::filter::Filter},
};
use raftdeck_shared::{ids::GroupId, wire::ListReply};

use super::{commands::Output, row::Table};

pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(3);

/// After this long, a search returns what it has found so far.
pub(super) const SEARCH_TIME_SLICE: Duration = Duration::from_millis(700);

/// A function that reads a list's rows, count or details from the cluster.
pub(crate) type Read = fn(Reader, Request) -> BoxFuture<'static, Answer>;
pub(super) type Answer = Result<Table, Failure>;

/// Reads a list in the same way as the CLI command that prints it.
pub(super) async fn read_resource<R: Resource>(resource: R, reader: Reader) -> Answer {
    let read = resource.read(&reader).await?;
    Ok(Table::from_iter(R::rows(&read.found)).with_read_failures(&read.missing))
}

/// The data that the console already has: the state of the cluster, and the outputs of its own commands.
pub(crate) struct LocalData<'a> {
    pub(crate) world: &'a World,
    pub(crate) outputs: &'a [Output],
}

/// What a list asks its source for. An answer is only shown while the query is unchanged.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// The source may apply this filter. The console applies it again anyway, unless it is a job query.
    pub(crate) filter: Filter,
    /// Where the page starts: a row id, a table's `next`, or empty for the first page. For details, the row's id.
    pub(crate) from: String,
    /// The selected group and node, if the list's [`Scope`](super::declaration::Scope) depends on them.
    pub(crate) group: Option<GroupId>,
    pub(crate) node: String,
}

/// A query, with the context needed to run it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Request {
    pub(crate) query: Query,
    pub(crate) snapshot: Arc<Snapshot>,
    /// The previous [`Table`]'s `partial_reply`, if this request continues its search.
    pub(crate) partial_reply: Option<Arc<ListReply>>,
}

impl Request {
    pub(super) fn group(&self) -> GroupId {
        self.query.group.unwrap_or(GroupId::FIRST)
    }
}
