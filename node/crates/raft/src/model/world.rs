//! The state of a whole group in the model, and the events that can change it.

use std::{
    fmt,
    hash::{DefaultHasher, Hash, Hasher},
    ops::Deref,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use bytes::Bytes;
use stateright::{Model, Property};

use super::{
    bounds::{Bounds, EventCounts, Prelude, Reached, storage},
    host::{Disk, Host, State},
    invariants::{History, Invariant},
};
use crate::{Body, Envelope, Index, NodeId, RoleKind, StorageId};

/// A value that many states share and that is hashed only once.
pub(super) struct Shared<T>(Arc<(u64, T)>);

impl<T: Hash> Shared<T> {
    fn new(value: T) -> Shared<T> {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        Shared(Arc::new((hasher.finish(), value)))
    }
}

impl<T: fmt::Debug> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.1.fmt(f)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Shared<T> {
        Shared(Arc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0.1
    }
}

impl<T: PartialEq> PartialEq for Shared<T> {
    fn eq(&self, other: &Shared<T>) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || *self.0 == *other.0
    }
}

impl<T: Eq> Eq for Shared<T> {}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.0.hash(state);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Action {
    /// A message arrives; with `copy`, it may arrive again.
    Deliver {
        envelope: Shared<Envelope>,
        copy: bool,
    },
    Lose(Shared<Envelope>),
    /// A vote request arrives at a node that has not heard its leader for the shortest election timeout.
    DeliverLate(Shared<Envelope>),
    /// A write completes.
    Complete(NodeId),
    /// The election timer of a node expires; a leader has heard no majority for too long.
    TimeOut(NodeId),
    /// One tick passes on a leader.
    Heartbeat(NodeId),
    /// The node loses its memory and restarts.
    Crash(NodeId),
    /// The node restarts, and its disk has lost the entries after this index.
    Damage(NodeId, Index),
    /// The node restarts with an empty disk.
    Wipe(NodeId),
    /// The node restarts with a compacted log and no state machine.
    LoseState(NodeId),
    DropState(NodeId),
    Compact(NodeId),
    ReceiveSnapshot(NodeId),
    BreakLink(NodeId, NodeId),
    Propose(NodeId),
    Change(NodeId),
    Transfer(NodeId, NodeId),
    Read(NodeId),
}

/// The state of the whole group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    hosts: Vec<Shared<Host>>,
    /// The messages in flight, sorted by link and then by the order of sending.
    network: Vec<Shared<Envelope>>,
    /// How many events of each kind have happened so far.
    counts: EventCounts,
    history: Shared<History>,
    /// The invariant that this state violates, if any. The exploration does not continue from such a state.
    pub(super) broken: Option<Invariant>,
}

impl World {
    fn host(&self, node: NodeId) -> &Host {
        &self.hosts[position_of(node)]
    }

    fn ids(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.hosts.len() as u64).map(NodeId)
    }

    fn leaders(&self) -> impl Iterator<Item = NodeId> {
        self.hosts.iter().filter(|h| h.raft.role() == RoleKind::Leader).map(|h| h.raft.id())
    }

    /// Returns a copy of the world with this message removed.
    fn without(&self, envelope: &Shared<Envelope>) -> World {
        let mut world = self.clone();
        let at = world.network.iter().position(|e| e == envelope);
        world.network.remove(at.expect("the message is on its way"));
        world
    }

    /// Returns the first message on each link.
    fn heads(&self) -> impl Iterator<Item = &Shared<Envelope>> {
        let links = self.network.chunk_by(|one, other| (one.from, one.to) == (other.from, other.to));
        links.map(|link| &link[0])
    }

    /// Adds messages to the network. An immediate duplicate is dropped, because it would have no effect.
    fn send(&mut self, sent: Vec<Envelope>) {
        for envelope in sent {
            let envelope = Shared::new(envelope);
            let end = self.network.partition_point(|e| (e.from, e.to) <= (envelope.from, envelope.to));
            if end == 0 || self.network[end - 1] != envelope {
                self.network.insert(end, envelope);
            }
        }
    }

    /// Removes answers that the receiver will ignore, because its disk has a later term.
    fn forget_stale(&mut self) {
        let hosts = &self.hosts;
        self.network.retain(|envelope| {
            let Some(host) = hosts.get(position_of(envelope.to)) else { return false };
            let known = host.disk.hard.term;
            match envelope.body {
                Body::Vote { pre: true, asked, .. } => asked > known || envelope.term > known,
                Body::Vote { pre: false, asked, .. } => asked >= known || envelope.term > known,
                Body::Appended { .. }
                | Body::Rejected(_)
                | Body::HeartbeatReply { .. }
                | Body::TimeoutNow
                | Body::Repair(_) => envelope.term >= known,
                Body::SnapshotWanted { .. } => envelope.term >= known,
                Body::RequestVote { .. }
                | Body::Append(_)
                | Body::Heartbeat { .. }
                | Body::SnapshotOffer(_)
                | Body::SnapshotChunk(_) => true,
            }
        });
    }
}

