//! Forges messages that no correct node would send. The receiver must ignore them.

use bytes::Bytes;
use raftdeck_raft::{Append, Body, Entry, EntryKind, Envelope, Index, NodeId, Raft, StorageId, Term};
use raftdeck_scenario::messages::Forgery;

/// The id of every forged message. Real message ids start at 1.
pub(crate) const FORGED: u64 = 0;

/// Forges a message to `to`. Returns `None` if the forgery should overwrite a committed entry, but there is none.
pub(crate) fn forge(forgery: Forgery, from: NodeId, to: &Raft) -> Option<Envelope> {
    let log = to.log();
    let commit = to.commit();
    let next_term = to.term().next();
    let append = |prev: (Index, Term), kind| {
        let entries = vec![Entry { index: prev.0.next(), term: next_term, kind }];
        Body::Append(Append { prev, entries, commit })
    };
    let (term, body) = match forgery {
        // A vote request with the highest possible term, which would leave no term for later elections.
        Forgery::Term => {
            let last = (Index(u64::MAX), Term(u64::MAX));
            (Term(u64::MAX), Body::RequestVote { pre: false, transfer: true, last })
        }
        Forgery::Entry if commit == Index(0) => return None,
        // An append that would overwrite the last committed entry.
        Forgery::Entry => {
            let prev = commit.prev();
            (next_term, append((prev, log.term_at(prev).unwrap_or_default()), EntryKind::Noop))
        }
        Forgery::Garbage => (next_term, append(log.last(), EntryKind::Command(Bytes::from_static(b"\xff")))),
    };
    Some(Envelope {
        id: FORGED,
        origin: raftdeck_raft::Origin::default(),
        from,
        storage: StorageId::default(),
        to: to.id(),
        term,
        witnessed: None,
        body,
    })
}
