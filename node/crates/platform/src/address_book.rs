//! Maps node IDs to names and addresses.
//!
//! Addresses come from three sources, in order of precedence: the cluster file, the membership in the log (for nodes
//! that joined later), and the *hello* message that a node sends when it connects. The hello is needed to answer a new
//! leader before its log has reached us.
//!
//! An address change made by an administrator (a *move*) overrides all three. The exception is when the node's hello
//! matches its configured address. In that case the node has either not moved yet, or has moved again and the cluster
//! files were updated.
//!
//! Invariant: unknown nodes can only use a bounded amount of memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use raftdeck_raft::{Membership, NodeId};
use raftdeck_replica::codec::membership;
use raftdeck_shared::{cluster::ClusterFile, wire::MemberAddress};

/// Maximum number of unknown nodes: those that have connected, but are neither members nor in the cluster file.
const UNKNOWN_MAX: usize = 64;

#[derive(Debug)]
pub struct AddressBook {
    allow_remote: bool,
    file: BTreeMap<NodeId, MemberAddress>,
    learnt: Mutex<Learnt>,
}

/// The members and addresses that we have learnt at runtime.
#[derive(Debug, Default)]
struct Learnt {
    members: BTreeSet<NodeId>,
    moved: BTreeMap<NodeId, MemberAddress>,
    from_log: BTreeMap<NodeId, MemberAddress>,
    from_hello: BTreeMap<NodeId, MemberAddress>,
}

impl Learnt {
    /// Returns the address from a node's hello, if it gave one.
    fn hello_address(&self, node: NodeId) -> Option<&MemberAddress> {
        self.from_hello.get(&node).filter(|advertised| !advertised.peer.is_empty())
    }
}

/// Too many unknown nodes have connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{UNKNOWN_MAX} nodes that are not members are connected already, which is the limit")]
pub struct TooManyUnknown;

impl AddressBook {
    /// Creates an address book from the nodes in a cluster file.
    #[must_use]
    pub fn from_file(cluster: &ClusterFile) -> AddressBook {
        let file = cluster.nodes.iter().map(|n| (n.id, MemberAddress::from(n))).collect::<BTreeMap<_, _>>();
        AddressBook { allow_remote: cluster.is_remote_allowed(), file, learnt: Mutex::default() }
    }

    /// Returns whether nodes may have non-loopback addresses.
    #[must_use]
    pub fn is_remote_allowed(&self) -> bool {
        self.allow_remote
    }

    /// Updates the members and their addresses from a new membership.
    pub fn update_members(&self, membership: &Membership) {
        let mut learnt = self.learnt.lock().expect("no holder panics");
        learnt.members = membership.members();
        let addresses = membership.addresses.iter();
        learnt.from_log = addresses.filter_map(|(n, bytes)| Some((*n, membership::address(*n, bytes)?))).collect();
    }

    /// Records the address that a connecting node gave in its hello.
    ///
    /// # Errors
    /// Fails if too many unknown nodes have connected.
    pub fn record_hello(&self, node: NodeId, advertised: Option<&MemberAddress>) -> Result<(), TooManyUnknown> {
        let mut learnt = self.learnt.lock().expect("no holder panics");
        let is_unknown = |n: &NodeId| !self.file.contains_key(n) && !learnt.members.contains(n);
        let unknown = learnt.from_hello.keys().filter(|n| is_unknown(n)).count();
        if is_unknown(&node) && unknown >= UNKNOWN_MAX && !learnt.from_hello.contains_key(&node) {
            return Err(TooManyUnknown);
        }
        let address = MemberAddress { node: node.0, ..advertised.cloned().unwrap_or_default() };
        learnt.from_hello.insert(node, address);
        Ok(())
    }

    /// Returns a node's address, if known.
    #[must_use]
    pub fn find(&self, node: NodeId) -> Option<MemberAddress> {
        self.choose(&self.learnt.lock().expect("no holder panics"), node).cloned()
    }

    /// Returns the node that has this API address, or that the cluster file gives it to.
    #[must_use]
    pub fn node_at(&self, api: &str) -> Option<NodeId> {
        let known = self.known();
        known.iter().chain(self.file.values()).find(|node| node.api == api).map(|node| NodeId(node.node))
    }

    /// Picks a node's address by the precedence rules in the module documentation.
    fn choose<'a>(&'a self, learnt: &'a Learnt, node: NodeId) -> Option<&'a MemberAddress> {
        let hello_address = learnt.hello_address(node);
        let configured = self.file.get(&node).or(learnt.from_log.get(&node));
        let is_confirmed = configured
            .zip(hello_address)
            .is_some_and(|(configured, hello_address)| configured.ports().eq(hello_address.ports()));
        if is_confirmed { configured } else { learnt.moved.get(&node).or(configured).or(hello_address) }
    }

    /// Returns the addresses to try for a peer, in order. A moved node has both its old and new address, so that
    /// neither a typo nor an outdated file cuts it off. The address from its hello comes last. If we missed the move,
    /// we need that address to answer the peer and thus learn about the move.
    #[must_use]
    pub fn peer_addresses(&self, node: NodeId) -> Vec<String> {
        let learnt = self.learnt.lock().expect("no holder panics");
        let configured = self.file.get(&node).or(learnt.from_log.get(&node));
        let mut addresses = Vec::new();
        for known in [self.choose(&learnt, node), learnt.moved.get(&node), configured, learnt.hello_address(node)]
            .into_iter()
            .flatten()
        {
            if !addresses.contains(&known.peer) {
                addresses.push(known.peer.clone());
            }
        }
        addresses
    }