fn position_of(node: NodeId) -> usize {
    usize::try_from(node.0 - 1).expect("node ids are small")
}

impl Bounds {
    /// Builds the initial state, by starting the nodes and playing the prelude.
    fn initial_world(&self) -> World {
        let hosts = (1..=self.nodes).map(|n| Host::start(self.config(NodeId(n), storage(NodeId(n))), Disk::default()));
        let hosts = hosts.map(|mut host| {
            host.execute(false);
            Shared::new(host)
        });
        let hosts = hosts.collect();
        let history = Shared::new(History::new(self.bootstrap.clone()));
        let mut world = World { hosts, network: Vec::new(), counts: EventCounts::default(), history, broken: None };
        match self.prelude {
            Prelude::Nothing => {}
            Prelude::WithLeader => world = self.with_leader(&world),
            Prelude::Divided => {
                world = self.with_leader(&world);
                let alone = self.step(&world, &Action::Propose(NodeId(1))).expect("a leader accepts a command");
                world = World { network: Vec::new(), ..alone };
                world = self.step(&world, &Action::TimeOut(NodeId(2))).expect("a node times out");
                let is_vote = |e: &Envelope| matches!(e.body, Body::RequestVote { .. } | Body::Vote { .. });
                world = self.settle(world, |e| is_vote(e) && e.from != NodeId(1) && e.to != NodeId(1));
                assert_eq!(world.host(NodeId(2)).raft.role(), RoleKind::Leader, "there is a second leader");
            }
        }
        World { network: Vec::new(), counts: EventCounts::default(), ..world }
    }

    /// Returns a world in which node 1 leads, and its first entry is committed everywhere.
    fn with_leader(&self, world: &World) -> World {
        let campaigning = self.step(world, &Action::TimeOut(NodeId(1))).expect("a node times out");
        let elected = self.settle(campaigning, |_| true);
        let heard = self.step(&elected, &Action::Heartbeat(NodeId(1))).expect("a leader's clock ticks");
        let settled = self.settle(heard, |_| true);
        assert!(
            self.bootstrap.voters.iter().all(|n| settled.host(*n).raft.commit() == Index(1)),
            "the first entry is committed everywhere"
        );
        settled
    }

    /// Delivers the messages that pass the filter, and completes writes, until the group is idle.
    fn settle(&self, mut world: World, comes_through: impl Fn(&Envelope) -> bool) -> World {
        loop {
            world.network.retain(|e| comes_through(e));
            let writes = world.ids().filter(|n| !world.host(*n).writes.is_empty()).map(Action::Complete);
            let is_late = |e: &Envelope| world.host(e.to).raft.live_leader(e.from).is_some();
            let arrivals = world.heads().map(|e| match e.body {
                Body::RequestVote { .. } if is_late(e) => Action::DeliverLate(e.clone()),
                _ => Action::Deliver { envelope: e.clone(), copy: false },
            });
            let next: Vec<Action> = writes.chain(arrivals).collect();
            let Some(after) = next.iter().find_map(|action| self.step(&world, action)) else { return world };
            world = after;
        }
    }

    /// Runs `act` on one node, executes the node's output and checks the invariants. Returns `None` if `act` returns
    /// false, which means that the action is not possible. A panic counts as a broken invariant.
    fn update_node(
        &self,
        world: &World,
        node: NodeId,
        act: impl FnOnce(&mut Host, &mut History) -> bool,
    ) -> Option<World> {
        let mut host = world.host(node).clone();
        let mut history = History::clone(&world.history);
        let outcome =
            catch_unwind(AssertUnwindSafe(|| act(&mut host, &mut history).then(|| host.execute(self.slow_disk))));
        let effects = match outcome {
            Ok(effects) => effects?,
            Err(_) => return Some(World { broken: Some(Invariant::Assertion), ..world.clone() }),
        };
        let broken = history.observe(&host, &effects);
        let mut next = world.clone();
        if *world.history != history {
            next.history = Shared::new(history);
        }
        let changed = host != *world.host(node);
        if changed {
            next.hosts[position_of(node)] = Shared::new(host);
        }
        next.send(effects.sent);
        next.forget_stale();
        let compare = || next.history.compare(next.host(node), &next.hosts.iter().map(|h| &**h));
        next.broken = broken.or_else(compare);
        Some(next)
    }

