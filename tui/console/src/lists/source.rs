//! Where the rows of a list come from: the cluster, or what the console has.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use raftdeck_control::{
    cluster::{Target, one_node::for_group},
    failure::Failure,
};
use raftdeck_shared::{
    client::{Channel, Client, admin, describe},
    ids::GroupId,
    wire::{ListReply, admin_client::AdminClient},
};
use tonic::{Response, Status};

use super::{commands::Output, row::Table};
use crate::world::{World, filter::Filter};

/// Time limit of one call.
pub(crate) const CALL_MAX: Duration = Duration::from_secs(3);

/// A search that has taken this long returns what it has.
pub(super) const SEARCH_MAX: Duration = Duration::from_millis(700);

pub(crate) type Read = fn(Arc<Api>, Request) -> BoxFuture<'static, Answer>;
pub(super) type Answer = Result<Table, Failure>;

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
    /// The nodes that answer, each with its number, name and address.
    pub(crate) nodes: Vec<(u64, String, String)>,
    /// For each group the address of its leader, or else of a replica.
    pub(crate) servers: Vec<Option<String>>,
    /// That of the last [`Table`], if this request continues its search.
    pub(crate) so_far: Option<Arc<ListReply>>,
}

impl Request {
    pub(super) fn server(&self, group: GroupId) -> Result<&str, String> {
        let server = self.servers.get(group.position()).and_then(Option::as_deref);
        server.ok_or_else(|| format!("no replica of {group} answers"))
    }

    pub(super) fn group(&self) -> GroupId {
        self.query.group.unwrap_or(GroupId::FIRST)
    }
}

/// The connections to a cluster.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) target: Target,
    pub(super) client: Client,
    channels: Mutex<BTreeMap<String, Channel>>,
}

impl Api {
    pub(crate) fn new(target: Target) -> Result<Api, Failure> {
        let client = Client::with_credentials(target.credentials.clone(), target.addresses())?;
        Ok(Api { target, client, channels: Mutex::default() })
    }

    /// Calls the admin service of one node.
    pub(crate) async fn admin<M, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        (address, group): (&str, Option<GroupId>),
        message: M,
        call: impl FnOnce(AdminClient<Channel>, tonic::Request<M>) -> F,
    ) -> Result<T, String> {
        let channel = self.channel(address)?;
        let reply =
            tokio::time::timeout(CALL_MAX, call(admin(channel), for_group(tonic::Request::new(message), group))).await;
        let reply = reply.map_err(|_| format!("no answer within {} s", CALL_MAX.as_secs()))?;
        reply.map(Response::into_inner).map_err(|status| describe(&status))
    }

    fn channel(&self, address: &str) -> Result<Channel, String> {
        let mut channels = self.channels.lock().expect("no holder panics");
        if !channels.contains_key(address) {
            channels.insert(address.to_owned(), self.target.credentials.channel(address).map_err(|e| e.to_string())?);
        }
        Ok(channels[address].clone())
    }
}
