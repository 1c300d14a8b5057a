//! The problems of a cluster with their probable causes: what the nodes report, and what this program has met itself.

use std::fmt;

use raftdeck_shared::{
    plain::plain,
    wire::{LinkState, ProblemCause},
};
use serde_json::{Value, json};

use super::view::View;

/// How this program appears among those that have seen a problem.
const HERE: &str = "here";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    cause: ProblemCause,
    /// The node that it concerns.
    node: String,
    detail: String,
    /// Who has seen it, other than the node itself.
    seen_from: Vec<String>,
}

impl Finding {
    pub fn to_json(&self) -> Value {
        let Finding { cause, node, detail, seen_from } = self;
        json!({ "cause": cause.name(), "node": node, "detail": detail, "seen_from": seen_from, "remedy": cause.remedy() })
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.node, self.detail)?;
        if !self.seen_from.is_empty() {
            write!(f, " (seen from {})", self.seen_from.join(", "))?;
        }
        write!(f, "\n  {}", self.cause.remedy())
    }
}

impl View {
    /// One finding for each node and cause. `cluster_id` is that of the cluster file, if there is one.
    pub fn findings(&self, cluster_id: Option<&str>) -> Vec<Finding> {
        let mut findings: Vec<Finding> = Vec::new();
        let mut add = |cause, node: String, detail: &str, from: Option<String>| {
            let from = from.filter(|from| *from != node);
            match findings.iter_mut().find(|known| (known.cause, &known.node) == (cause, &node)) {
                Some(known) => known.seen_from.extend(from),
                None => findings.push(Finding { cause, node, detail: plain(detail), seen_from: Vec::from_iter(from) }),
            }
        };
        let cluster_id = cluster_id.map(str::to_owned).or_else(|| self.cluster_id()).unwrap_or_default();
        for row in &self.rows {
            let (api, here) = (&row.member.api, || Some(HERE.to_owned()));
            if let Some((_, why)) = self.unreached.iter().find(|(address, _)| address == api) {
                add(why.cause, row.name(), &format!("{api}: {why}"), here());
            }
            let Some(status) = &row.status else { continue };
            if status.cluster_id != cluster_id || row.member.id.is_some_and(|id| id != status.node) {
                let detail = format!("{api}: {} of cluster {} answers", status.name, status.cluster_id);
                add(ProblemCause::OtherCluster, row.name(), &detail, here());
                continue;
            }
            for problem in &status.problems {
                let from = Some(row.name()).filter(|_| problem.cause() != ProblemCause::Memory);
                add(problem.cause(), self.name_of(problem.node), &problem.detail, from);
            }
        }
        for node in self.awaited_founders() {
            add(
                ProblemCause::AwaitsFounder,
                self.name_of(node),
                "the first election waits for all first members",
                None,
            );
        }
        findings
    }

    /// The first members that no node reaches, in a cluster that has never had an election.
    fn awaited_founders(&self) -> Vec<u64> {
        let is_new = self.statuses().all(|status| status.term == 0);
        let links = || self.statuses().flat_map(|status| &status.peers);
        let is_reached = |node: &u64| links().any(|peer| peer.node == *node && peer.link() == LinkState::Up);
        let voters = self.newest().filter(|_| is_new).into_iter().flat_map(|status| &status.voters).copied();
        let is_alone = |node: &u64| self.statuses().all(|status| status.node == *node);
        voters.filter(|node| !is_reached(node) && !is_alone(node)).collect()
    }
}
