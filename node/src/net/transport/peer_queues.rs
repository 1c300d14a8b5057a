//! The outgoing message queues for each peer, and the streams that drain them.
//!
//! We keep a stream open to every member. Streams to other nodes are opened on demand, and closed when idle.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_platform::address_book::AddressBook;
use raftdeck_raft::{Body, Envelope, GroupId, Membership, NodeId};
use raftdeck_replica::codec::message::encode;
use raftdeck_shared::{cluster_time, task, wire};
use tokio::{sync::mpsc, time::Instant};

use super::{Me, links::Links, sender};
use crate::handle::Handle;

/// Maximum number of messages queued per peer.
const QUEUE_MAX: usize = 4096;

/// Streams to nodes that are not members are closed when unused for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum number of snapshot chunks queued per peer. This fits the window of one large snapshot, and the small
/// snapshots of other groups beside it.
const CHUNKS_MAX: usize = 32;

/// The queues for one peer. Dropping this stops the peer's sender tasks.
#[derive(Debug)]
struct PeerQueues {
    used_at: Instant,
    messages: mpsc::Sender<wire::RaftMessage>,
    chunks: mpsc::Sender<wire::RaftMessage>,
}

/// Sends messages to peers. Clones share the streams.
#[derive(Clone, Debug)]
pub struct Outbox(Arc<Mutex<Streams>>);

#[derive(Debug)]
struct Streams {
    me: Me,
    book: Arc<AddressBook>,
    links: Arc<Links>,
    /// A handle to each group's replica.
    handles: Arc<[Handle]>,
    peers: BTreeMap<NodeId, PeerQueues>,
    members: BTreeSet<NodeId>,
}

impl Outbox {
    #[must_use]
    pub fn new(me: Me, book: Arc<AddressBook>, links: Arc<Links>, handles: Arc<[Handle]>) -> Outbox {
        Outbox(Arc::new(Mutex::new(Streams {
            me,
            book,
            links,
            handles,
            peers: BTreeMap::new(),
            members: BTreeSet::new(),
        })))
    }

    fn lock(&self) -> MutexGuard<'_, Streams> {
        self.0.lock().expect("no holder panics")
    }

    /// Opens a stream to every member. `membership` must be group 1's, which includes all nodes.
    pub fn follow(&self, membership: &Membership) {
        let mut streams = self.lock();
        streams.book.update_members(membership);
        streams.members = membership.members();
        for node in membership.members() {
            streams.queues(node);
        }
    }

    /// Closes unused streams to nodes that are not members.
    pub fn close_idle(&self) {
        let Streams { peers, members, .. } = &mut *self.lock();
        peers.retain(|node, queues| members.contains(node) || cluster_time::now() - queues.used_at < IDLE_TIMEOUT);
    }

    /// Queues messages for sending, without blocking. Messages are dropped if the queue is full.
    pub fn send(&self, group: GroupId, messages: Vec<Envelope>) {
        for message in messages {
            if let Some(queues) = self.lock().queues(message.to) {
                queues.used_at = cluster_time::now();
                let may_be_large = matches!(message.body, Body::SnapshotChunk(_) | Body::Repair(_));
                let queue = if may_be_large { &queues.chunks } else { &queues.messages };
                // A full queue means that the peer is not reading. Raft treats the message as lost.
                let _ = queue.try_send(encode(group, message));
            }
        }
    }
}

impl Streams {
    /// Returns a peer's queues, starting its sender tasks if needed. Returns `None` if its address is unknown.
    fn queues(&mut self, to: NodeId) -> Option<&mut PeerQueues> {
        let Streams { me, book, links, handles, peers, .. } = self;
        match peers.entry(to) {
            Entry::Occupied(queues) => Some(queues.into_mut()),
            Entry::Vacant(vacant) => {
                if to == me.node || book.find(to).is_none() {
                    return None;
                }
                let peer = || (to, Arc::clone(book));
                let (messages, receiver) = mpsc::channel(QUEUE_MAX);
                task::spawn(sender::run(me.clone(), peer(), Arc::clone(links), Arc::clone(handles), receiver));
                let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
                task::spawn(sender::run_chunks(me.clone(), peer(), Arc::clone(links), receiver));
                Some(vacant.insert(PeerQueues { used_at: cluster_time::now(), messages, chunks }))
            }
        }
    }
}
