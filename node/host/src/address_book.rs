//! The names and addresses of nodes.
//!
//! They come from three sources, in this order: the cluster file, the membership in the log (nodes that joined later), and
//! the hello of a node that connected (a new leader must get answers before its log has arrived).
//!
//! Law: the memory that unknown nodes can use is bounded.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Mutex,
};

use raftdeck_raft::{Membership, NodeId};
use raftdeck_replica::codec::membership;
use raftdeck_shared::{cluster::ClusterFile, wire::MemberAddress};

/// Most unknown nodes: those that connected, but are neither in the cluster file nor members.
const UNKNOWN_MAX: usize = 64;

#[derive(Debug)]
pub struct AddressBook {
    allow_remote: bool,
    file: BTreeMap<NodeId, MemberAddress>,
    learnt: Mutex<Learnt>,
}

#[derive(Debug, Default)]
struct Learnt {
    members: BTreeSet<NodeId>,
    from_log: BTreeMap<NodeId, MemberAddress>,
    from_hello: BTreeMap<NodeId, MemberAddress>,
}

/// Too many unknown nodes have connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{UNKNOWN_MAX} nodes that are not members are connected already, which is the limit")]
pub struct TooManyUnknown;

impl AddressBook {
    /// The nodes of a cluster file.
    #[must_use]
    pub fn of(cluster: &ClusterFile) -> AddressBook {
        let address = |n: &raftdeck_shared::cluster::NodeEntry| MemberAddress {
            node: n.id.0,
            name: n.name.clone(),
            peer: n.peer.to_string(),
            api: n.api.to_string(),
        };
        let file = cluster.nodes.iter().map(|n| (n.id, address(n))).collect();
        AddressBook { allow_remote: cluster.is_remote_allowed(), file, learnt: Mutex::default() }
    }

    /// Whether nodes may have addresses other than loopback.
    #[must_use]
    pub fn is_remote_allowed(&self) -> bool {
        self.allow_remote
    }

    /// Takes the addresses of a new membership.
    pub fn follow(&self, membership: &Membership) {
        let mut learnt = self.learnt.lock().expect("no holder panics");
        learnt.members = membership.members();
        let addresses = membership.addresses.iter();
        learnt.from_log = addresses.filter_map(|(n, bytes)| Some((*n, membership::address(*n, bytes)?))).collect();
    }

    /// Takes the address of a node that connected.
    ///
    /// # Errors
    /// Too many unknown nodes have connected.
    pub fn heard(&self, node: NodeId, says: Option<&MemberAddress>) -> Result<(), TooManyUnknown> {
        let mut learnt = self.learnt.lock().expect("no holder panics");
        let is_unknown = |n: &NodeId| !self.file.contains_key(n) && !learnt.members.contains(n);
        let unknown = learnt.from_hello.keys().filter(|n| is_unknown(n)).count();
        if is_unknown(&node) && unknown >= UNKNOWN_MAX && !learnt.from_hello.contains_key(&node) {
            return Err(TooManyUnknown);
        }
        let address = MemberAddress { node: node.0, ..says.cloned().unwrap_or_default() };
        learnt.from_hello.insert(node, address);
        Ok(())
    }

    /// The address of a node.
    #[must_use]
    pub fn find(&self, node: NodeId) -> Option<MemberAddress> {
        if let Some(address) = self.file.get(&node) {
            return Some(address.clone());
        }
        let learnt = self.learnt.lock().expect("no holder panics");
        let said = || learnt.from_hello.get(&node).filter(|says| !says.peer.is_empty());
        learnt.from_log.get(&node).or_else(said).cloned()
    }

    /// The name of a node, or its id if the name is unknown.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.find(node).map_or_else(|| node.to_string(), |address| address.name)
    }

    /// All nodes with a known address.
    #[must_use]
    pub fn known(&self) -> Vec<MemberAddress> {
        let learnt = self.learnt.lock().expect("no holder panics");
        let mut known = learnt.from_hello.clone();
        known.retain(|_, says| !says.peer.is_empty());
        known.extend(learnt.from_log.clone());
        known.extend(self.file.clone());
        known.into_values().collect()
    }

    /// The members with a known address; without a membership, the nodes of the cluster file.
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
        MemberAddress { node: 0, name: format!("p{port}"), peer: format!("h:{port}"), api: format!("h:1{port}") }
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
        let book = AddressBook::of(&file());
        let node = |id, name: &str| assert_eq!(book.name_of(NodeId(id)), name);
        let apis = || book.members().into_iter().map(|m| m.api).collect::<Vec<_>>();
        node(4, "n4");
        book.heard(NodeId(4), Some(&at(4))).unwrap();
        book.heard(NodeId(1), Some(&at(9))).unwrap();
        node(4, "p4");
        node(1, "n1");
        let mut membership = Membership::of([1, 4].map(NodeId));
        membership.addresses = [(NodeId(4), membership::address_bytes(&at(5)))].into();
        book.follow(&membership);
        node(4, "p5");
        assert_eq!(apis(), ["127.0.0.1:1", "h:15"]);
        // A removed node keeps its address, because it may not know of its removal yet.
        book.follow(&Membership::of([NodeId(1)]));
        node(4, "p4");
        assert_eq!(apis(), ["127.0.0.1:1"]);
    }

    #[test]
    fn the_number_of_unknown_nodes_is_bounded() {
        let book = AddressBook::of(&file());
        for id in 10..10 + UNKNOWN_MAX as u64 {
            book.heard(NodeId(id), Some(&at(1))).unwrap();
        }
        assert_eq!(book.heard(NodeId(1000), Some(&at(1))), Err(TooManyUnknown));
        book.heard(NodeId(10), Some(&at(2))).unwrap();
        book.follow(&Membership::of([NodeId(10)]));
        book.heard(NodeId(1000), Some(&at(1))).unwrap();
    }
}
