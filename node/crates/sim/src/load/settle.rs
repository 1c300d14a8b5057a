//! The checks that must pass after all faults have ended.

use std::collections::BTreeSet;

use raftdeck_raft::NodeId;

use super::{Workload, operator::Operator};
use crate::{
    cluster::{Cluster, transcript},
    violation::Violation,
};

impl Cluster {
    /// Checks that every member has each acknowledged job, either unfinished or counted as finished.
    pub(crate) fn check_nothing_lost(&self) -> Result<(), Violation> {
        for id in self.members() {
            let machine = self.replica(id).expect("all nodes are up").machine();
            Workload::check_calls_ran_once(id, machine)?;
            Operator::check_fired_once(id, machine)?;
            self.check_has_jobs(id, machine, &self.expected_jobs(self.committed()))?;
        }
        Ok(())
    }

    /// Returns the members according to the leader, except those that are switched off.
    pub(crate) fn members(&self) -> BTreeSet<NodeId> {
        let leader = self.leader().and_then(|id| self.replica(id));
        let members = leader.into_iter().flat_map(|replica| replica.raft().membership().members());
        members.filter(|id| !self.is_off(*id)).collect()
    }

    /// Checks that all members have converged on the leader's state. Otherwise returns what is still outstanding.
    pub(crate) fn check_settled(&self) -> Result<(), String> {
        let leader = self.leader().ok_or("there is no leader")?;
        let leads = self.replica(leader).expect("a leader is up");
        let membership = leads.raft().membership();
        if membership.is_joint() {
            return Err("the membership is joint".into());
        }
        if !membership.is_voter(leader) {
            return Err(format!("{leader} leads and is not a voter"));
        }
        if let Some(queue) = leads.machine().service().jobs.paused_queues().next() {
            return Err(format!("queue {queue} is paused"));
        }
        if let Some((node, _)) = membership.learners.iter().find(|(id, learner)| learner.promote && !self.is_off(**id))
        {
            return Err(format!("{node} is not promoted"));
        }
        for id in self.members() {
            let replica = self.replica(id).ok_or(format!("{id} is down"))?;
            let same = replica.raft().commit() == leads.raft().log().last().0
                && replica.raft().term() == leads.raft().term()
                && replica.machine().applied() == leads.machine().applied()
                && replica.machine().state_hash() == leads.machine().state_hash();
            if !same {
                return Err(format!("{id} differs from its leader {leader}"));
            }
            if !replica.raft().is_intact() {
                return Err(format!("{id} is damaged"));
            }
        }
        Ok(())
    }

    /// Describes the state of all nodes in one line, for error messages.
    pub(crate) fn describe(&self) -> String {
        let line = |id| {
            let replica = self.replica(id);
            let followers = replica
                .into_iter()
                .flat_map(|r| r.raft().followers())
                .map(|(node, p)| format!(", to {node} {:?} from {} ({:?} in flight)", p.sending, p.next, p.in_flight));
            transcript::status(id, replica) + &followers.collect::<String>()
        };
        let lines: Vec<String> = self.ids().into_iter().filter(|id| !self.is_off(*id)).map(line).collect();
        let newest = self.ids().into_iter().filter_map(|id| self.replica(id));
        let newest = newest.max_by_key(|r| r.raft().log().last());
        let members = newest.map(|r| transcript::members(r.raft().id(), Some(r))).unwrap_or_default();
        format!("{}; newest: {members}", lines.join(" / "))
    }
}
