//! The connections that lists use to read from the cluster.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::join_all;
use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{self, Channel, Client, ClientError},
    cluster_time,
    groups::GroupSet,
    ids::{GroupId, NodeId},
    wire::admin_client::AdminClient,
};
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use crate::{
    connect::{CALL_TIMEOUT, Target, one_node::for_group},
    failure::Failure,
};

/// Returns the name of a node.
pub type NameOf<'a> = &'a dyn Fn(NodeId) -> String;

/// The result of a read that some groups or nodes may not have answered.
#[derive(Debug)]
pub struct Partial<T> {
    pub found: T,
    pub missing: Vec<Missing>,
}

/// A source of rows that could not be read, and the reason.
#[derive(Debug)]
pub struct Missing {
    /// A group, such as `g3`, or the name of a node.
    pub source: String,
    pub why: String,
}

impl Missing {
    pub(crate) fn new(source: &impl ToString, why: &str) -> Missing {
        Missing { source: source.to_string(), why: why.to_owned() }
    }
}

impl fmt::Display for Missing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the rows of {} are missing: {}", self.source, self.why)
    }
}

impl<T> Partial<T> {
    pub fn complete(found: T) -> Partial<T> {
        Partial { found, missing: Vec::new() }
    }

    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Partial<U> {
        Partial { found: convert(self.found), missing: self.missing }
    }
}

/// Reads from a cluster on behalf of a list. It caches connections and the snapshot of the nodes' statuses.
#[derive(Clone, Debug)]
pub struct Reader {
    pub target: Arc<Target>,
    pub client: Arc<Client>,
    /// The timeout of one call.
    pub timeout: Duration,
    channels: Arc<Mutex<BTreeMap<String, Channel>>>,
    /// Fetched from all nodes on first use, unless the caller supplies a snapshot, as the console does.
    snapshot: OnceCell<Arc<Snapshot>>,
}

impl Reader {
    pub fn new(target: Target, client: Client, timeout: Duration) -> Reader {
        Reader {
            target: Arc::new(target),
            client: Arc::new(client),
            timeout,
            channels: Arc::default(),
            snapshot: OnceCell::new(),
        }
    }

    /// Creates a reader for an interactive command.
    pub fn of(target: &Target) -> Result<Reader, Failure> {
        Ok(Reader::new(target.clone(), target.interactive_client()?, CALL_TIMEOUT))
    }

    /// Returns a reader that shares these connections but uses the given snapshot.
    pub fn with_snapshot(&self, snapshot: Arc<Snapshot>) -> Reader {
        Reader { snapshot: snapshot.into(), ..self.clone() }
    }

    pub async fn snapshot(&self) -> Result<&Snapshot, Failure> {
        Ok(self.snapshot.get_or_try_init(|| async { self.target.snapshot().await.map(Arc::new) }).await?)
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

    /// Like [`Reader::admin`], but returns the gRPC status as the error.
    pub(crate) async fn admin_status<M, T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        (address, group): (&str, Option<GroupId>),
        message: M,
        call: impl FnOnce(AdminClient<Channel>, Request<M>) -> F,
    ) -> Result<T, Status> {
        let admin = client::admin(self.channel(address).map_err(Status::unauthenticated)?);
        let reply = Box::pin(call(admin, for_group(Request::new(message), group)));
        let timed_out = || Status::deadline_exceeded(format!("no answer within {} s", self.timeout.as_secs()));
        cluster_time::timeout(self.timeout, reply).await.ok_or_else(timed_out)?.map(Response::into_inner)
    }

    /// Returns the cached connection to a node, creating it on first use.
    pub fn channel(&self, address: &str) -> Result<Channel, String> {
        let mut channels = self.channels.lock().expect("no holder panics");
        if !channels.contains_key(address) {
            channels.insert(address.to_owned(), self.target.credentials.channel(address).map_err(|e| e.to_string())?);
        }
        Ok(channels[address].clone())
    }

    /// Reads all groups through a single node. If some group has no leader, falls back to reading the other groups
    /// separately.
    pub(crate) async fn read_all_groups<T: Default, F: Future<Output = Result<T, ClientError>>>(
        &self,
        read: impl Fn(Arc<Client>, Duration) -> F,
        append: fn(&mut T, T),
    ) -> Result<Partial<T>, Failure> {
        // Try a single request first, unless we already know that some group has no leader.
        if self.snapshot.get().is_none_or(|snapshot| leaderless(snapshot).is_empty()) {
            let error = match read(Arc::clone(&self.client), self.timeout).await {
                Ok(found) => return Ok(Partial::complete(found)),
                Err(error) => error,
            };
            // Reading the groups separately does not help if the request was refused, or if there is only one group.
            if matches!(error, ClientError::Refused { .. })
                || !self.snapshot().await.is_ok_and(|snapshot| snapshot.group_count() > 1)
            {
                return Err(error.into());
            }
        }
        self.read_each_group(read, append).await
    }

    /// Reads each group separately, and reports the groups that fail as missing.
    pub(crate) async fn read_each_group<T: Default, F: Future<Output = Result<T, ClientError>>>(
        &self,
        read: impl Fn(Arc<Client>, Duration) -> F,
        append: fn(&mut T, T),
    ) -> Result<Partial<T>, Failure> {
        let snapshot = self.snapshot().await?;
        let (leaderless, with_leader): (Vec<GroupId>, Vec<GroupId>) =
            GroupSet::all(snapshot.group_count()).iter().partition(|group| leaderless(snapshot).contains(group));
        let missing = leaderless.iter().map(|group| Missing::new(group, "it has no leader")).collect();
        let mut all = Partial { found: T::default(), missing };
        let reads =
            Vec::from_iter(with_leader.iter().map(|group| read(Arc::new(self.client.in_group(*group)), self.timeout)));
        for (group, reply) in with_leader.iter().zip(join_all(reads).await) {
            match reply {
                Ok(rows) => append(&mut all.found, rows),
                Err(error) => all.missing.push(Missing { source: group.to_string(), why: error.to_string() }),
            }
        }
        Ok(all)
    }
}

/// Returns the leaderless groups, which a read skips. If the cluster has only one group there is nothing else to show,
/// so we wait for the election instead.
fn leaderless(snapshot: &Snapshot) -> Vec<GroupId> {
    if snapshot.group_count() == 1 {
        return Vec::new();
    }
    snapshot.health.groups().iter().filter(|group| group.leader.is_none()).map(|group| group.id).collect()
}
