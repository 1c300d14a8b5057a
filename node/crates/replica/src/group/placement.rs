//! Applies the placement table to a replica.
//!
//! Every node has a replica of every group. Most of them are empty non-members, which do nothing until a leader adds
//! them. Because replicas are never created or destroyed, a late message cannot revive one.
//!
//! The table has one *row* per group, which names the group's nodes. Each change gives the row a higher *epoch*, and
//! the group copies its row into its own log. A replica is *superseded* if its group was recovered without it.

use std::collections::BTreeSet;

use raftdeck_placement::{Epoch, Group, Move, Op, Reconciler, State, Step, Table};
use raftdeck_raft::{EntryKind, GroupId, Index, Membership};
use raftdeck_types::ReplicaTime;

use super::{Call, Change, Command, Input, Replica, Ticket};

/// Returns the input that brings a group closer to the table. The replica must handle it before any other.
pub fn next_input(
    reconciler: &mut Reconciler,
    replica: &Replica,
    table: &Table,
    now: ReplicaTime,
    ticket: Ticket,
) -> Option<Input> {
    let own = &replica.machine().service().placement;
    let row = table.groups().get(&replica.group())?;
    let removed = table
        .nodes()
        .iter()
        .filter(|(_, node)| node.state == State::Leaving)
        .map(|(id, _)| *id)
        .collect::<BTreeSet<_>>();
    Some(match reconciler.step(replica.raft(), own, row, &removed, now)? {
        Step::Follow(row) => Input::Request(ticket, Call::of(Op::Follow(row))),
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
    // The group has left this replica behind if it has entries, but no contact with a leader and no pending requests.
    let is_abandoned = raft.log().last().0 > Index(0) && !raft.has_recent_contact() && replica.unanswered() == 0;
    // After a recovery and a restart, the table may not list the only voter yet, and that voter has the only copy. A
    // damaged replica is different: it may just have lost the entries of its move.
    if replica.is_only_voter() && replica.condition().has_whole_log() {
        return false;
    }
    // Ignore a copy of the table that is older than the row that placed the replica here.
    is_abandoned && row.is_some_and(|row| newest_epoch(replica) <= Some(row.epoch) && !is_forgotten(replica, row.epoch))
}

/// Returns whether a replica that has moved away may hold the only copy of some entries. If so, we set its data aside.
#[must_use]
pub fn may_be_only_copy(replica: &Replica) -> bool {
    replica.condition().predates_recovery() || replica.is_only_voter()
}

/// Whether the group may still count on the vote of this replica, because a recovered table has lost some of its moves.
#[must_use]
pub fn is_forgotten(replica: &Replica, table: Epoch) -> bool {
    let raft = replica.raft();
    let (row, proposed_at) = newest_row(replica);
    let has_lost_row = !table.continues(row.as_ref().map(|row| row.epoch).unwrap_or_default());
    // A leader proposes a row only while its membership is committed.
    let committed = raft.log().membership_at(raft.commit().max(proposed_at));
    // We count as a voter if either our latest or our committed membership says so. The table has then forgotten us if
    // it does not continue from our row, or if our row does not match that membership.
    let contradicts_row = |members: &Membership| row.as_ref().is_some_and(|row| !voters_match_row(row, members));
    let mut with_our_vote = [raft.membership(), committed].into_iter().filter(|members| members.is_voter(raft.id()));
    !replica.condition().predates_recovery() && with_our_vote.any(|members| has_lost_row || contradicts_row(members))
}

/// Returns whether the voters match the row, before or after its move. Only a recovered table can cause a mismatch.
fn voters_match_row(row: &Group, members: &Membership) -> bool {
    [&members.voters, &members.outgoing].into_iter().all(|voters| {
        // A move swaps one voter for another, so no set of voters contains both its source and its target.
        let has_both = row.moving.is_some_and(|Move { from, to, .. }| voters.contains(&from) && voters.contains(&to));
        !has_both && voters.iter().all(|voter| row.uses(*voter))
    })
}

fn newest_epoch(replica: &Replica) -> Option<Epoch> {
    newest_row(replica).0.map(|row| row.epoch)
}

/// Returns the newest placement row in the state or the log, and its index if it is not applied yet. After a restart, a
/// voter may not have applied the row that placed it here.
fn newest_row(replica: &Replica) -> (Option<Group>, Index) {
    let log = replica.raft().log();
    let machine = replica.machine();
    let mut newest = machine.service().placement.followed().cloned();
    let mut index = Index(0);
    for entry in log.range(Index(machine.applied()).next(), log.last().0) {
        let EntryKind::Command(bytes) = &entry.kind else { continue };
        for call in Command::decode(bytes).into_iter().flat_map(|command| command.calls) {
            if let super::GroupOp::Placement(op) = call.op
                && let Op::Follow(row) = *op
                && newest.as_ref().is_none_or(|newest| newest.epoch <= row.epoch)
            {
                newest = Some(row);
                index = entry.index;
            }
        }
    }
    (newest, index)
}

#[cfg(test)]
mod tests {
    use raftdeck_placement::Zone;
    use raftdeck_raft::{Config, Damage, Entry, HardState, LogStart, NodeId, Restart, StorageId, Term};
    use raftdeck_types::Stamp;

    use super::*;
    use crate::{group::LogCompaction, storage::new_machine};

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
            let config = Config::new(node, StorageId(1), Membership::from_voters(voters), 1);
            let replica = Replica::new(group, config, restart, new_machine(group), LogCompaction::new(100, 1 << 20));
            assert_eq!((has_moved_away(&replica, &table), may_be_only_copy(&replica)), (has_moved, is_kept));
        }
    }

    /// Whether n4 deletes its replica when the table has n1, n2 and n3. Its log has these entries, none known to be committed.
    fn deletes(voters: [u64; 3], kinds: Vec<EntryKind>) -> bool {
        let table = Table::new(&(1..=3).map(|id| (NodeId(id), Zone(0))).collect(), 2, 3).unwrap();
        let entries = (1..).zip(kinds).map(|(index, kind)| Entry { index: Index(index), term: Term(1), kind });
        let hard = HardState { term: Term(1), ..HardState::default() };
        let restart = Restart { hard, entries: entries.collect(), ..Restart::default() };
        let config = Config::new(NodeId(4), StorageId(1), Membership::from_voters(voters.map(NodeId)), 1);
        let replica =
            Replica::new(GroupId(2), config, restart, new_machine(GroupId(2)), LogCompaction::new(100, 1 << 20));
        has_moved_away(&replica, &table)
    }

    fn follow(replicas: [u64; 3], moving: Option<[u64; 2]>) -> EntryKind {
        let moving = moving.map(|[from, to]| Move { from: NodeId(from), to: NodeId(to), abandoned: false });
        let (replicas, epoch) = (replicas.map(NodeId).into(), Epoch(0));
        let row = Group { replicas, leader: NodeId(1), moving, is_pinned: false, epoch };
        EntryKind::Command(Command::of(Stamp::ZERO, Op::Follow(row), None).encode())
    }

    fn change(outgoing: &[u64], voters: [u64; 3]) -> EntryKind {
        let outgoing = outgoing.iter().copied().map(NodeId).collect();
        EntryKind::Membership(Box::new(Membership { outgoing, ..Membership::from_voters(voters.map(NodeId)) }))
    }

    #[test]
    fn a_voter_that_has_missed_a_part_of_its_move_deletes_its_data() {
        let log = [follow([1, 2, 4], Some([4, 3])), change(&[1, 2, 4], [1, 2, 3]), change(&[], [1, 2, 3])];
        assert!((1..=3).all(|known| deletes([1, 2, 4], log[..known].to_vec())));
    }

    /// A recovered table may omit a voter. The leader follows that row first, and changes the members only then.
    #[test]
    fn a_voter_that_a_row_omits_keeps_its_data_until_its_removal_is_committed() {
        let row = follow([1, 2, 3], None);
        let log = [row.clone(), change(&[4, 5, 6], [1, 2, 3]), change(&[], [1, 2, 3]), row];
        assert_eq!([1, 2, 3, 4].map(|known| deletes([4, 5, 6], log[..known].to_vec())), [false, false, false, true]);
    }

    /// If a recovered table omits the voter n3, a move to n3 seems complete at once.
    #[test]
    fn a_voter_keeps_its_data_after_a_move_to_another_voter() {
        assert!(!deletes([1, 3, 4], vec![follow([1, 2, 4], None)]));
        assert!(!deletes([1, 3, 4], vec![follow([1, 2, 4], Some([4, 3]))]));
    }
}
