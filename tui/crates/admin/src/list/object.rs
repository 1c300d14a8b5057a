//! Identifies the object behind a row. Actions are built from this id, never from the displayed text.

use raftdeck_shared::{ids::NodeId, query::Query};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectId {
    Node(NodeId),
    /// Fault numbers are only unique within a node.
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
    Task {
        name: String,
        queue: String,
    },
    User(String),
    Token {
        user: String,
        id: String,
    },
    Key(Vec<u8>),
    Lease(i64),
}
