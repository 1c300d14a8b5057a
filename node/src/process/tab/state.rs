//! Describes a node's role for its banner and tab title. The role and term shown are group 1's.

use raftdeck_look::banner::{Banner, Mood, Outage};
use raftdeck_raft::NodeId;
use raftdeck_shared::{
    plain::plain,
    wire::{self, FaultSpec, NodeStatus, Role, Standing, fault_spec::Fault},
};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct State {
    pub(super) title: String,
    pub(super) banner: Banner,
}

impl State {
    pub(super) fn from_status(status: &NodeStatus, name_of: &dyn Fn(NodeId) -> String) -> State {
        let NodeStatus { term, commit, executing, .. } = *status;
        let name = plain(&status.name);
        let is_pause = |fault: &wire::Fault| matches!(fault.spec, Some(FaultSpec { fault: Some(Fault::Pause(_)), .. }));
        if status.faults.iter().any(is_pause) {
            return State::broken(Outage::Frozen, &name, Some(term));
        }
        let (role, star) = match status.role() {
            Role::Leader => ("LEADER", "★ "),
            _ if status.standing() == Standing::Halted => ("HALTED", ""),
            _ if status.standing() == Standing::Learner => ("LEARNER", ""),
            // Every node of a new cluster is empty until its first entry arrives.
            _ if status.standing() == Standing::Resyncing && (status.last > 0 || status.term > 1) => ("RESYNCING", ""),
            Role::Candidate => ("CANDIDATE", ""),
            Role::PreCandidate => ("PRE-CANDIDATE", ""),
            Role::Follower | Role::Unspecified => ("FOLLOWER", ""),
        };
        let mood = match status.role() {
            Role::Leader => Mood::Leads,
            _ if status.leader == 0 => Mood::Unsettled,
            _ => Mood::Follows,
        };
        let mut parts = vec![format!("{name} {star}{}", role.to_lowercase()), format!("term {term}")];
        if status.leader == 0 {
            parts.push("no leader".into());
        } else if status.leader != status.node {
            parts.push(format!("follows {}", plain(&name_of(NodeId(status.leader)))));
        }
        if !status.faults.is_empty() {
            parts.push(format!("faults {}", status.faults.len()));
        }
        if !status.groups.is_empty() {
            let led = status.groups.iter().filter(|group| group.leader == status.node).count();
            parts.push(format!("leads {led} of {} groups", status.groups.len()));
        }
        parts.extend([format!("commit {commit}"), format!("jobs {executing}")]);
        let title = format!("{name} {star}T{term}");
        State { title, banner: Banner { name, role, term: Some(term), mood, summary: parts.join("  ") } }
    }

    /// Returns the state of this node once it no longer works.
    pub(super) fn after(&self, outage: Outage) -> State {
        State::broken(outage, &self.banner.name, self.banner.term)
    }

    fn broken(outage: Outage, name: &str, term: Option<u64>) -> State {
        State { title: outage.title(name), banner: outage.banner(name, term) }
    }
}
