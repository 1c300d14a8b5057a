//! What the placement table means for a replica.
//!
//! Every node has a replica of every group. Most are empty and no members of their group; such a replica does nothing until a
//! leader adds it. So replicas are never created or destroyed, and a late message cannot revive one.

use raftdeck_placement::{Epoch, Group, Op, Step, Steward, Table};
use raftdeck_raft::{EntryKind, GroupId, Index};

use super::{Change, Command, Input, Replica, Ticket};

/// Returns the input that brings a group closer to the table. The replica must handle it before any other.
pub fn next_input(
    steward: &mut Steward,
    replica: &Replica,
    table: &Table,
    now_ms: u64,
    ticket: Ticket,
) -> Option<Input> {
    let (own, row) = (&replica.machine().service().placement, table.groups().get(&replica.group())?);
    Some(match steward.step(replica.raft(), own, row, now_ms)? {
        Step::Follow(row) => Input::Request(ticket, Op::Follow(row).into(), None),
        Step::Change(membership) => Input::Change(ticket, Change::To(Box::new(membership))),
        Step::Transfer(node) => Input::Transfer(ticket, node),
    })
}

/// Whether a replica has data that its group no longer needs.
#[must_use]
pub fn has_moved_away(replica: &Replica, table: &Table) -> bool {
    let raft = replica.raft();
    let row =
        table.groups().get(&replica.group()).filter(|row| replica.group() != GroupId::FIRST && !row.uses(raft.id()));
    let is_left = raft.log().last().0 > Index(0) && !raft.in_touch() && replica.unanswered() == 0;
    // After a recovery and a restart, the table may not list the only voter yet. It has the only copy. A damaged one may instead
    // have lost the entries of its move.
    if is_only_voter(replica) && !raft.is_superseded() && !raft.is_damaged() {
        return false;
    }
    // A copy of the table that is older than the row which brought the replica here says nothing about it.
    is_left && row.is_some_and(|row| newest_epoch(replica) <= Some(row.epoch) && !is_forgotten(replica, row.epoch))
}

/// Whether a replica that has moved away may have entries that no other has. Then its data is set aside.
#[must_use]
pub fn may_be_only_copy(replica: &Replica) -> bool {
    replica.raft().is_superseded() || is_only_voter(replica)
}

fn is_only_voter(replica: &Replica) -> bool {
    replica.raft().membership().majority_of(|node| node == replica.raft().id())
}

/// Whether a table that was recovered may have lost the move that made this replica a voter.
#[must_use]
pub fn is_forgotten(replica: &Replica, table: Epoch) -> bool {
    let raft = replica.raft();
    let votes = raft.membership().is_voter(raft.id()) && !raft.is_superseded();
    // After a move, the row without a node follows the membership without it. Only the row of a recovered table comes first.
    let is_unlisted = |row: &Group| !row.uses(raft.id());
    votes && {
        let row = newest_row(replica);
        row.as_ref().is_some_and(is_unlisted) || !table.continues(row.map(|row| row.epoch).unwrap_or_default())
    }
}

fn newest_epoch(replica: &Replica) -> Option<Epoch> {
    newest_row(replica).map(|row| row.epoch)
}

/// After a restart, a voter may not have applied the row that brought it here.
fn newest_row(replica: &Replica) -> Option<Group> {
    let (log, machine) = (replica.raft().log(), replica.machine());
    let mut newest = machine.service().placement.followed().cloned();
    for entry in log.range(Index(machine.applied()).next(), log.last().0) {
        let EntryKind::Command(bytes) = &entry.kind else { continue };
        for call in Command::decode(bytes).into_iter().flat_map(|command| command.calls) {
            if let super::Op::Placement(op) = call.op
                && let Op::Follow(row) = *op
                && newest.as_ref().is_none_or(|newest| newest.epoch < row.epoch)
            {
                newest = Some(row);
            }
        }
    }
    newest
}

#[cfg(test)]
mod tests {
    use raftdeck_placement::Zone;
    use raftdeck_raft::{Config, Damage, Entry, HardState, LogStart, Membership, NodeId, Restart, StorageId, Term};

    use super::*;
    use crate::{group::Retention, storage::new_machine};

    #[test]
    fn the_only_voter_keeps_its_data_although_the_table_does_not_list_it() {
        let (group, node) = (GroupId(2), NodeId(4));
        let table = Table::new(&(1..=3).map(|id| (NodeId(id), Zone(0))).collect(), 2, 3).unwrap();
        let (others, lost) = (vec![NodeId(1), NodeId(2), NodeId(3)], Damage { until: Index(5), term: Term(1) });
        for (voters, damage, has_moved, is_kept) in
            [(vec![node], None, false, true), (vec![node], Some(lost), true, true), (others, None, true, false)]
        {
            let restart = Restart {
                hard: HardState { term: Term(1), damage, ..HardState::default() },
                start: LogStart::default(),
                entries: vec![Entry { index: Index(1), term: Term(1), kind: EntryKind::Noop }],
                applied: Index(0),
            };
            let config = Config::new(node, StorageId(1), Membership::of(voters), 1);
            let replica = Replica::new(group, config, restart, new_machine(group), Retention::new(100, 1 << 20));
            assert_eq!((has_moved_away(&replica, &table), may_be_only_copy(&replica)), (has_moved, is_kept));
        }
    }

    /// A recovered table may omit a voter. The leader follows that row first, and changes the members only then.
    #[test]
    fn a_voter_keeps_its_data_although_its_log_has_a_row_without_it() {
        let (group, node) = (GroupId(2), NodeId(4));
        let table = Table::new(&(1..=3).map(|id| (NodeId(id), Zone(0))).collect(), 2, 3).unwrap();
        let follow = Command::of(0, Op::Follow(table.groups()[&group].clone()), None);
        for (voters, has_moved) in [([3, 4, 5], false), ([1, 2, 3], true)] {
            let restart = Restart {
                hard: HardState { term: Term(1), ..HardState::default() },
                start: LogStart::default(),
                entries: vec![Entry { index: Index(1), term: Term(1), kind: EntryKind::Command(follow.encode()) }],
                applied: Index(0),
            };
            let config = Config::new(node, StorageId(1), Membership::of(voters.map(NodeId)), 1);
            let replica = Replica::new(group, config, restart, new_machine(group), Retention::new(100, 1 << 20));
            assert_eq!(has_moved_away(&replica, &table), has_moved, "voters {voters:?}");
        }
    }
}