    /// Updates the addresses that administrators have changed, as stored in the log.
    pub fn follow_moves(&self, stored: &BTreeMap<NodeId, Vec<u8>>) {
        let moved = stored.iter().filter_map(|(node, bytes)| Some((*node, membership::address(*node, bytes)?)));
        self.learnt.lock().expect("no holder panics").moved = moved.collect();
    }

    /// Returns the addresses that an administrator has assigned to a node, if any.
    #[must_use]
    pub fn moved(&self, node: NodeId) -> Option<MemberAddress> {
        self.learnt.lock().expect("no holder panics").moved.get(&node).cloned()
    }

    /// Returns true if the node is a member, or if we do not know the members yet.
    #[must_use]
    pub fn may_be_member(&self, node: NodeId) -> bool {
        let learnt = self.learnt.lock().expect("no holder panics");
        learnt.members.is_empty() || learnt.members.contains(&node)
    }

    /// Returns a node's name, or its ID if the name is unknown.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.find(node).map_or_else(|| node.to_string(), |address| address.name)
    }

    /// Returns all nodes with a known address.
    #[must_use]
    pub fn known(&self) -> Vec<MemberAddress> {
        let learnt = self.learnt.lock().expect("no holder panics");
        let sources = [&self.file, &learnt.moved, &learnt.from_log, &learnt.from_hello];
        let nodes: BTreeSet<NodeId> = sources.into_iter().flat_map(BTreeMap::keys).copied().collect();
        nodes.into_iter().filter_map(|node| self.choose(&learnt, node)).cloned().collect()
    }

    /// Returns the members with a known address. Until we have a membership, returns the nodes in the cluster file.
    #[must_use]
    pub fn members(&self) -> Vec<MemberAddress> {
        let members = self.learnt.lock().expect("no holder panics").members.clone();
        let is_member = |node: u64| {
            let node = NodeId(node);
            if members.is_empty() { self.file.contains_key(&node) } else { members.contains(&node) }
        };
        self.known().into_iter().filter(|known| is_member(known.node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(port: u16) -> MemberAddress {
        MemberAddress {
            node: 0,
            name: format!("p{port}"),
            peer: format!("h:{port}"),
            api: format!("h:1{port}"),
            ..Default::default()
        }
    }

    fn file() -> ClusterFile {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("c.toml");
        let text = "cluster_id = \"x\"\n[[nodes]]\nid = 1\napi = \"127.0.0.1:1\"\npeer = \"127.0.0.1:2\"\n";
        std::fs::write(&path, text).unwrap();
        ClusterFile::load(&path).unwrap()
    }

    #[test]
    fn an_address_is_taken_from_the_cluster_file_then_the_log_then_the_hello() {
        let book = AddressBook::from_file(&file());
        let node = |id, name: &str| assert_eq!(book.name_of(NodeId(id)), name);
        let apis = || book.members().into_iter().map(|m| m.api).collect::<Vec<_>>();
        node(4, "n4");
        book.record_hello(NodeId(4), Some(&at(4))).unwrap();
        book.record_hello(NodeId(1), Some(&at(9))).unwrap();
        node(4, "p4");
        node(1, "n1");
        let mut membership = Membership::from_voters([1, 4].map(NodeId));
        membership.addresses = [(NodeId(4), membership::address_bytes(&at(5)))].into();
        book.update_members(&membership);
        node(4, "p5");
        assert_eq!(apis(), ["127.0.0.1:1", "h:15"]);
        // A removed node keeps its address, because it may not know of its removal yet.
        book.update_members(&Membership::from_voters([NodeId(1)]));
        node(4, "p4");
        assert_eq!(apis(), ["127.0.0.1:1"]);
    }

    #[test]
    fn a_changed_address_overrides_the_file_unless_the_node_confirms_the_file() {
        let book = AddressBook::from_file(&file());
        let node = NodeId(1);
        book.follow_moves(&[(node, membership::address_bytes(&at(5)).to_vec())].into());
        assert_eq!(book.peer_addresses(node), ["h:5", "127.0.0.1:2"]);
        book.record_hello(node, Some(&MemberAddress::from(&file().nodes[0]))).unwrap();
        assert_eq!(book.peer_addresses(node), ["127.0.0.1:2", "h:5"]);
        book.record_hello(node, Some(&at(5))).unwrap();
        assert_eq!(book.members()[0].api, "h:15");
    }

    #[test]
    fn a_node_that_has_missed_a_move_falls_back_to_the_address_in_the_hello() {
        let book = AddressBook::from_file(&file());
        book.record_hello(NodeId(1), Some(&at(5))).unwrap();
        assert_eq!(book.peer_addresses(NodeId(1)), ["127.0.0.1:2", "h:5"]);
    }

    #[test]
    fn the_number_of_unknown_nodes_is_bounded() {
        let book = AddressBook::from_file(&file());
        for id in 10..10 + UNKNOWN_MAX as u64 {
            book.record_hello(NodeId(id), Some(&at(1))).unwrap();
        }
        assert_eq!(book.record_hello(NodeId(1000), Some(&at(1))), Err(TooManyUnknown));
        book.record_hello(NodeId(10), Some(&at(2))).unwrap();
        book.update_members(&Membership::from_voters([NodeId(10)]));
        book.record_hello(NodeId(1000), Some(&at(1))).unwrap();
    }
}
