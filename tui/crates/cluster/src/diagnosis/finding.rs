//! A [`Finding`] is a single problem in a cluster. This module formats it as text and as JSON.

use std::{collections::BTreeSet, fmt};

use raftdeck_diagnosis::{Command, Kind, Remedy, Severity};
use raftdeck_shared::wire::{Problem, ProblemCause};
use raftdeck_text::{cells::clean, format_span_ms};
use serde::{Serialize, Serializer};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Object {
    Cluster,
    Node(String),
    Queue(String),
    Schedule(String),
    Worker(String),
    User(String),
}

impl Object {
    pub fn name(&self) -> &str {
        match self {
            Object::Cluster => "cluster",
            Object::Node(name)
            | Object::Queue(name)
            | Object::Schedule(name)
            | Object::Worker(name)
            | Object::User(name) => name,
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Object::Cluster | Object::Node(_) => f.write_str(self.name()),
            Object::Queue(name) => write!(f, "queue {name}"),
            Object::Schedule(name) => write!(f, "schedule {name}"),
            Object::Worker(name) => write!(f, "worker {name}"),
            Object::User(name) => write!(f, "user {name}"),
        }
    }
}

/// A problem found by the diagnosis. All its strings are sanitised and safe to print.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    pub object: Object,
    /// The affected node or, if the object is not a node, a node that reported the problem.
    pub node: String,
    pub queue: String,
    pub handler: String,
    /// The worker involved, if any.
    pub(super) worker: String,
    /// The resource that is near its limit, if any.
    pub(super) resource: String,
    /// The affected groups. Empty if the problem affects a whole node, or if the cluster has only one group.
    pub groups: BTreeSet<u64>,
    pub detail: String,
    pub since_ms: Option<u64>,
    /// The severity of this problem alone, ignoring its effects.
    pub(super) own_severity: Severity,
    pub(super) remedy: Remedy,
    /// The nodes that reported the problem, other than the affected node itself.
    pub seen_from: Vec<String>,
    /// The problems caused by this one. Effects are never nested further.
    pub effects: Vec<Finding>,
}

impl Finding {
    pub fn remedy(&self) -> String {
        self.remedy.to_string()
    }

    pub fn command(&self) -> Option<&Command> {
        self.remedy.command.as_ref()
    }

    /// Returns true if both findings describe the same problem, possibly seen by different nodes or in different
    /// groups.
    pub(super) fn is_same(&self, other: &Finding) -> bool {
        self.kind == other.kind
            && self.object == other.object
            && self.resource == other.resource
            && (self.handler == other.handler || self.detail == other.detail)
    }

    /// Merges another report of the same problem into this finding, keeping the earlier start and the higher severity.
    pub(super) fn merge_report(&mut self, other: Finding) {
        self.since_ms = self.since_ms.into_iter().chain(other.since_ms).min();
        self.own_severity = self.own_severity.max(other.own_severity);
        self.groups.extend(other.groups);
        for reporter in other.seen_from {
            if !self.seen_from.contains(&reporter) {
                self.seen_from.push(reporter);
            }
        }
    }

    /// Converts a problem into a finding. `node` names the affected node, and `reporter` names who reported it.
    pub(super) fn of(problem: &Problem, node: String, reporter: &str) -> Finding {
        let kind = Kind::of(problem);
        let object = match kind {
            Kind::WorkerFailing => Object::Worker(clean(&problem.worker)),
            _ if !problem.user.is_empty() => Object::User(clean(&problem.user)),
            _ if !problem.schedule.is_empty() => Object::Schedule(clean(&problem.schedule)),
            _ if !problem.queue.is_empty() => Object::Queue(clean(&problem.queue)),
            Kind::NoQuorum
            | Kind::NoLeader
            | Kind::GroupLost
            | Kind::CommitsStalled
            | Kind::BackupOverdue
            | Kind::FrequentElections
            | Kind::UnknownOutcomes
            | Kind::SlowCommits
            | Kind::FaultInjected => Object::Cluster,
            _ => Object::Node(node.clone()),
        };
        // Memory and disk problems count as self-reported, since the leader merely relays what the member told it.
        let is_own = reporter == node || matches!(kind, Kind::Cause(ProblemCause::Memory) | Kind::WritesRefused);
        Finding {
            kind,
            object,
            own_severity: Severity::of(problem),
            remedy: Remedy::of(problem, &node),
            node,
            queue: clean(&problem.queue),
            handler: clean(&problem.handler),
            worker: clean(&problem.worker),
            resource: clean(&problem.resource),
            groups: (problem.group > 0).then_some(problem.group).into_iter().collect(),
            detail: clean(&problem.detail),
            since_ms: (problem.since_ms > 0).then_some(problem.since_ms),
            seen_from: if is_own { Vec::new() } else { vec![reporter.to_owned()] },
            effects: Vec::new(),
        }
    }

