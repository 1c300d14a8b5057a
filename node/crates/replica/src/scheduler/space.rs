//! Stops a node from filling its disk. The host measures the whole file system, so every file counts. The *limit* is
//! the free space that the node tries to keep.
//!
//! | free space | what stops |
//! |---|---|
//! | below the limit | a leader takes no new data, unless a majority has room (`group::disk_space`) |
//! | below the *floor*, half of the limit | a follower stores no new data and no snapshot, and a leader hands over |
//!
//! A follower at the floor keeps its state and waits for space. But its state may be what fills the disk, and the purge
//! that would shrink the state may come after the entries that do not fit. The follower therefore asks for the size of
//! the leader's state, and requests a snapshot if that would help.
//!
//! The groups of a node receive one large snapshot at a time.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use raftdeck_raft::{Append, Body, Entry, EntryKind, Index};
use raftdeck_shared::wire::DiskSpace;
use raftdeck_state_machine::Operation as _;
use raftdeck_types::Uptime;
use tracing::warn;

use super::{context::Context, message::Message};
use crate::group::{Command, Input};

/// A snapshot is small, and needs no permit, if it is at most 1/`SMALL_SNAPSHOTS` of the disk limit. The number is
/// twice the maximum group count.
const SMALL_SNAPSHOTS: u64 = 128;

/// With this much free space, a follower skips estimating the size of its appends.
const AMPLE_FREE_BYTES: u64 = 256 << 20;

/// Lets only one group of a node receive a large snapshot at a time. Clones share the same gate.
#[derive(Clone, Debug, Default)]
pub struct SnapshotGate(Arc<AtomicBool>);

/// Lets one group receive a snapshot, until it is dropped.
#[derive(Debug)]
pub(super) struct Permit(Option<SnapshotGate>);

impl Permit {
    /// Returns a permit, or `None` if the snapshot is large and another group holds the gate.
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
pub(super) struct SpaceGuard {
    dropping: Option<Dropping>,
}

/// The state of a follower that is dropping appends for lack of space.
#[derive(Debug)]
struct Dropping {
    /// The space that the last append would have taken.
    needed_bytes: u64,
    /// When the leader is next asked for the size of its state.
    ask_at_ms: Uptime,
    /// The leader's commit index, and when it last changed.
    commit: Index,
    commit_since_ms: Uptime,
}

impl SpaceGuard {
    /// Returns whether to drop an append for lack of disk space, as if it had been lost.
    pub(super) fn drops_append(&mut self, cx: &mut Context, append: &Append) -> bool {
        let has_ample_space = cx.disk.limit_bytes == 0 || cx.disk.has_room_for(AMPLE_FREE_BYTES);
        if has_ample_space || cx.disk.has_room_for(needed_bytes(cx, append)) {
            self.dropping = None;
            return false;
        }
        let log = cx.raft().log();
        let (prev, prev_term) = append.prev;
        // An append beyond the end of the log is a probe, unless an earlier append in this round may fill the gap.
        let is_probe = prev > log.last().0 && !cx.inputs.iter().any(|input| matches!(input, Input::Message(_)));
        // Accept appends that add no data: those that the core will reject anyway, and those whose new entries need no
        // free space.
        let mut new = append.entries.iter().filter(|entry| log.term_at(entry.index) != Some(entry.term));
        let has_conflict = log.term_at(prev).is_some_and(|term| term != prev_term);
        let will_be_rejected = has_conflict || is_probe || !cx.condition().has_state();
        if will_be_rejected || !new.any(adds_data) {
            return false;
        }
        let now = cx.now;
        let dropping = self.dropping.get_or_insert_with(|| {
            warn!("stores no new data until it has disk space again: {}", cx.disk);
            Dropping { needed_bytes: 0, ask_at_ms: now + cx.election_ms(), commit: append.commit, commit_since_ms: now }
        });
        if dropping.commit != append.commit {
            dropping.commit = append.commit;
            dropping.commit_since_ms = now;
        }
        // If the commit is stuck, accept entries that the leader admitted before it knew that we are full. Otherwise
        // they would block the purge that follows them.
        let is_pending = append.entries.last().is_some_and(|last| last.index > append.commit);
        if is_pending && now - dropping.commit_since_ms >= cx.election_ms() {
            self.dropping = None;
            return false;
        }
        dropping.needed_bytes = needed_bytes(cx, append);
        // If we lack committed entries, periodically ask for the size of the leader's state. A snapshot may fit.
        if now >= dropping.ask_at_ms
            && append.commit > log.last().0
            && let Some(leader) = cx.raft().leader()
        {
            dropping.ask_at_ms = now + cx.election_ms();
            cx.send(leader, &Message::SizeWanted);
        }
        true
    }

    /// Requests a snapshot of `snapshot_bytes` if the entries don't fit but the snapshot does. It may fit next to our
    /// state, or, together with the entries, in place of our state.
    pub(super) fn compare_sizes(&self, cx: &mut Context, snapshot_bytes: u64) {
        let Some(Dropping { needed_bytes, .. }) = self.dropping else { return };
        let without_state = DiskSpace { free_bytes: cx.disk.free_bytes + cx.state_size.file_bytes, ..cx.disk };
        // An append may be larger than the whole state, so it is also enough that the leader's state is clearly smaller.
        let has_shrunk = snapshot_bytes <= cx.state_size.file_bytes / 4 * 3;
        let margin_bytes = if has_shrunk { 0 } else { needed_bytes };
        let helps = cx.disk.has_room_for(snapshot_bytes) || without_state.has_room_for(snapshot_bytes + margin_bytes);
        if helps && !cx.disk.has_room_for(needed_bytes) {
            cx.inputs.push(Input::PreferSnapshot);
        }
    }

    pub(super) fn is_dropping_appends(&self, cx: &Context) -> bool {
        self.dropping.is_some() && cx.disk.is_low()
    }
}

/// Estimates the disk space for this round's appends and for the entries not yet in the state database. Each is written
/// both to a database and to its write-ahead log.
fn needed_bytes(cx: &Context, append: &Append) -> u64 {
    let log = cx.raft().log();
    let bytes_of = |entries: &[Entry]| entries.iter().map(Entry::weight_bytes).sum::<usize>() as u64;
    let mut incoming_bytes = bytes_of(&append.entries);
    for input in &cx.inputs {
        if let Input::Message(envelope) = input
            && let Body::Append(earlier) = &envelope.body
        {
            incoming_bytes += bytes_of(&earlier.entries);
        }
    }
    2 * bytes_of(log.range(cx.persisted.next(), log.last().0)) + 4 * incoming_bytes
}

/// Returns whether an entry contains an operation that requires free disk space.
fn adds_data(entry: &Entry) -> bool {
    let EntryKind::Command(bytes) = &entry.kind else { return false };
    Command::decode(bytes).is_ok_and(|command| command.calls.iter().any(|call| call.op.free_space_percent() > 0))
}
