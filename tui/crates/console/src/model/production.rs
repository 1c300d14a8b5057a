//! The overview of a cluster without fault injection. It lists the problems and the recent changes where other clusters
//! have their picture.

use raftdeck_cluster::{
    diagnosis::{Finding, Kind},
    world::node::Node,
};
use raftdeck_text::tone::Tone;

use super::Model;
use crate::lists::problems::{self, LIST, row_id};

/// Returns a problem's tone. Red means that something is wrong right now, such as a node being down or cut off.
pub(crate) fn tone(finding: &Finding) -> Tone {
    let is_missing_node = finding.kind.is_connection_failure()
        || matches!(finding.kind, Kind::Unreachable | Kind::CutOff | Kind::FaultInjected);
    if is_missing_node { Tone::Bad } else { problems::tone(finding) }
}

impl Model {
    /// Returns true if the overview is shown, and no node has fault injection.
    pub(crate) fn is_production_overview(&self) -> bool {
        let mut statuses = self.shown().nodes.iter().filter_map(Node::last_status).peekable();
        self.is_overview()
            && !self.is_teaching()
            && statuses.peek().is_some()
            && statuses.all(|status| !status.faults_enabled)
    }

    /// Returns the problems with the red ones first, because a small screen shows only the first few.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let mut findings = self.shown().problems();
        findings.sort_by_key(|finding| tone(finding) != Tone::Bad);
        findings
    }

    /// Returns the index of the problem under the cursor. Until the operator chooses one, that is the first that a
    /// command can fix.
    pub(crate) fn problem_cursor(&self, findings: &[Finding]) -> usize {
        let chosen = self.listing(&LIST).cursor.as_ref();
        let chosen = findings.iter().position(|finding| Some(&row_id(finding)) == chosen);
        chosen.or_else(|| findings.iter().position(|finding| finding.command().is_some())).unwrap_or_default()
    }

    /// Returns the problem under the overview's cursor, if the overview lists problems.
    pub(crate) fn selected_problem(&self) -> Option<Finding> {
        if !self.is_production_overview() {
            return None;
        }
        let findings = self.findings();
        findings.get(self.problem_cursor(&findings)).cloned()
    }
}
