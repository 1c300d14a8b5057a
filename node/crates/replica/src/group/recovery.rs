//! Recovers a group that has lost its quorum. The group continues from one node as a new generation (see `origin` in
//! `raftdeck_raft`).
//!
//! 1. Group 1 records the generation and places the group on live nodes. Every old replica that learns of this stops.
//! 2. The chosen node applies its whole log, skips the indexes and ids of the old generation, and leads alone.
//! 3. The reconciler adds the other replicas. Each sets its old data aside and gets a snapshot.
//!
//! When group 1 itself is recovered, it cannot take the first step, so its table changes in the second.

use raftdeck_placement::{ConfigChange, Group, Lineage, Op, PER_GENERATION, Recovery, StoredConfig};
use raftdeck_raft::{
    Damage, GroupId, Index, Learner, LogStart, Membership, Origin, Raft, StorageId, Term, Wait, Write,
};
use raftdeck_shared::{cluster::ClusterSettings, identity::Role};
use raftdeck_state_machine::Call;
use raftdeck_types::{Stamp, WallTime};
use raftdeck_users::{Grant, Users};

use super::{Command, Machine, Refused, Replica};
use crate::storage::Tail;

/// How many terms a recovery skips, because the lost replicas may have held elections without this one.
const SKIPPED_TERMS: u64 = 1_000;

/// Marks the replica as damaged in the same write that stores a later generation's term. Until the snapshot is
/// installed, we only know of that generation in memory. Without the mark, a restarted replica could elect a leader
/// together with replicas that were presumed lost.
pub(super) fn without_superseded_vote(mut write: Write, raft: &Raft) -> Write {
    let (until, last_term) = raft.log().last();
    if raft.is_superseded() && write.hard.term > last_term {
        write.hard.damage.get_or_insert(Damage { until, term: write.hard.term });
    }
    write
}

/// The data from which the new generation starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// The state of the node's replica, and all entries of its log.
    Replica,
    /// The files that the node has set aside.
    SetAside,
    Empty,
}

/// An operator's request to recover a group from this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryRequest {
    pub recovery: Recovery,
    pub source: Source,
    pub unix_ms: WallTime,
    /// If true, only check whether the recovery is possible.
    pub is_dry_run: bool,
    /// The name in the caller's certificate. Set if this node's group 1 is empty and has no users to check the name
    /// against. Group 1 is then only recovered if its recovered users accept the name as an admin. No other group can
    /// be recovered before group 1.
    pub unchecked_user: Option<String>,
    /// The cluster-wide settings in the file of the node.
    pub file_settings: Option<ClusterSettings>,
    /// The group's row in this node's table, which the new generation starts with. A restart can roll the table back to
    /// before the recovery, and the reconciler would otherwise complete a move that the recovery cancelled.
    pub row: Option<Group>,
    /// The longer log of a replica that has lost its state.
    pub other_log: Option<Tail>,
}

impl RecoveryRequest {
    /// Checks that `replica` may carry out this request. `lineage` comes from this node's group 1.
    ///
    /// # Errors
    /// Returns the reason why the request is refused.
    pub fn check(&self, replica: &Replica, lineage: &Lineage) -> Result<(), Refused> {
        let raft = replica.raft();
        let condition = replica.condition();
        let Recovery { group, generation, .. } = self.recovery;
        let refuse = |why: &str| Err(Refused::NotNow(format!("group {} {why}", group.0)));
        self.recovery.check_after(raft.origin().generation).map_err(|why| Refused::NotNow(why.to_string()))?;
        // Allow a stuck leader: a corrupt record may stop it from making the snapshot that its majority needs, and it
        // has every committed entry.
        let is_stuck_leader = raft.leader() == Some(raft.id())
            && self.source == Source::Replica
            && replica.progress().commit_stalled_ms().is_some();
        match self.source {
            _ if condition.waits_for() == Some(Wait::Operator) => refuse("is a second copy on this node"),
            _ if raft.has_recent_contact() && !is_stuck_leader => refuse("has a leader, and needs no recovery"),
            _ if group != GroupId::FIRST && !self.is_dry_run && lineage.generation(group) != generation => {
                refuse(&format!("is to have generation {}, not {generation}", lineage.generation(group)))
            }
            Source::Empty if group == GroupId::FIRST => refuse("cannot begin empty: restore a backup"),
            Source::Replica if !condition.has_state() => refuse("has lost its state on this node"),
            Source::Replica if raft.log().last().0 == Index(0) => refuse("has no entries on this node"),
            Source::Replica | Source::SetAside | Source::Empty => Ok(()),
        }
    }

