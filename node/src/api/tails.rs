//! Copies a log *tail* (the entries after a given index) between nodes. When a group without a quorum is backed up or
//! recovered, the newest entries may be on a replica that has lost its state.

use std::time::Duration;

use raftdeck_raft::{GroupId, Index, LogStart, NodeId, Raft, Term};
use raftdeck_replica::{
    codec::message::{entry_from_wire, entry_to_wire},
    storage::Tail,
};
use raftdeck_shared::{
    groups::GROUP_HEADER,
    wire::{ReadTailReply, ReadTailRequest},
};
use tokio::time::timeout;
use tonic::{Request, Status};

use crate::context::NodeContext;

const PAGE_BYTES_MAX: usize = 2 << 20;
const PAGE_ENTRIES_MAX: usize = 10_000;
const PAGE_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns a page of our log entries after `after`, with the index and term of the entry that precedes them.
pub(super) fn page(raft: &Raft, after: Index) -> ReadTailReply {
    let log = raft.log();
    let prev = after.clamp(log.start().index, log.last().0);
    ReadTailReply {
        prev_index: prev.0,
        prev_term: log.term_at(prev).unwrap_or_default().0,
        entries: log.batch(prev.next(), PAGE_ENTRIES_MAX, PAGE_BYTES_MAX).into_iter().map(entry_to_wire).collect(),
    }
}

/// Fetches `node`'s log entries beyond our persisted state. Returns `None` if there is no node.
pub(super) async fn fetch(context: &NodeContext, group: GroupId, node: Option<u64>) -> Result<Option<Tail>, Status> {
    let Some(node) = node.map(NodeId) else { return Ok(None) };
    let failed = |why: &str| Status::aborted(format!("cannot read the log of {}: {why}", context.book.name_of(node)));
    let (mut admin, _) = context.door.admin(node, PAGE_TIMEOUT).await.ok_or_else(|| failed("no connection"))?;

    let mut after = context.handles[group.position()].replica_state().borrow().persisted;
    let mut tail = Tail::default();
    loop {
        let mut request = Request::new(ReadTailRequest { after });
        request.metadata_mut().insert(GROUP_HEADER, group.0.into());
        let reply = timeout(PAGE_TIMEOUT, admin.read_tail(request)).await.map_err(|_| failed("no answer"))?;
        let page = reply.map_err(|status| failed(status.message()))?.into_inner();
        let prev = LogStart { index: Index(page.prev_index), term: Term(page.prev_term), ..LogStart::default() };
        // Each page must continue the previous one. If it does not, the node's log has changed while we were reading.
        match tail.entries.last() {
            None => tail.start = prev,
            Some(last) if (last.index, last.term) == (prev.index, prev.term) => {}
            Some(_) => return Err(failed("it has changed meanwhile")),
        }
        let Some(last) = page.entries.last() else { return Ok(Some(tail)) };
        after = last.index;
        for entry in page.entries {
            tail.entries.push(entry_from_wire(entry).map_err(failed)?);
        }
    }
}
