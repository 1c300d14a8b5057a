//! Keeps operations out of the log that a member cannot read, or that use the lease of another user.

use std::collections::BTreeMap;

use raftdeck_raft::{NodeId, RoleKind};

use crate::group::{Op, Refused, Replica};

#[derive(Debug, Default)]
pub(super) struct Guard {
    /// The newest format of log entries that each peer reads, as of its last connection.
    pub(super) formats: BTreeMap<NodeId, u32>,
}

impl Guard {
    /// Checks an operation before the replica gets it.
    pub(super) fn check(&self, replica: &Replica, op: &Op, user: Option<&str>) -> Result<(), Refused> {
        let checked = self.check_format(replica, op).and_then(|()| check_leases(replica, op, user));
        // A follower may be behind, so the leader has the last word.
        let raft = replica.raft();
        checked.map_err(|why| {
            if raft.role() == RoleKind::Leader { why } else { Refused::NotLeader { leader: raft.leader() } }
        })
    }

    /// An older member would refuse the entry and all later ones. If such members are a majority, the cluster would stop.
    fn check_format(&self, replica: &Replica, op: &Op) -> Result<(), Refused> {
        let members = replica.raft().membership();
        let older = self.formats.iter().find(|(node, format)| **format < op.format() && members.contains(**node));
        older.map_or(Ok(()), |(node, _)| Err(Refused::OlderRelease(*node)))
    }
}

/// A token is the log index of its claim. Once that entry is applied, the lease is either live, with a known owner, or over for
/// good. Before that its owner is unknown, and a user could have guessed the token.
fn check_leases(replica: &Replica, op: &Op, user: Option<&str>) -> Result<(), Refused> {
    let (Some(op), Some(user)) = (op.as_jobs(), user) else { return Ok(()) };
    let machine = replica.machine();
    for lease in op.leases() {
        if lease.token.0 > machine.applied() {
            return Err(Refused::AskAgain(format!("no lease has the token {} yet", lease.token.0)));
        }
        if machine.service().jobs.is_foreign(lease, user) {
            return Err(Refused::ForeignLease { job: lease.job.0 });
        }
    }
    Ok(())
}
