//! The *condition* of a replica: what is wrong with it, what it may still do, and what it waits for.
//!
//! Only the code that detects or cures a cause looks at that cause. All other code asks the [`Condition`].
//!
//! | cause | condition | votes | leads | cure |
//! |---|---|---|---|---|
//! | its group was bootstrapped twice | [`Wait::Operator`] | no | no | export its jobs, and empty its directory |
//! | its group was recovered without it | [`Wait::NewGeneration`] | no¹ | no | it is set aside for a snapshot (`origin`) |
//! | its machine was rolled back | [`Wait::Confirmation`] | no | no | a leader confirms an index (`witness`) |
//! | its log is short or corrupt, or it diverged | [`Wait::Data`] | no | no | a leader resends entries (`damage`) |
//! | it has lost its state machine | [`Wait::Data`] | yes | no | a snapshot (`lost_state`) |
//! | it has a new data directory | [`Wait::Data`] | yes² | yes² | it rejoins as a learner (`lost_disk`) |
//! | it has no log, and knows no leader | [`Wait::Leader`] | yes² | yes² | a first election, or a recovery |
//! | it is not a member | [`Wait::Membership`] | yes² | yes² | a change of members, or none |
//! | a read found its database corrupt | [`Database::Corrupt`] | yes | hands over | a resync, or else a rewrite |
//! | its database failed a write or a load | [`Database::Failed`] | yes | hands over | the same, or a rebuild from the log |
//!
//! ¹ Once it has stored a term of the new generation, which marks it as damaged.
//! ² Its data allows it. The membership decides whether its vote counts, and whether it campaigns.
//!
//! A replica that waits for anything does not count towards a quorum, and serves no client. If it has several causes,
//! it waits for the first in the table. The scheduler's `resync` and `replacement` cure the database.

use crate::{Index, Raft};

/// What a replica waits for before it takes its full part in its group, from the worst to the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// It has halted for good.
    Operator,
    /// It has halted until a snapshot of the recovered group replaces its data.
    NewGeneration,
    /// Only a leader can tell how much it has forgotten.
    Confirmation,
    /// It needs entries or a snapshot, and perhaps its promotion.
    Data,
    Leader,
    Membership,
}

/// The condition of a replica's state database. Only the driver can know it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Database {
    #[default]
    Sound,
    /// It is corrupt beyond what copies of single records have repaired, but can still be written.
    Corrupt,
    /// It is corrupt, and no longer follows the state in memory. The replica works from its log and its memory.
    Failed,
}

/// See the module documentation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    wait: Option<Wait>,
    database: Database,
    is_voter: bool,
    is_log_empty: bool,
    // A worse cause hides these three in `wait`, but they still limit what may be done with the data.
    is_superseded: bool,
    is_damaged: bool,
    lacks_state: bool,
}

impl Raft {
    /// Returns the condition of this replica, whose state database is as the driver says.
    #[must_use]
    pub fn condition(&self, database: Database) -> Condition {
        Condition {
            wait: self.wait(),
            database,
            is_voter: self.membership().is_voter(self.id()),
            is_log_empty: self.log().last().0 == Index(0),
            is_superseded: self.is_superseded(),
            is_damaged: self.is_damaged(),
            lacks_state: self.lacks_state(),
        }
    }

    fn wait(&self) -> Option<Wait> {
        let membership = self.membership();
        let awaits_promotion = membership.learners.get(&self.id()).is_some_and(|learner| learner.promote);
        if self.is_second_copy() {
            Some(Wait::Operator)
        } else if self.is_superseded() {
            Some(Wait::NewGeneration)
        } else if self.is_rolled_back() {
            Some(Wait::Confirmation)
        } else if !self.is_intact() {
            Some(Wait::Data)
        } else if self.log().last().0 == Index(0) {
            Some(if self.leader().is_some() { Wait::Data } else { Wait::Leader })
        } else if !membership.contains(self.id()) {
            Some(Wait::Membership)
        } else if !membership.admits(self.id(), self.storage()) || awaits_promotion {
            Some(Wait::Data)
        } else {
            None
        }
    }
}

impl Condition {
    #[must_use]
    pub fn waits_for(self) -> Option<Wait> {
        self.wait
    }

    /// Returns whether the replica can keep the promise of a vote.
    #[must_use]
    pub fn may_vote(self) -> bool {
        !self.is_damaged && self.wait != Some(Wait::Operator)
    }

    /// Returns whether the replica has all the data that a leader needs.
    #[must_use]
    pub fn may_lead(self) -> bool {
        self.may_vote() && self.has_state() && !self.predates_recovery()
    }

