//! Where the rows of a list come from: the cluster, or what the console has.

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

/// Time limit of one call.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(3);

/// A search that has taken this long returns what it has.
pub(super) const SEARCH_MAX: Duration = Duration::from_millis(700);

pub(crate) type Read = fn(Reader, Request) -> BoxFuture<'static, Answer>;
pub(super) type Answer = Result<Table, Failure>;

/// Reads a list in the same way as its command does.
pub(super) async fn read_resource<R: Resource>(resource: R, reader: Reader) -> Answer {
    let read = resource.read(&reader).await?;
    Ok(Table::from_iter(R::rows(&read.found)).without(&read.missing))
}

pub(crate) struct Known<'a> {
    pub(crate) world: &'a World,
    pub(crate) outputs: &'a [Output],
}

/// What is asked for. An answer is shown only while that stays the same.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Query {
    /// A source may apply it; the console does so in any case, unless it is a query for jobs.
    pub(crate) filter: Filter,
    /// The id of a row, or the `next` of a table; empty for the first page. For details, the id of their row.
    pub(crate) from: String,
    /// See [`Scope`](super::declaration::Scope).
    pub(crate) group: Option<GroupId>,
    pub(crate) node: String,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Request {
    pub(crate) query: Query,
    pub(crate) snapshot: Arc<Snapshot>,
    /// That of the last [`Table`], if this request continues its search.
    pub(crate) so_far: Option<Arc<ListReply>>,
}

impl Request {
    pub(super) fn group(&self) -> GroupId {
        self.query.group.unwrap_or(GroupId::FIRST)
    }
}