    /// Returns the world after an action, or `None` if the action is impossible or pointless in this world.
    fn step(&self, world: &World, action: &Action) -> Option<World> {
        let next = match action {
            Action::Deliver { envelope, copy: false } => {
                self.update_node(&world.without(envelope), envelope.to, |host, _| {
                    host.raft.receive(Envelope::clone(envelope));
                    true
                })?
            }
            Action::Deliver { envelope, copy: true } => {
                let mut next = self.update_node(world, envelope.to, |host, _| {
                    host.raft.receive(Envelope::clone(envelope));
                    true
                })?;
                if next.hosts == world.hosts && next.network == world.network {
                    return None;
                }
                next.counts.copies += 1;
                next
            }
            Action::Lose(envelope) => {
                let mut next = world.without(envelope);
                next.counts.losses += 1;
                next
            }
            Action::DeliverLate(envelope) => self.update_node(&world.without(envelope), envelope.to, |host, _| {
                host.raft.resumed_after_pause();
                host.raft.receive(Envelope::clone(envelope));
                true
            })?,
            Action::Complete(node) => self.update_node(world, *node, |host, _| {
                host.complete_write();
                true
            })?,
            Action::TimeOut(node) => {
                let mut next = self.update_node(world, *node, |host, _| {
                    let ticks = host.raft.election_clock().map_or(3, |(left, _)| left);
                    (0..ticks).for_each(|_| host.raft.tick());
                    true
                })?;
                next.counts.timeouts += 1;
                next
            }
            Action::Heartbeat(node) => {
                let mut next = self.update_node(world, *node, |host, _| {
                    host.raft.tick();
                    true
                })?;
                next.counts.heartbeats += 1;
                next
            }
            Action::Crash(node) => {
                let mut next = self.restart(world, *node, world.host(*node).disk.clone(), storage(*node))?;
                next.counts.crashes += 1;
                next
            }
            Action::Damage(node, keep) => {
                let mut disk = world.host(*node).disk.clone();
                disk.lose_after(*keep);
                let mut next = self.restart(world, *node, disk, storage(*node))?;
                next.counts.damages += 1;
                next
            }
            Action::Wipe(node) => {
                let mut next = self.restart(world, *node, Disk::default(), StorageId(u128::from(node.0 + 100)))?;
                next.counts.wipes += 1;
                next
            }
            Action::LoseState(node) => {
                let mut next =
                    self.restart(world, *node, world.host(*node).disk_without_state(State::Lost), storage(*node))?;
                next.counts.state_losses += 1;
                next
            }
            Action::DropState(node) => {
                let mut next =
                    self.restart(world, *node, world.host(*node).disk_without_state(State::Dropped), storage(*node))?;
                next.counts.allowed_drops += 1;
                next.counts.free_drops += 1;
                next
            }
            Action::Compact(node) => {
                let mut next = self.update_node(world, *node, |host, _| {
                    host.raft.compact(host.raft.commit());
                    true
                })?;
                next.counts.compactions += 1;
                next
            }
            Action::ReceiveSnapshot(node) => self.update_node(world, *node, |host, _| host.receive_snapshot())?,
            Action::BreakLink(node, peer) => {
                let mut next = self.update_node(world, *node, |host, _| {
                    host.raft.link_lost(*peer);
                    true
                })?;
                next.counts.broken_links += 1;
                next
            }
            Action::Propose(node) => {
                let mut next = self.update_node(world, *node, |host, _| {
                    host.raft.propose(vec![Bytes::copy_from_slice(&[world.counts.proposals])]).is_ok()
                })?;
                next.counts.proposals += 1;
                next
            }
            Action::Change(node) => {
                let to = self.changes[usize::from(world.counts.changes)].clone();
                let mut next = self.update_node(world, *node, |host, _| host.raft.change_membership(to).is_ok())?;
                next.counts.changes += 1;
                next
            }
            Action::Transfer(node, target) => {
                let mut next = self.update_node(world, *node, |host, _| host.raft.transfer(*target).is_ok())?;
                next.counts.transfers += 1;
                next
            }
            Action::Read(node) => {
                let mut next = self.update_node(world, *node, |host, history| {
                    let token = host.raft.read();
                    token.inspect(|token| history.record_read(*node, token.0)).is_ok()
                })?;
                next.counts.reads += 1;
                next
            }
        };
        Some(next)
    }

    fn restart(&self, world: &World, node: NodeId, disk: Disk, storage: StorageId) -> Option<World> {
        self.update_node(world, node, |host, history| {
            history.forget_reads(node);
            *host = Host::start(self.config(node, storage), disk);
            true
        })
    }
}

