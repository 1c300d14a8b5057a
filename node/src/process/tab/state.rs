//! Describes a node's role for its banner and tab title. The role and term shown are group 1's.

use raftdeck_look::banner::{Banner, Mood};
use raftdeck_raft::NodeId;
use raftdeck_shared::{
    describe,
    plain::plain,
    wire::{self, FaultSpec, NodeStatus, Role, fault_spec::Fault},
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
            return State::broken(&name, "FROZEN", "frozen", Some(term));
        }
        let (role, star) = match status.role() {
            Role::Leader => ("LEADER", "★ "),
            Role::Candidate => ("CANDIDATE", ""),
            Role::PreCandidate => ("PRE-CANDIDATE", ""),
            Role::Follower | Role::Unspecified => ("FOLLOWER", ""),
        };
        let mood = match status.role() {
            Role::Leader => Mood::Leads,
            _ if status.leader == 0 => Mood::Unsettled,
            _ => Mood::Follows,
        };
        let mut parts = vec![format!("{name} {star}{}", describe::role(status.role())), format!("term {term}")];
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

    /// Returns the state of a node that is running but did not report its status in time.
    pub(super) fn silent(name: &str) -> State {
        let name = plain(name);
        State { title: format!("{name} ?"), ..State::broken(&name, "SILENT", "does not answer", None) }
    }

    pub(super) fn down(&self) -> State {
        State::broken(&self.banner.name, "DOWN", "down", self.banner.term)
    }

    /// Returns the state of a node that is not working. `role` goes in the banner, and `words` in the title.
    fn broken(name: &str, role: &'static str, words: &str, term: Option<u64>) -> State {
        let summary = format!("{name} {words}");
        State {
            title: summary.clone(),
            banner: Banner { name: name.to_owned(), role, term, mood: Mood::Broken, summary },
        }
    }
}
