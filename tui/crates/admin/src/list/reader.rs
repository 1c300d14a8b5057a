//! The connections through which objects are read.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use raftdeck_cluster::health::{Health, groups::Group};
use raftdeck_shared::{
    client::{self, Channel, Client, ClientError},
    groups::GroupSet,
    ids::{GroupId, NodeId},
    wire::admin_client::AdminClient,
};
use serde_json::Value;
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use crate::{
    connect::{CALL_TIMEOUT, Target, View, one_node::for_group},
    failure::Failure,
    out::Out,
};

/// Returns the name of a node.
pub type NameOf<'a> = &'a dyn Fn(NodeId) -> String;

/// What a read has found, and whose part of it is missing.
#[derive(Debug)]
pub struct Partial<T> {
    pub found: T,
    pub missing: Vec<Missing>,
}

#[derive(Debug)]
pub struct Missing {
    /// A group, such as `g3`, or the name of a node.
    pub source: String,
    pub why: String,
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the rows of {} are missing: {}", self.source, self.why)
    }
}

impl<T> Partial<T> {
    /// Prints what was found. If a part is missing it then fails, so that no script takes the rest for all.
    pub fn print(&self, out: &Out, mut json: Value, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.missing.is_empty() {
            return out.print(&json, text);
        }
        json["unavailable"] = self.missing.iter().map(|missing| missing.source.clone()).collect();
        out.print(&json, text)?;
        Err(Vec::from_iter(self.missing.iter().map(Missing::to_string)).join("; ").into())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    pub id: Option<NodeId>,
    pub name: String,
    pub api: String,
    pub answers: bool,
}

/// Which node to ask for what.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Routes {
    pub nodes: Vec<Contact>,
    /// For each group its leader, or else a replica that answers.
    servers: Vec<Option<NodeId>>,
    leaderless: Vec<GroupId>,
}

impl Routes {
    pub fn new(nodes: Vec<Contact>, health: &Health, most_applied: Option<NodeId>) -> Routes {
        // Without another group whose rows could be shown meanwhile, a read waits for the election.
        if !health.has_several_groups() || most_applied.is_none() {
            return Routes { nodes, servers: vec![most_applied], leaderless: Vec::new() };
        }
        let groups = health.groups();
        let answers = |id: &NodeId| nodes.iter().any(|node| node.id == Some(*id) && node.answers);
        let server =
            |group: &Group| group.leader.iter().chain(group.replicas.difference(&group.missing)).copied().find(answers);
        let servers = groups.iter().map(server).collect();
        let leaderless = groups.iter().filter(|group| group.leader.is_none()).map(|group| group.id).collect();
        Routes { nodes, servers, leaderless }
    }

    pub fn of(view: &View) -> Routes {
        // No read is incomplete for lack of a node that has left.
        let nodes = view.rows.iter().filter(|row| row.status.is_some() || !view.is_removed(row)).map(|row| Contact {
            id: row.id().map(NodeId),
            name: row.name(),
            api: row.member.api.clone(),
            answers: row.status.is_some(),
        });
        Routes::new(nodes.collect(), &view.health(), view.most_applied().map(|status| NodeId(status.node)))
    }

    pub fn group_count(&self) -> usize {
        self.servers.len().max(1)
    }

    pub fn server(&self, group: GroupId) -> Result<&Contact, String> {
        let id = self.servers.get(group.position()).copied().flatten();
        let node = self.nodes.iter().find(|node| node.answers && id.is_some() && node.id == id);
        node.ok_or_else(|| format!("no replica of group {} answers", group.0))
    }

    pub fn name(&self, id: NodeId) -> String {
        self.nodes.iter().find(|node| node.id == Some(id)).map_or_else(|| id.to_string(), |node| node.name.clone())
    }
}

#[derive(Clone, Debug)]
pub struct Reader {
    pub target: Arc<Target>,
    pub client: Arc<Client>,
    /// The timeout of one call.
    pub timeout: Duration,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
    /// The console knows them. A command asks all nodes for them when it first needs them.
    routes: OnceCell<Routes>,
}

