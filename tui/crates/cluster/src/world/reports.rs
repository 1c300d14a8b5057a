//! Builds a [`Snapshot`] from the state of the console's connections, so that the console can use the same health and
//! diagnosis code as the command line.

use std::sync::{Arc, OnceLock};

use raftdeck_shared::wire::{Problem, ProblemCause};

use super::{
    World,
    fact::Time,
    node::{Conn, Disconnect, Node},
};
use crate::{
    diagnosis::{Finding, Kind, diagnose, expired_certificate},
    health::Health,
    snapshot::{self, Reach, Snapshot},
};

/// How long a stream may be silent before that counts as a problem. A busy machine may delay a stream briefly.
const SILENT_MS: u64 = 3_000;

/// A snapshot with its diagnosis. A moving picture draws many frames between two statuses.
#[derive(Clone, Debug)]
pub(super) struct Derived {
    snapshot: Arc<Snapshot>,
    findings: OnceLock<Vec<Finding>>,
}

impl World {
    pub fn snapshot(&self) -> &Arc<Snapshot> {
        &self.derived().snapshot
    }

    fn derived(&self) -> &Derived {
        self.snapshot.get_or_init(|| {
            let reports = self.nodes.iter().map(|node| node.report(self.now));
            let snapshot = Snapshot { is_local: self.is_local, ..Snapshot::new(reports.collect(), self.group()) };
            Derived { snapshot: Arc::new(snapshot), findings: OnceLock::new() }
        })
    }

    pub fn is_local(&self) -> bool {
        self.is_local
    }

    pub fn set_local(&mut self, is_local: bool) {
        self.is_local = is_local;
        self.snapshot.take();
    }

    pub fn health(&self) -> &Health {
        &self.snapshot().health
    }

    /// Returns the problems, the worst first.
    pub fn problems(&self) -> Vec<Finding> {
        let Derived { snapshot, findings } = self.derived();
        let mut findings = findings.get_or_init(|| diagnose(snapshot)).clone();
        // A throwaway cluster in slow motion runs no workers, because their claims would fill the logs.
        if self.is_throwaway() && self.is_slow_motion() {
            findings.retain(|finding| finding.kind != Kind::NoWorker);
        }
        findings
    }
}

impl Node {
    pub fn report(&self, now: Time) -> snapshot::Node {
        snapshot::Node {
            id: self.id,
            name: self.name.clone(),
            api: self.api.clone(),
            peer: Some(self.peer.clone()),
            reach: match self.conn {
                Conn::Live => Reach::Up,
                Conn::Silent { .. } => Reach::Silent,
                Conn::Connecting | Conn::Retrying { .. } | Conn::Foreign(_) => Reach::Unreachable,
            },
            problem: self.problem(now),
            is_stopped: matches!(self.conn, Conn::Retrying { cause: Some(Disconnect::NoProcess), .. }),
            last_status: self.status.as_ref().map(|(status, _)| Arc::clone(status)),
            received_ms: self.status.as_ref().map_or(0, |(_, received)| received.run_ms),
        }
    }

    /// Returns the problem with our connection to this node, if any.
    fn problem(&self, now: Time) -> Option<Problem> {
        let age_ms = self.age_ms(now);
        let unreachable = |why: &str| {
            let since_ms = if self.status.is_some() { now.unix_ms.saturating_sub(age_ms) } else { 0 };
            Problem { since_ms, ..Kind::Unreachable.problem(0, format!("unreachable: {why}")) }
        };
        let other_cluster = Kind::Cause(ProblemCause::OtherCluster);
        match &self.conn {
            Conn::Silent { .. } if age_ms >= SILENT_MS => Some(unreachable("it sends nothing")),
            Conn::Connecting if self.failed => Some(unreachable("connecting again")),
            Conn::Live | Conn::Silent { .. } | Conn::Connecting => None,
            Conn::Retrying { why, cause: Some(Disconnect::OtherCluster), .. } => {
                Some(other_cluster.problem(0, why.clone()))
            }
            Conn::Retrying { cause: Some(Disconnect::CertificateExpired), .. } => Some(expired_certificate(0)),
            Conn::Retrying { why, .. } => Some(unreachable(why)),
            Conn::Foreign(cluster) => Some(other_cluster.problem(0, format!("it belongs to {cluster}"))),
        }
    }
}