    /// Checks that the recovered users accept `unchecked_user`, if set, as an admin.
    fn check_user(&self, users: &Users) -> Result<(), Refused> {
        let Some(name) = &self.unchecked_user else { return Ok(()) };
        // Without a user of this name, the role in the certificate counts.
        let is_no_admin = |grant: Grant| grant.is_limited() || !grant.roles.contains(&Role::Admin);
        if users.is_disabled(name) || users.grant(name).is_some_and(is_no_admin) {
            return Err(Refused::NotNow(format!("in the data to recover, user {name} is disabled or is no admin")));
        }
        Ok(())
    }

    /// Turns `machine` into the first state of the new generation, and returns the start of the new log. `end` is the
    /// end of the old log, and `term` is the highest term that this node has seen.
    ///
    /// # Errors
    /// Fails if the state is already of this generation, its users reject the caller, or the table rejects the node.
    pub fn begin(
        &self,
        machine: &mut Machine,
        end: &LogStart,
        (term, storage): (Term, StorageId),
    ) -> Result<LogStart, Refused> {
        let Recovery { group, node, generation, .. } = self.recovery;
        self.check_user(&machine.service().users)?;
        let placement = &machine.service().placement;
        let before = placement.origin().generation;
        let has_table = placement.table().is_some();
        // Record the new generation's origin. If the state holds the table, try the recovery on a copy first, so that a
        // refusal leaves `machine` unchanged.
        let mut ops = vec![Op::Found(Origin::new(generation, self.unix_ms.0, node))];
        let mut checked = self.recovery.check_after(before);
        if has_table {
            ops.push(Op::Recover(self.recovery.clone()));
            checked = checked.and(placement.clone().apply(&ops[1]));
        }
        checked.map_err(|why| Refused::NotNow(why.to_string()))?;
        if group != GroupId::FIRST {
            ops.extend(self.row.clone().map(Op::Follow));
        }
        ops.extend(self.file_settings.as_ref().and_then(|file| op_to_keep_settings(placement, file)));
        apply(machine, ops);
        // Skip past any index or id that the lost replicas may have handed out.
        let steps = u64::from(generation - before);
        let skipped = steps * PER_GENERATION;
        machine.await_epoch(skipped);

        // This node becomes the only voter.
        let mut membership = Membership { storages: [(node, storage)].into(), ..Membership::from_voters([node]) };
        if group == GroupId::FIRST {
            // All nodes stay in the cluster. With a table, the reconciler gives them their votes.
            let old = &end.membership;
            let learner = |other| (other, Learner { promote: !has_table && old.is_voter(other), storage: None });
            membership.learners = old.members().into_iter().filter(|other| *other != node).map(learner).collect();
            membership.addresses.clone_from(&old.addresses);
        }
        Ok(LogStart {
            index: Index(machine.applied()),
            term: Term(term.max(end.term).0 + steps * SKIPPED_TERMS),
            membership,
        })
    }
}

/// Prepares one group's state when a cluster with several groups is restored from a backup. `indexes` holds each
/// group's last index in the backup. The groups were copied one after another, so only these indexes reliably give each
/// group's generation.
pub fn resume(machine: &mut Machine, group: GroupId, indexes: &[u64]) {
    let mut ops = vec![Op::Clear];
    ops.extend(config_reset(machine));
    if let own @ 1.. = generation(machine.applied()) {
        ops.push(Op::Found(Origin { generation: own, id: 1 })); // The same on all nodes.
    }
    if group == GroupId::FIRST {
        ops.push(Op::Resume(GroupId::all(indexes.len()).zip(indexes.iter().copied().map(generation)).collect()));
    }
    apply(machine, ops);
}

/// Sets or clears the hold on a restored cluster. The backup may come from a cluster that was itself on hold.
pub(crate) fn set_hold(machine: &mut Machine, is_held: bool) {
    if machine.service().placement.is_held() != is_held {
        apply(machine, vec![Op::Hold(is_held)]);
    }
}

/// Clears the stored addresses, so that a new cluster does not contact the old cluster's machines.
pub(crate) fn forget_addresses(machine: &mut Machine) {
    if !machine.service().placement.config().addresses.is_empty() {
        apply(machine, vec![Op::Configure(ConfigChange::ForgetAddresses)]);
    }
}

/// Returns an operation that stores the agreed settings, as `config apply` does, if `file` differs from them. The only
/// voter is a majority, so a file that the lost nodes had outvoted would otherwise take effect and might delete jobs.
fn op_to_keep_settings(placement: &raftdeck_placement::Placement, file: &ClusterSettings) -> Option<Op> {
    let agreed = &placement.agreed().settings;
    let differs = ClusterSettings::parse(agreed).ok()? != *file;
    (differs && placement.config().version == 0).then(|| Op::Configure(ConfigChange::Settings(agreed.clone())))
}