    pub fn with_effects(&self) -> impl Iterator<Item = &Finding> {
        std::iter::once(self).chain(&self.effects)
    }

    pub fn severity(&self) -> Severity {
        self.effects.iter().map(Finding::severity).fold(self.own_severity, Severity::max)
    }

    /// Describes the problem with the essential words first, for a line that may be truncated.
    pub fn headline(&self) -> String {
        match self.kind {
            Kind::Cause(ProblemCause::ClosedPort) => "down: connection refused".to_owned(),
            Kind::Cause(ProblemCause::NoAnswer) => "unreachable: connections time out".to_owned(),
            Kind::Cause(ProblemCause::Memory) if !self.effects.is_empty() => "memory is at its limit".to_owned(),
            Kind::Cause(ProblemCause::SetAside) => "has set corrupt files aside".to_owned(),
            Kind::FaultInjected if self.effects.iter().any(|effect| effect.kind == Kind::NoQuorum) => {
                format!("no quorum; {}", self.detail)
            }
            kind if kind.is_connection_failure() => format!("unreachable ({}): {}", kind.name(), self.detail),
            _ => self.summary(),
        }
    }

    /// Describes the problem without listing its effects. Refused writes are still mentioned, first, because they
    /// matter more than their cause.
    pub fn summary(&self) -> String {
        if self.effects.iter().any(|effect| effect.kind == Kind::WritesRefused) {
            format!("writes are refused; {}", self.detail)
        } else {
            self.detail.clone()
        }
    }

    /// Returns the lines that `status` and `doctor` print.
    pub fn text(&self, now_ms: u64) -> String {
        let age = self.since_ms.map(|since_ms| format!(", for {}", format_span_ms(now_ms.saturating_sub(since_ms))));
        let mut text =
            format!("{}\n  {} ({}{})", self.line(), self.remedy(), self.severity().name(), age.unwrap_or_default());
        for effect in &self.effects {
            text += &format!("\n  as a result, {}", effect.line());
        }
        text
    }

    fn line(&self) -> String {
        let mut line = format!("{}: {}", self.object, self.detail);
        if !self.seen_from.is_empty() {
            line += &format!(" (seen from {})", self.seen_from.join(", "));
        }
        line
    }

    pub(super) fn to_json(&self, effect_of: Option<usize>) -> FindingJson<'_> {
        FindingJson {
            cause: self.kind.name(),
            node: &self.node,
            detail: &self.detail,
            seen_from: &self.seen_from,
            remedy: self.remedy(),
            command: self.command().map(Command::words),
            severity: self.severity().name(),
            object: self.object.to_string(),
            queue: (!self.queue.is_empty()).then_some(&self.queue),
            handler: (!self.handler.is_empty()).then_some(&self.handler),
            groups: &self.groups,
            since_ms: self.since_ms,
            effect_of,
        }
    }
}

#[derive(Serialize)]
pub(super) struct FindingJson<'a> {
    cause: String,
    node: &'a str,
    detail: &'a str,
    seen_from: &'a [String],
    remedy: String,
    command: Option<Vec<String>>,
    severity: &'a str,
    object: String,
    queue: Option<&'a str>,
    handler: Option<&'a str>,
    groups: &'a BTreeSet<u64>,
    since_ms: Option<u64>,
    /// For an effect, the index of its cause in the list.
    effect_of: Option<usize>,
}

/// Serialises findings and their effects as one flat list, so that a script searching by `cause` also finds effects.
pub fn serialize_findings<S: Serializer>(findings: &[Finding], serializer: S) -> Result<S::Ok, S::Error> {
    let mut all = Vec::new();
    for finding in findings {
        let position = all.len();
        all.push(finding.to_json(None));
        all.extend(finding.effects.iter().map(|effect| effect.to_json(Some(position))));
    }
    all.serialize(serializer)
}
