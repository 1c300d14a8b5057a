//! Applies this node's faults to the connections that it opens. The other node's listener applies that node's faults.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use raftdeck_platform::{
    address_book::AddressBook,
    faults::{Direction, FarEnd, Faults, Party},
};
use raftdeck_raft::NodeId;
use raftdeck_shared::client::{Io, Passage};

#[derive(Debug)]
pub(super) struct FaultyPassage {
    pub(super) node: NodeId,
    pub(super) book: Arc<AddressBook>,
    pub(super) faults: Arc<Faults>,
}

impl FaultyPassage {
    fn party_at(&self, address: &str) -> Party {
        self.book.node_at(address).map_or(Party::Client, Party::Node)
    }
}

impl Passage for FaultyPassage {
    fn caller(&self) -> NodeId {
        self.node
    }

    fn until_open<'a>(&'a self, address: &str) -> BoxFuture<'a, ()> {
        Box::pin(self.faults.until_open(Direction::Out, self.party_at(address)))
    }

    fn wrap(&self, address: &str, stream: Box<dyn Io>) -> Box<dyn Io> {
        if !self.faults.enabled() {
            return stream;
        }
        let far_end = FarEnd::new(Arc::clone(&self.faults));
        far_end.identify(self.party_at(address));
        far_end.wrap(stream)
    }
}
