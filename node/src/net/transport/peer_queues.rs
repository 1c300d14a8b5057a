//! The queues of messages to peers, and the streams that empty them.
//!
//! There is a stream to every member, and to other nodes that must get an answer. Streams that are no longer used are
//! closed.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_platform::{address_book::AddressBook, cluster_time};
use raftdeck_raft::{Body, Envelope, GroupId, Membership, NodeId};
use raftdeck_replica::codec::message::encode;
use raftdeck_shared::{task, wire};
use tokio::{sync::mpsc, time::Instant};

use super::{Me, links::Links, sender};
use crate::handle::Handle;

/// Most queued messages for a peer.
const QUEUE_MAX: usize = 4096;

/// Streams to nodes that are not members are closed when unused for this long.
const IDLE_MAX: Duration = Duration::from_secs(5);

/// Most queued chunks for a peer, which requests one at a time for each group.
const CHUNKS_MAX: usize = 8;

/// The queues for one peer. Its senders end when this is dropped.
#[derive(Debug)]
struct Lanes {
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
    /// One for each group.
    handles: Arc<[Handle]>,
    peers: BTreeMap<NodeId, Lanes>,
    members: BTreeSet<NodeId>,
}

impl Outbox {
    /// Starts without streams.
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

    /// Opens a stream to every member of a new membership of group 1, which has all nodes.
    pub fn follow(&self, membership: &Membership) {
        let mut streams = self.lock();
        streams.book.follow(membership);
        streams.members = membership.members();
        for node in membership.members() {
            streams.lanes(node);
        }
    }

    /// Closes unused streams to nodes that are not members.
    pub fn close_idle(&self) {
        let Streams { peers, members, .. } = &mut *self.lock();
        peers.retain(|node, lanes| members.contains(node) || cluster_time::now() - lanes.used_at < IDLE_MAX);
    }

    /// Queues messages for sending. Never waits: messages for a full queue are dropped.
    pub fn send(&self, group: GroupId, messages: Vec<Envelope>) {
        for message in messages {
            if let Some(lanes) = self.lock().lanes(message.to) {
                lanes.used_at = cluster_time::now();
                let may_be_large = matches!(message.body, Body::SnapshotChunk(_) | Body::Repair(_));
                let queue = if may_be_large { &lanes.chunks } else { &lanes.messages };
                // A full queue means that the peer does not read; to Raft the message is lost.
                let _ = queue.try_send(encode(group, message));
            }
        }
    }
}

impl Streams {
    /// The queues for a peer; none if its address is unknown.
    fn lanes(&mut self, to: NodeId) -> Option<&mut Lanes> {
        let Streams { me, book, links, handles, peers, .. } = self;
        match peers.entry(to) {
            Entry::Occupied(lanes) => Some(lanes.into_mut()),
            Entry::Vacant(place) => {
                if to == me.node || book.find(to).is_none() {
                    return None;
                }
                let peer = || (to, Arc::clone(book));
                let (messages, waiting) = mpsc::channel(QUEUE_MAX);
                task::spawn(sender::run(me.clone(), peer(), Arc::clone(links), Arc::clone(handles), waiting));
                let (chunks, waiting) = mpsc::channel(CHUNKS_MAX);
                task::spawn(sender::run_chunks(me.clone(), peer(), Arc::clone(links), waiting));
                Some(place.insert(Lanes { used_at: cluster_time::now(), messages, chunks }))
            }
        }
    }
}