impl Model for Bounds {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![self.initial_world()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        if world.broken.is_some() {
            return;
        }
        let counts = &world.counts;
        let limit = &self.limits;
        let timeouts = self.timeouts.get(usize::from(counts.timeouts)).map_or(&[][..], |nodes| nodes);
        if counts.copies < limit.copies {
            let copies = world.network.iter().map(|e| Action::Deliver { envelope: e.clone(), copy: true });
            actions.extend(copies);
        }
        for envelope in world.heads() {
            actions.push(Action::Deliver { envelope: envelope.clone(), copy: false });
            if counts.losses < limit.losses {
                actions.push(Action::Lose(envelope.clone()));
            }
            let asks = matches!(envelope.body, Body::RequestVote { .. });
            if asks && world.host(envelope.to).raft.live_leader(envelope.from).is_some() {
                actions.push(Action::DeliverLate(envelope.clone()));
            }
        }
        for node in world.ids() {
            let host = world.host(node);
            if !host.writes.is_empty() {
                actions.push(Action::Complete(node));
            }
            if timeouts.contains(&node) {
                actions.push(Action::TimeOut(node));
            }
            if host.raft.node.receiving.is_some() {
                actions.push(Action::ReceiveSnapshot(node));
            }
            if self.may_crash.contains(&node) {
                if counts.state_losses < limit.state_losses {
                    actions.push(Action::LoseState(node));
                }
                if counts.free_drops < limit.free_drops
                    || (counts.allowed_drops < limit.allowed_drops && host.raft.may_drop_state())
                {
                    actions.push(Action::DropState(node));
                }
                if counts.crashes < limit.crashes {
                    actions.push(Action::Crash(node));
                }
                if counts.damages < limit.damages {
                    actions.extend(host.disk.entries.iter().map(|e| Action::Damage(node, e.index.prev())));
                }
                if counts.wipes < limit.wipes {
                    actions.push(Action::Wipe(node));
                }
            }
        }
        for node in world.leaders() {
            if counts.heartbeats < limit.heartbeats {
                actions.push(Action::Heartbeat(node));
            }
            if counts.compactions < limit.compactions {
                actions.push(Action::Compact(node));
            }
            if counts.proposals < limit.proposals {
                actions.push(Action::Propose(node));
            }
            if counts.changes < limit.changes {
                actions.push(Action::Change(node));
            }
            if counts.reads < limit.reads {
                actions.push(Action::Read(node));
            }
            for peer in world.ids().filter(|peer| *peer != node) {
                if counts.transfers < limit.transfers {
                    actions.push(Action::Transfer(node, peer));
                }
                if counts.broken_links < limit.broken_links {
                    actions.push(Action::BreakLink(node, peer));
                }
            }
        }
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        self.step(world, &action)
    }

    fn properties(&self) -> Vec<Property<Bounds>> {
        fn holds(world: &World, invariant: Invariant) -> bool {
            world.broken != Some(invariant)
        }
        let mut properties = vec![
            Property::<Bounds>::always("one leader a term", |_, w| holds(w, Invariant::OneLeader)),
            Property::<Bounds>::always("logs match", |_, w| holds(w, Invariant::LogMatching)),
            Property::<Bounds>::always("leaders are complete", |_, w| holds(w, Invariant::LeaderCompleteness)),
            Property::<Bounds>::always("state machines are equal", |_, w| holds(w, Invariant::StateMachine)),
            Property::<Bounds>::always("committed entries stay on a majority", |_, w| holds(w, Invariant::Lost)),
            Property::<Bounds>::always("one vote a term", |_, w| holds(w, Invariant::VoteOnce)),
            Property::<Bounds>::always("messages confirm only what is on disk", |_, w| holds(w, Invariant::Durable)),
            Property::<Bounds>::always("majorities share a node", |_, w| holds(w, Invariant::Majorities)),
            Property::<Bounds>::always("reads miss no committed entry", |_, w| holds(w, Invariant::Read)),
            Property::<Bounds>::always("no message is refused", |_, w| holds(w, Invariant::Refused)),
            Property::<Bounds>::always("the assertions of the core hold", |_, w| holds(w, Invariant::Assertion)),
        ];
        properties.extend(self.reached.iter().map(|reached| match reached {
            Reached::Leader => Property::<Bounds>::sometimes("a leader", |_, w| w.leaders().next().is_some()),
            Reached::SecondLeader => Property::<Bounds>::sometimes("a second leader", |_, w| w.history.leaders() > 1),
            Reached::Command => Property::<Bounds>::sometimes("a command is committed", |_, w| w.history.has_command()),
            Reached::Change => Property::<Bounds>::sometimes("a change is complete", |_, w| w.history.has_changed()),
            Reached::Promotion => Property::<Bounds>::sometimes("a learner votes", |_, w| w.history.has_promoted()),
            Reached::Transfer => Property::<Bounds>::sometimes("a transfer is done", |_, w| w.history.transferred),
            Reached::Read => Property::<Bounds>::sometimes("a read is confirmed", |_, w| w.history.read),
            Reached::Drop => Property::<Bounds>::sometimes("a state is dropped", |_, w| w.counts.allowed_drops > 0),
            Reached::Resync => Property::<Bounds>::sometimes("a disk is refilled", |_, w| w.history.resynced),
        }));
        properties
    }
}