    /// Returns whether the replica counts towards the quorum of its group.
    #[must_use]
    pub fn counts(self) -> bool {
        self.can_serve() && self.is_voter
    }

    /// Returns whether the replica is a voter or a learner with all its data.
    #[must_use]
    pub fn can_serve(self) -> bool {
        self.wait.is_none()
    }

    /// Returns whether the replica has a state machine to apply its log to.
    #[must_use]
    pub fn has_state(self) -> bool {
        !self.lacks_state
    }

    /// Returns whether the replica's data is from before a recovery. It may then have jobs that the group lacks.
    #[must_use]
    pub fn predates_recovery(self) -> bool {
        self.is_superseded
    }

    /// Returns whether the log has all that the replica has acknowledged in the group's present generation.
    #[must_use]
    pub fn has_whole_log(self) -> bool {
        !self.is_damaged && !self.is_superseded
    }

    /// Returns whether the replica is empty, and must not help to bootstrap its group. `may_bootstrap` says whether an
    /// undamaged replica in its data directory could.
    #[must_use]
    pub fn must_be_filled(self, may_bootstrap: bool) -> bool {
        self.is_log_empty && (!may_bootstrap || self.is_damaged)
    }

    /// Returns whether the state database must be replaced. Until then, the replica lets others lead.
    #[must_use]
    pub fn needs_new_database(self) -> bool {
        self.database != Database::Sound
    }

    /// Returns whether the state database may be written, and asked for the values that an entry needs.
    #[must_use]
    pub fn can_use_database(self) -> bool {
        self.database != Database::Failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Damage, HardState, Learner, LogStart, Membership, NodeId, Restart, StorageId, Term};

    const ME: NodeId = NodeId(1);

    /// Starts n1 with a log that was compacted at entry 5.
    fn started(change: impl FnOnce(&mut Restart)) -> Raft {
        let membership = Membership::from_voters([1, 2, 3].map(NodeId));
        let mut found = Restart {
            hard: HardState { term: Term(1), ..HardState::default() },
            start: LogStart { index: Index(5), term: Term(1), membership },
            applied: Index(5),
            entries: Vec::new(),
        };
        change(&mut found);
        Raft::new(Config::new(ME, StorageId(1), Membership::default(), 1), found)
    }

    fn damaged(term: Term) -> Raft {
        started(|found| found.hard.damage = Some(Damage { until: Index(9), term }))
    }

    fn learner(promote: bool) -> Raft {
        started(|found| {
            found.start.membership.voters.remove(&ME);
            found.start.membership.learners.insert(ME, Learner { promote, ..Learner::default() });
        })
    }

    fn halted(halt: impl FnOnce(&mut Raft)) -> Raft {
        let mut raft = started(|_| {});
        halt(&mut raft);
        raft
    }

    #[test]
    fn each_cause_has_the_condition_of_the_table() {
        let outside = started(|found| _ = found.start.membership.voters.remove(&ME));
        // The answers are: may vote, may lead, counts, can serve.
        let cases = [
            (started(|_| {}), None, [true, true, true, true]),
            (learner(false), None, [true, true, false, true]),
            (halted(Raft::halt_as_second_copy), Some(Wait::Operator), [false; 4]),
            (halted(|raft| raft.learn_generation(1)), Some(Wait::NewGeneration), [true, false, false, false]),
            (damaged(Damage::UNKNOWN_TERM), Some(Wait::Confirmation), [false; 4]),
            (damaged(Term(1)), Some(Wait::Data), [false; 4]),
            (started(|found| found.applied = Index(0)), Some(Wait::Data), [true, false, false, false]),
            (learner(true), Some(Wait::Data), [true, true, false, false]),
            (started(|found| *found = Restart::default()), Some(Wait::Leader), [true, true, false, false]),
            (outside, Some(Wait::Membership), [true, true, false, false]),
        ];
        for (row, (raft, wait, answers)) in cases.into_iter().enumerate() {
            let condition = raft.condition(Database::Sound);
            assert_eq!(condition.waits_for(), wait, "row {row}");
            let given = [condition.may_vote(), condition.may_lead(), condition.counts(), condition.can_serve()];
            assert_eq!(given, answers, "row {row}");
        }
    }

    #[test]
    fn a_worse_cause_does_not_hide_what_the_data_allows() {
        let mut raft = damaged(Term(1));
        raft.halt_as_second_copy();
        raft.learn_generation(1);
        let condition = raft.condition(Database::Failed);
        assert_eq!(condition.waits_for(), Some(Wait::Operator));
        assert!(condition.predates_recovery() && !condition.has_whole_log() && !condition.can_use_database());
    }
}