/// Stores the agreed settings if `file` differs from them. See [`op_to_keep_settings`].
pub(crate) fn keep_settings(machine: &mut Machine, file: &ClusterSettings) {
    if let Some(op) = op_to_keep_settings(&machine.service().placement, file) {
        apply(machine, vec![op]);
    }
}

/// Clears the stored settings, so that a restored cluster uses its files. The operator would have no chance to change
/// stored settings before they delete old jobs.
pub(crate) fn forget_config(machine: &mut Machine) {
    if let Some(reset) = config_reset(machine) {
        apply(machine, vec![reset]);
    }
}

/// Returns the operation that clears the stored configuration, or `None` if nothing is stored.
fn config_reset(machine: &Machine) -> Option<Op> {
    let placement = &machine.service().placement;
    let has_config = *placement.config() != StoredConfig::default() || placement.agreed().version > 0;
    has_config.then_some(Op::Configure(ConfigChange::ForgetAll))
}

/// Initialises an empty state for a group that is missing from a backup, skipping `skipped` ids and revisions.
pub fn begin_empty(machine: &mut Machine, skipped: u64) {
    apply(machine, vec![Op::Found(Origin { generation: generation(skipped), id: 1 })]);
    machine.skip(skipped);
}

/// Returns the generation that a log index belongs to. Each generation has its own range of indexes.
fn generation(index: u64) -> u32 {
    u32::try_from(index / PER_GENERATION).unwrap_or(u32::MAX)
}

/// Applies operations that cannot fail, as one entry.
fn apply(machine: &mut Machine, ops: Vec<Op>) {
    let calls = ops.into_iter().map(Call::of).collect();
    let _ = machine.apply(machine.applied() + 1, &Command { stamp_ms: Stamp::ZERO, elapsed_ms: None, calls });
}

#[cfg(test)]
mod tests {
    use raftdeck_placement::{Epoch, Move};
    use raftdeck_raft::NodeId;

    use super::*;
    use crate::storage::new_machine;

    fn request(generation: u32) -> RecoveryRequest {
        RecoveryRequest {
            recovery: Recovery { group: GroupId(2), node: NodeId(1), generation, silent: [].into() },
            source: Source::Replica,
            unix_ms: WallTime(1),
            is_dry_run: false,
            unchecked_user: None,
            file_settings: None,
            row: None,
            other_log: None,
        }
    }

    /// Submits a job, and returns its id, the last token and the revision.
    fn numbers_at(machine: &mut Machine, unix_ms: u64) -> [u64; 3] {
        let submit = raftdeck_jobs::Op::Submit(raftdeck_jobs::Submit::of(vec![raftdeck_jobs::NewJob::default()]));
        machine.apply(machine.applied() + 1, &Command::of(Stamp(unix_ms), submit, None));
        let state = machine.service();
        let job = state.jobs.live().last().unwrap().id;
        assert_eq!(job.group(), 2);
        [job.0, state.jobs.token_at(machine.applied()).0, state.keys.revision().cast_unsigned()]
    }

    #[test]
    fn numbers_rise_through_any_order_of_restores_and_recoveries() {
        for seed in 0..50 {
            let mut states = vec![new_machine(GroupId(2))];
            let mut last = [0; 3];
            for second in 0..12 {
                let drawn = raftdeck_state_machine::digest(&(seed, second)) as usize;
                let mut machine = states[drawn / 2 % states.len()].clone();
                if drawn.is_multiple_of(2) {
                    machine.await_epoch(crate::storage::rescue::restore::SKIPPED);
                } else {
                    let request = request(machine.service().placement.origin().generation + 1);
                    request.begin(&mut machine, &LogStart::default(), (Term(1), StorageId(1))).unwrap();
                }
                states.push(machine.clone());
                let unix_ms = 1_800_000_000_000 + 1_000 * second;
                let first = numbers_at(&mut machine, unix_ms);
                assert!(first.iter().zip(last).all(|(new, old)| *new > old), "seed {seed}: {first:?} after {last:?}");
                states.push(machine.clone());
                last = numbers_at(&mut machine, unix_ms);
            }
        }
    }

    #[test]
    fn a_recovered_group_no_longer_follows_the_move_that_was_under_way() {
        let group = GroupId(2);
        let node = NodeId(1);
        let replicas = [1, 2, 3].map(NodeId).into();
        let row = Group { replicas, leader: node, moving: None, is_pinned: false, epoch: Epoch(2) };
        let moving = Some(Move { from: node, to: NodeId(4), abandoned: false });
        let mut machine = new_machine(group);
        apply(&mut machine, vec![Op::Follow(Group { moving, epoch: Epoch(1), ..row.clone() })]);

        let request = RecoveryRequest { row: Some(row.clone()), ..request(1) };
        request.begin(&mut machine, &LogStart::default(), (Term(1), StorageId(1))).unwrap();
        assert_eq!(machine.service().placement.followed(), Some(&row));
    }
}