impl Reader {
    pub fn new(target: Target, client: Client, timeout: Duration) -> Reader {
        Reader {
            target: Arc::new(target),
            client: Arc::new(client),
            timeout,
            channels: Arc::default(),
            routes: OnceCell::new(),
        }
    }

    /// Returns the reader for a command that an operator waits for.
    pub fn of(target: &Target) -> Result<Reader, Failure> {
        Ok(Reader::new(target.clone(), target.client_of_caller()?, CALL_TIMEOUT))
    }

    /// Returns a reader with the same connections.
    pub fn with_routes(&self, routes: Routes) -> Reader {
        Reader { routes: routes.into(), ..self.clone() }
    }

    pub async fn routes(&self) -> Result<&Routes, Failure> {
        self.routes.get_or_try_init(|| async { Ok(Routes::of(&View::gather(&self.target).await.reached()?)) }).await
    }

    /// Calls the admin service of one node.
    pub async fn admin<M, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        to: (&str, Option<GroupId>),
        message: M,
        call: impl FnOnce(AdminClient<Channel>, Request<M>) -> F,
    ) -> Result<T, String> {
        self.admin_status(to, message, call).await.map_err(|status| client::describe(&status))
    }

    pub(crate) async fn admin_status<M, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        (address, group): (&str, Option<GroupId>),
        message: M,
        call: impl FnOnce(AdminClient<Channel>, Request<M>) -> F,
    ) -> Result<T, Status> {
        let admin = client::admin(self.channel(address).map_err(Status::unauthenticated)?);
        let reply = tokio::time::timeout(self.timeout, call(admin, for_group(Request::new(message), group))).await;
        let silent = |_| Status::deadline_exceeded(format!("no answer within {} s", self.timeout.as_secs()));
        reply.map_err(silent)?.map(Response::into_inner)
    }

    pub fn channel(&self, address: &str) -> Result<Channel, String> {
        let mut channels = self.channels.lock().expect("no holder panics");
        if !channels.contains_key(address) {
            channels.insert(address.to_owned(), self.target.credentials.channel(address).map_err(|e| e.to_string())?);
        }
        Ok(channels[address].clone())
    }

    /// Lets one node read all groups. If a group has no leader, reads each of the others instead.
    pub(crate) async fn of_all_groups<T: Default, F: Future<Output = Result<T, ClientError>>>(
        &self,
        read: impl Fn(Arc<Client>, Duration) -> F,
        append: fn(&mut T, T),
    ) -> Result<Partial<T>, Failure> {
        if self.routes.get().is_none_or(|routes| routes.leaderless.is_empty()) {
            let error = match read(Arc::clone(&self.client), self.timeout).await {
                Ok(found) => return Ok(Partial { found, missing: Vec::new() }),
                Err(error) => error,
            };
            if matches!(error, ClientError::Refused { .. })
                || !self.routes().await.is_ok_and(|routes| routes.group_count() > 1)
            {
                return Err(error.into());
            }
        }
        self.of_each_group(read, append).await
    }

    /// Asks each group by itself.
    pub(crate) async fn of_each_group<T: Default, F: Future<Output = Result<T, ClientError>>>(
        &self,
        read: impl Fn(Arc<Client>, Duration) -> F,
        append: fn(&mut T, T),
    ) -> Result<Partial<T>, Failure> {
        let routes = self.routes().await?;
        let (leaderless, led): (Vec<GroupId>, Vec<GroupId>) =
            GroupSet::all(routes.group_count()).iter().partition(|group| routes.leaderless.contains(group));
        let missing = leaderless
            .iter()
            .map(|group| Missing { source: group.to_string(), why: "it has no leader".to_owned() })
            .collect();
        let mut all = Partial { found: T::default(), missing };
        let reads = Vec::from_iter(led.iter().map(|group| read(Arc::new(self.client.in_group(*group)), self.timeout)));
        for (group, reply) in led.iter().zip(join_all(reads).await) {
            match reply {
                Ok(part) => append(&mut all.found, part),
                Err(error) => all.missing.push(Missing { source: group.to_string(), why: error.to_string() }),
            }
        }
        Ok(all)
    }
}
