//! What may take the disk space of a node. The host measures the file system, so every file counts.
//!
//! | free space | what stops |
//! |---|---|
//! | below the limit | a leader takes no new data, unless a majority has room (`group::disk_space`) |
//! | below the *floor*, half of the limit | a follower stores no new data and no snapshot, and a leader hands over |
//!
//! A follower at the floor waits for space, and keeps its state. But that state may be what fills the disk, and the purge that
//! shrinks it comes behind the entries that do not fit. So it compares sizes with its leader, and asks for a snapshot if that helps.
//!
//! The groups of a node receive one large snapshot at a time.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use raftdeck_raft::{Append, Body, Entry, EntryKind, Index};
use raftdeck_shared::wire::DiskSpace;
use raftdeck_state_machine::Operation as _;
use tracing::warn;

use super::{context::Context, message::Message};
use crate::group::{Command, Input};

/// So many snapshots that need no turn fit below the limit: twice the most groups of a node.
const SMALL_SNAPSHOTS: u64 = 128;

/// With this much room, a follower does not add up what its appends will take.
const PLENTY_BYTES: u64 = 256 << 20;

/// Admits the snapshots of all groups of a node. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct SnapshotGate(Arc<AtomicBool>);

/// Lets one group receive a snapshot, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit(Option<SnapshotGate>);

impl Permit {
    pub(super) fn take(cx: &Context, snapshot_bytes: u64) -> Option<Permit> {
        if snapshot_bytes <= cx.disk.limit_bytes / SMALL_SNAPSHOTS {
            return Some(Permit(None));
        }
        let gate = &cx.settings.snapshot_gate;
        let was_taken = gate.0.swap(true, Ordering::AcqRel);
        if was_taken { None } else { Some(Permit(Some(gate.clone()))) }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if let Some(gate) = &self.0 {
            gate.0.store(false, Ordering::Release);
        }
    }
}

/// Keeps a follower from filling its disk.
#[derive(Debug, Default)]
pub(super) struct Floor {
    declined: Option<Declined>,
}

#[derive(Debug)]
struct Declined {
    /// The space that the last append would have taken.
    needed_bytes: u64,
    /// When the leader is next asked for the size of its state.
    ask_at_ms: u64,
    /// The commit index of the leader, and since when it has not moved.
    commit: Index,
    commit_since_ms: u64,
}

impl Floor {
    /// Whether an append is to be treated as lost.
    pub(super) fn declines(&mut self, cx: &mut Context, append: &Append) -> bool {
        let has_plenty = cx.disk.limit_bytes == 0 || cx.disk.has_room_for(PLENTY_BYTES);
        if has_plenty || cx.disk.has_room_for(needed_bytes(cx, append)) {
            self.declined = None;
            return false;
        }
        let log = cx.raft().log();
        let (prev, prev_term) = append.prev;
        // Behind an append of this round, one beyond the log may still continue it.
        let is_probe = prev > log.last().0 && !cx.inputs.iter().any(|input| matches!(input, Input::Message(_)));
        let mut new = append.entries.iter().filter(|entry| log.term_at(entry.index) != Some(entry.term));
        if log.term_at(prev).is_some_and(|term| term != prev_term)
            || is_probe
            || cx.raft().lacks_state()
            || !new.any(adds_data)
        {
            return false;
        }
        let now_ms = cx.now_ms;
        let declined = self.declined.get_or_insert_with(|| {
            warn!("stores no new data until it has disk space again: {}", cx.disk);
            Declined {
                needed_bytes: 0,
                ask_at_ms: now_ms + cx.election_ms(),
                commit: append.commit,
                commit_since_ms: now_ms,
            }
        });
        if std::mem::replace(&mut declined.commit, append.commit) != append.commit {
            declined.commit_since_ms = now_ms;
        }
        // The leader has admitted these before it knew. They must not block the purge behind them.
        let is_pending = append.entries.last().is_some_and(|last| last.index > append.commit);
        if is_pending && now_ms - declined.commit_since_ms >= cx.election_ms() {
            self.declined = None;
            return false;
        }
        declined.needed_bytes = needed_bytes(cx, append);
        if now_ms >= declined.ask_at_ms
            && append.commit > log.last().0
            && let Some(leader) = cx.raft().leader()
        {
            declined.ask_at_ms = now_ms + cx.election_ms();
            cx.send(leader, &Message::SizeWanted);
        }
        true
    }

    /// Asks for a snapshot of this size, if the entries do not fit but it does: beside the state, or with them in its place.
    pub(super) fn compare_sizes(&self, cx: &mut Context, snapshot_bytes: u64) {
        let Some(Declined { needed_bytes, .. }) = self.declined else { return };
        let without_state = DiskSpace { free_bytes: cx.disk.free_bytes + cx.state_size.file_bytes, ..cx.disk };
        // An append may be larger than the whole state, so it is also enough that the leader's state is clearly smaller.
        let has_shrunk = snapshot_bytes <= cx.state_size.file_bytes / 4 * 3;
        let margin_bytes = if has_shrunk { 0 } else { needed_bytes };
        let helps = cx.disk.has_room_for(snapshot_bytes) || without_state.has_room_for(snapshot_bytes + margin_bytes);
        if helps && !cx.disk.has_room_for(needed_bytes) {
            cx.inputs.push(Input::PreferSnapshot);
        }
    }

    pub(super) fn is_declining(&self, cx: &Context) -> bool {
        self.declined.is_some() && cx.disk.is_low()
    }
}

/// What the appends of this round, and the entries that the state database does not have yet, will take: each is written to a database and to its write-ahead log.
fn needed_bytes(cx: &Context, append: &Append) -> u64 {
    let log = cx.raft().log();
    let weigh = |entries: &[Entry]| entries.iter().map(Entry::weight_bytes).sum::<usize>() as u64;
    let mut incoming_bytes = weigh(&append.entries);
    for input in &cx.inputs {
        if let Input::Message(envelope) = input
            && let Body::Append(earlier) = &envelope.body
        {
            incoming_bytes += weigh(&earlier.entries);
        }
    }
    2 * weigh(log.range(cx.persisted.next(), log.last().0)) + 4 * incoming_bytes
}

fn adds_data(entry: &Entry) -> bool {
    let EntryKind::Command(bytes) = &entry.kind else { return false };
    Command::decode(bytes).is_ok_and(|command| command.calls.iter().any(|call| call.op.free_space_percent() > 0))
}
