//! The restrictions that operators can place on operations: users with roles, and alarms.

use std::collections::BTreeSet;

use raftdeck_state_machine::{Table, Tracked};
use serde::{Deserialize, Serialize};

use crate::{Access, Action, Auth, AuthChange, LeaseId, Op, Refusal, Rights, Sender, leases::Leases};

/// An alarm restricts the whole store until it is cleared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Alarm {
    /// The node that caused it, or 0.
    pub member: u64,
    pub kind: AlarmKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum AlarmKind {
    /// Operations that add data are refused.
    NoSpace,
    /// Keys can be neither read nor written.
    Corrupt,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RestrictionsRecord {
    pub(crate) auth: Auth,
    pub(crate) alarms: BTreeSet<Alarm>,
}

#[derive(Clone, Debug)]
pub(crate) struct RestrictionTable;

impl Table for RestrictionTable {
    const NAME: &'static str = "key_restrictions";
    type Key = u64;
    type Value = RestrictionsRecord;
}

/// The key of the only row, which is created by the first change.
const ROW: u64 = 1;

#[derive(Clone, Debug, Default)]
pub(crate) struct Restrictions {
    pub(crate) table: Tracked<RestrictionTable>,
}

impl Restrictions {
    pub(crate) fn get(&self) -> &RestrictionsRecord {
        static NONE: RestrictionsRecord = RestrictionsRecord { auth: Auth::NEW, alarms: BTreeSet::new() };
        self.table.get(&ROW).unwrap_or(&NONE)
    }

    pub(crate) fn set_auth(&mut self, auth: Auth) {
        self.table.insert(ROW, RestrictionsRecord { auth, alarms: self.get().alarms.clone() });
    }

    pub(crate) fn change_auth(&mut self, change: &AuthChange) -> Result<(), Refusal> {
        self.get().auth.changed(change).map(|auth| self.set_auth(auth))
    }

    /// Raises or clears an alarm. Returns whether that changed anything.
    pub(crate) fn set_alarm(&mut self, alarm: Alarm, is_raised: bool) -> bool {
        let mut row = self.get().clone();
        let is_changed = if is_raised { row.alarms.insert(alarm) } else { row.alarms.remove(&alarm) };
        self.table.insert(ROW, row);
        is_changed
    }

    /// Checks that the sender may execute an operation, and that no alarm forbids it.
    pub(crate) fn check(&self, sender: &Sender, op: &Op, leases: &Leases) -> Result<(), Refusal> {
        let RestrictionsRecord { auth, alarms } = self.get();
        match auth.rights(sender)? {
            Rights::All => {}
            rights => check_rights(&rights, op, leases)?,
        }
        alarms.iter().try_for_each(|alarm| match alarm.kind {
            AlarmKind::NoSpace if op.adds() => Err(Refusal::NoSpace),
            AlarmKind::Corrupt
                if matches!(
                    op,
                    Op::Do(_) | Op::Large(_) | Op::Compact { .. } | Op::Grant { .. } | Op::Revoke { .. }
                ) =>
            {
                Err(Refusal::Corrupt)
            }
            AlarmKind::NoSpace | AlarmKind::Corrupt => Ok(()),
        })
    }
}

/// Checks a sender's rights for an operation. Leases have no owner, so using one requires access to all of its keys.
fn check_rights(rights: &Rights<'_>, op: &Op, leases: &Leases) -> Result<(), Refusal> {
    let check_lease = |lease, access| rights.check_keys(leases.keys(lease), access);
    match op {
        Op::Do(action) | Op::Large(action) => {
            rights.check_action(action)?;
            leases_of(action).into_iter().try_for_each(|lease| check_lease(lease, Access::Write))
        }
        Op::Revoke { lease } | Op::Renew { lease } => check_lease(*lease, Access::Write),
        Op::Lease { lease } => check_lease(*lease, Access::Read),
        Op::RenewAll { leases } => leases.iter().try_for_each(|lease| check_lease(*lease, Access::Write)),
        Op::Grant { .. } | Op::LeaseTime { .. } => Ok(()),
        Op::Leases
        | Op::Compact { .. }
        | Op::Auth(_)
        | Op::Alarm { .. }
        | Op::From { .. }
        | Op::Pieces { .. }
        | Op::Outage { .. } => rights.check_root(),
    }
}

/// Returns the leases to which an action may attach keys.
fn leases_of(action: &Action) -> BTreeSet<LeaseId> {
    match action {
        Action::Put(put) => BTreeSet::from([put.lease]),
        Action::Txn(txn) => txn.actions().flat_map(leases_of).collect(),
        Action::Range(_) | Action::Delete(_) => BTreeSet::new(),
    }
}
