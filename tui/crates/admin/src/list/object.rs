//! The identity of what a row stands for. Actions are built from it, and never from the text that is shown.

use raftdeck_shared::{ids::NodeId, query::Query};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectId {
    Node(NodeId),
    /// A node numbers its own faults.
    Fault {
        node: NodeId,
        number: u64,
    },
    Job(u64),
    /// All jobs that match, in whatever state.
    Jobs(Query),
    Queue(String),
    Schedule(String),
    Worker(String),
    User(String),
    Token {
        user: String,
        id: String,
    },
    Key(Vec<u8>),
    Lease(i64),
}
