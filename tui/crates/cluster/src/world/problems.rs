//! The problems of the cluster, by the same diagnosis as `raftdeck status`.

use raftdeck_shared::wire::{Problem, ProblemCause};

use super::{
    World,
    node::{Conn, Disconnect, Node},
};
use crate::diagnosis::{Finding, Kind, Witness, diagnose, expired_certificate};

/// A busy machine may delay a stream for a moment.
const SILENT_MS: u64 = 3_000;

impl World {
    /// The worst first.
    pub fn problems(&self) -> Vec<Finding> {
        let members = self.nodes.iter().filter(|node| !self.gone(node));
        let witnesses: Vec<Witness<'_>> = members.filter_map(|node| self.witness(node)).collect();
        let mut findings = diagnose(&witnesses);
        findings.retain(|finding| !(self.expects_no_workers && finding.kind == Kind::NoWorker));
        findings
    }

    /// Returns `None` until the first attempt to connect has ended.
    fn witness<'a>(&self, node: &'a Node) -> Option<Witness<'a>> {
        let age_ms = node.age_ms(self.now);
        let unreachable = |why: &str| {
            let since_ms = if node.status.is_some() { self.now.unix_ms.saturating_sub(age_ms) } else { 0 };
            Problem { since_ms, ..Kind::Unreachable.problem(0, format!("unreachable: {why}")) }
        };
        let status = match &node.conn {
            Conn::Silent { .. } if age_ms >= SILENT_MS => Err(unreachable("it sends nothing")),
            Conn::Live | Conn::Silent { .. } => Ok(&**node.last_status()?),
            Conn::Retrying { why, cause: Some(Disconnect::OtherCluster), .. } => {
                Err(Kind::Cause(ProblemCause::OtherCluster).problem(0, why.clone()))
            }
            Conn::Retrying { cause: Some(Disconnect::CertificateExpired), .. } => Err(expired_certificate(0)),
            Conn::Retrying { why, .. } => Err(unreachable(why)),
            Conn::Connecting if node.failed => Err(unreachable("connecting again")),
            Conn::Connecting => return None,
            Conn::Foreign(cluster) => {
                Err(Kind::Cause(ProblemCause::OtherCluster).problem(0, format!("it belongs to {cluster}")))
            }
        };
        Some(Witness { id: node.id.map(|id| id.0), name: node.name.clone(), status })
    }
}
