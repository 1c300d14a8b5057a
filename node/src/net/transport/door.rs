//! Every call to another node's API leaves through the [`Door`]. It names this node as the caller, applies the injected
//! faults to the connection, and chooses the connection for a forwarded request.

use std::{iter, sync::Arc, time::Duration};

use raftdeck_platform::{address_book::AddressBook, faults::Faults};
use raftdeck_raft::{GroupId, NodeId};
use raftdeck_shared::{
    calls::CALLS_MAX,
    client::{Carrier, Channel, Client, ClientError, ClusterCredentials, Dial, Forwarded, Forwarding, admin},
    wire::{admin_client::AdminClient, answer::Outcome},
};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::passage::FaultyPassage;

/// The number of extra streams per node for long polls. Each has its own connection.
const EXTRA_LANES: usize = 16;

/// Larger reads use a separate RPC, so that they do not delay other calls on the stream.
const STREAMED_BYTES_MAX: usize = 64 << 10;

/// How long a forwarded request may take.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Timeouts {
    /// The time to find the leader.
    pub(crate) leader: Duration,
    /// The extra time for the leader to answer.
    pub(crate) answer: Duration,
    /// How long the request asks the leader to wait, if it is a long poll.
    pub(crate) wait: Duration,
}

impl Timeouts {
    pub(crate) fn within(leader: Duration) -> Timeouts {
        Timeouts { leader, ..Timeouts::default() }
    }
}

/// One stream to each node, with a limit on the number of calls outstanding on those streams.
#[derive(Debug)]
struct Lane {
    connections: Arc<Forwarding>,
    permits: Semaphore,
}

impl Lane {
    fn try_acquire(&self) -> Option<(&Forwarding, SemaphorePermit<'_>)> {
        Some((&self.connections, self.permits.try_acquire().ok()?))
    }
}

#[derive(Debug)]
pub struct Door {
    credentials: ClusterCredentials,
    /// The API addresses to try, beginning with our own, since this node knows the leader.
    addresses: Vec<String>,
    book: Arc<AddressBook>,
    shared: Arc<Forwarding>,
    /// For long polls with their own RPC, so that they cannot use up all HTTP/2 streams of `shared`.
    for_long_polls: Forwarding,
    /// The first lane for long polls uses the streams of `shared`, so it must leave room for other calls.
    long_polls: Vec<Lane>,
    /// Also uses the streams of `shared`. A busy peer might refuse a new connection.
    reads: Lane,
}

impl Door {
    pub(crate) fn new(
        node: NodeId,
        credentials: ClusterCredentials,
        addresses: Vec<String>,
        book: Arc<AddressBook>,
        faults: Arc<Faults>,
    ) -> Result<Door, ClientError> {
        let credentials = credentials.through(Arc::new(FaultyPassage { node, book: Arc::clone(&book), faults }));
        let connect = || Forwarding::new(credentials.clone(), addresses.clone());
        let shared = Arc::new(connect()?);
        let lane = |connections, calls_max| Lane { connections, permits: Semaphore::new(calls_max) };
        let mut long_polls = vec![lane(Arc::clone(&shared), CALLS_MAX / 4)];
        for connections in iter::repeat_with(connect).take(EXTRA_LANES) {
            // Leave headroom: a cancelled call frees its permit at once, but stays on the stream until it is answered.
            long_polls.push(lane(Arc::new(connections?), CALLS_MAX * 7 / 8));
        }
        let reads = lane(Arc::clone(&shared), CALLS_MAX / 2);
        Ok(Door { for_long_polls: connect()?, credentials, addresses, book, shared, long_polls, reads })
    }

    /// Creates a client with its own connections, for calls that this node makes in a session or on its own behalf.
    pub(crate) fn client(&self) -> Client {
        self.credentials.client(self.addresses.clone()).expect("`new` has checked the addresses")
    }

    /// Like [`Door::client`], but starts from other addresses. Returns `None` if there are none.
    pub(crate) fn client_of(&self, addresses: Vec<String>) -> Option<Client> {
        self.credentials.client(addresses).ok()
    }

    /// Connects to one node. Also returns the time to allow for a call, which grows with the round trip.
    pub(crate) async fn admin(&self, node: NodeId, within: Duration) -> Option<(AdminClient<Channel>, Duration)> {
        let dial = Dial::within(within).to(node, self.book.is_remote_allowed());
        let (channel, round_trip) = self.credentials.connect(&self.book.find(node)?.api, dial).await.ok()?;
        Some((admin(channel), dial.limit(round_trip.unwrap_or_default())))
    }

    /// Forwards a request to a group's leader, and tries `leader` first. Uses a shared stream if one has room.
    pub(crate) async fn forward(
        &self,
        group: GroupId,
        leader: Option<NodeId>,
        forwarded: Forwarded<'_>,
        timeouts: Timeouts,
    ) -> Result<Outcome, ClientError> {
        let is_long_poll = !timeouts.wait.is_zero();
        let on_stream = |(connections, permit)| (connections, Some(permit));
        let stream = match forwarded {
            Forwarded::LargeRead(_) => None,
            Forwarded::SmallRead(read) if read.message.len() > STREAMED_BYTES_MAX => None,
            // Fill the lanes in order, so that calls are batched into as few frames as possible.
            _ if is_long_poll => self.long_polls.iter().find_map(Lane::try_acquire).map(on_stream),
            Forwarded::SmallRead(_) => self.reads.try_acquire().map(on_stream),
            Forwarded::Operation(..) | Forwarded::KeysRead(_) => Some((&*self.shared, None)),
        };
        let (connections, carrier) = match &stream {
            Some((connections, _permit)) => (*connections, Carrier::SharedStream),
            None if is_long_poll => (&self.for_long_polls, Carrier::OwnRpc),
            None => (&*self.shared, Carrier::OwnRpc),
        };
        let address = leader.and_then(|leader| self.book.find(leader)).map(|leader| leader.api);
        let grace = timeouts.answer + timeouts.wait;
        connections.send((group, address.as_deref()), forwarded, carrier, (timeouts.leader, grace)).await
    }
}
