//! Tells from a call who has made it, so that the right faults apply.

use raftdeck_platform::faults::Party;
use raftdeck_raft::NodeId;
use raftdeck_shared::calls::NODE_HEADER;
use tonic::codegen::http::Request;

/// The prefixes of the calls that observe a node or control its faults. A frozen node still answers these.
const CONSOLE_CALLS: [&str; 12] = [
    "/raftdeck.v1.Admin/Status",
    "/raftdeck.v1.Admin/Observe",
    "/raftdeck.v1.Admin/LogRange",
    "/raftdeck.v1.Admin/InjectFault",
    "/raftdeck.v1.Admin/HealFaults",
    "/raftdeck.v1.Admin/SetClock",
    "/raftdeck.v1.Admin/DropMessage",
    "/raftdeck.v1.Admin/SearchAudit",
    "/raftdeck.v1.Admin/SummarizeKeys",
    "/raftdeck.v1.Admin/FindKeys",
    "/raftdeck.v1.Admin/ProcessLog",
    "/raftdeck.v1.Journal/",
];

/// The header that names a node needs no proof, since a caller can only subject itself to more faults with it.
pub(super) fn party_of<B>(request: &Request<B>) -> Party {
    let node = request.headers().get(NODE_HEADER).and_then(|node| node.to_str().ok()?.parse().ok());
    if let Some(node) = node {
        return Party::Node(NodeId(node));
    }
    let path = request.uri().path();
    if CONSOLE_CALLS.iter().any(|call| path.starts_with(call)) { Party::Console } else { Party::Client }
}
