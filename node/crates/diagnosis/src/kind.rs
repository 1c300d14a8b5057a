//! The kinds of problems, with their names, severities and remedies.

use std::cmp::Reverse;

use raftdeck_shared::wire::{Problem, ProblemCause};
use raftdeck_types::Millis;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Work continues, but more slowly or with less redundancy.
    Warning,
    /// Work is refused or does not get done, or data is at risk.
    Critical,
}

impl Severity {
    pub fn of(problem: &Problem) -> Severity {
        match problem.critical {
            Some(true) => Severity::Critical,
            Some(false) => Severity::Warning,
            None => Kind::of(problem).severity(),
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Severity::Warning => "warning",
            Severity::Critical => "critical",
        }
    }
}

/// Ranks the explanations of one incident. The worst ranks highest: first by severity, then by the order in `Kind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rank(Severity, Reverse<Kind>);

impl Rank {
    pub fn new(severity: Severity, kind: Kind) -> Rank {
        Rank(severity, Reverse(kind))
    }

    pub fn of(problem: &Problem) -> Rank {
        Rank::new(Severity::of(problem), Kind::of(problem))
    }
}

/// Problems of equal severity are listed in this order. `docs/reference/problems.md` says when each one is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    NoQuorum,
    NoLeader,
    GroupLost,
    CommitsStalled,
    /// A cause that has a number on the wire. That enum is frozen, so all other kinds are sent by name.
    Cause(ProblemCause),
    QuorumAtRisk,
    Crashing,
    Unreachable,
    CutOff,
    Silent,
    SlowLink,
    LowDisk,
    DiskFilling,
    SlowDisk,
    SlowCommits,
    FollowerBehind,
    Corrupt,
    RolledBack,
    Resyncing,
    SecondCopy,
    Diverged,
    ClockSkew,
    ClockStepped,
    CertificateExpires,
    TokenExpires,
    CredentialRefused,
    ForwardsFail,
    ReloadFailed,
    HandlerUnavailable,
    Removed,
    BackupOverdue,
    FrequentElections,
    UnknownOutcomes,
    WritesRefused,
    NearLimit,
    LimitReached,
    Overloaded,
    SettingsDiffer,
    HandlersDiffer,
    AddressesDiffer,
    OlderRelease,
    Held,
    QueueFull,
    NoWorker,
    WorkerLost,
    JobStuck,
    PoisonJob,
    WorkerFailing,
    HandlerFailing,
    JobsDiscarded,
    JobsSnoozed,
    Paused,
    Throttled,
    HeldByKeys,
    Backlog,
    ScheduleFailing,
    FaultInjected,
}

/// The fixed properties of a kind. `hint` is the remedy in a few words, and `advice` is the full remedy.
struct Description {
    kind: Kind,
    name: &'static str,
    severity: Severity,
    hint: &'static str,
    advice: &'static str,
}

const DESCRIPTIONS: &[Description] = &[
    Description {
        kind: Kind::NoQuorum,
        name: "no_quorum",
        severity: Severity::Critical,
        hint: "bring the nodes back",
        advice: "bring a majority of the nodes back; if they or their data are gone for good, see `raftdeck recover --help`",
    },
    Description {
        kind: Kind::NoLeader,
        name: "no_leader",
        severity: Severity::Critical,
        hint: "check disks and links",
        advice: "look for slow disks and for links that work in one direction only",
    },
    Description {
        kind: Kind::GroupLost,
        name: "group_lost",
        severity: Severity::Critical,
        hint: "recover the group",
        advice: "see `raftdeck recover --help`",
    },
    Description {
        kind: Kind::CommitsStalled,
        name: "commits_stalled",
        severity: Severity::Critical,
        hint: "check disks and links",
        advice: "stop no node; look for disks that hang or are full, and for links that lose large packets",
    },
    Description {
        kind: Kind::QuorumAtRisk,
        name: "quorum_at_risk",
        severity: Severity::Warning,
        hint: "restart nothing else",
        advice: "restart nothing that runs; bring the other nodes back, or replace them",
    },
    Description {
        kind: Kind::Crashing,
        name: "crashing",
        severity: Severity::Warning,
        hint: "read its log",
        advice: "read its log from before each start, and the kernel's log for a lack of memory",
    },
    Description {
        kind: Kind::Unreachable,
        name: "unreachable",
        severity: Severity::Warning,
        hint: "check node and address",
        advice: "check that the node runs, and the address and the certificate with which it is called",
    },
    Description {
        kind: Kind::CutOff,
        name: "cut_off",
        severity: Severity::Warning,
        hint: "check its network",
        advice: "check the network and the firewall between this node and the others",
    },
    Description {
        kind: Kind::Silent,
        name: "silent",
        severity: Severity::Warning,
        hint: "check process and network",
        advice: "check that its process is not stopped or swapping, and the network to it",
    },
    Description {
        kind: Kind::SlowLink,
        name: "slow_link",
        severity: Severity::Warning,
        hint: "check link and CPU",
        advice: "check the link to this node, and its load",
    },
    Description {
        kind: Kind::LowDisk,
        name: "low_disk",
        severity: Severity::Critical,
        hint: "free space on its disk",
        advice: "delete what fills its disk, or enlarge the disk",
    },
    Description {
        kind: Kind::DiskFilling,
        name: "disk_filling",
        severity: Severity::Warning,
        hint: "find what grows",
        advice: "find what grows on its disk, or enlarge the disk",
    },
    Description {
        kind: Kind::SlowDisk,
        name: "slow_disk",
        severity: Severity::Warning,
        hint: "check its disk",
        advice: "move other load off its disk, or replace the disk",
    },
    Description {
        kind: Kind::SlowCommits,
        name: "slow_commits",
        severity: Severity::Warning,
        hint: "check disks and links",
        advice: "check the disks, the links and the CPU load of the nodes",
    },
    Description {
        kind: Kind::FollowerBehind,
        name: "follower_behind",
        severity: Severity::Warning,
        hint: "check its disk and link",
        advice: "check whether its disk hangs, or is full or too slow",
    },
    Description {
        kind: Kind::Corrupt,
        name: "corrupt",
        severity: Severity::Critical,
        hint: "start all nodes, check disk",
        advice: "start the nodes that are down, so that they can send a good copy; if no node has one, terminate and purge the jobs that its log names; then check the disk",
    },
    Description {
        kind: Kind::RolledBack,
        name: "rolled_back",
        severity: Severity::Warning,
        hint: "start all other nodes",
        advice: "start all other nodes, and stop none until it has caught up; it keeps its data, and needs a leader that was elected without it",
    },
    Description {
        kind: Kind::Resyncing,
        name: "resyncing",
        severity: Severity::Warning,
        hint: "stop no other node",
        advice: "stop no other node until it has caught up; unless it or its disk is new, check that disk; if all replicas say this, see --merge in `raftdeck recover --help`",
    },
    Description {
        kind: Kind::SecondCopy,
        name: "second_copy",
        severity: Severity::Critical,
        hint: "export, then empty it",
        advice: "stop the node, export its jobs with `raftdeck recover NODE --merge --to FILE`, and then give it an empty data directory",
    },
    Description {
        kind: Kind::Diverged,
        name: "diverged",
        severity: Severity::Critical,
        hint: "run raftdeck doctor",
        advice: "keep the output of `raftdeck doctor`, and check the memory and the disk of the node",
    },
    Description {
        kind: Kind::ClockSkew,
        name: "clock_skew",
        severity: Severity::Warning,
        hint: "set its clock",
        advice: "synchronize its clock with NTP; no restart is needed",
    },
    Description {
        kind: Kind::ClockStepped,
        name: "clock_stepped",
        severity: Severity::Warning,
        hint: "check its clock",
        advice: "let NTP set its clock before the node starts, and look for jobs that ran early or expired",
    },
    Description {
        kind: Kind::CertificateExpires,
        name: "certificate_expires",
        severity: Severity::Warning,
        hint: "renew it",
        advice: "renew the certificate, and copy it to where it is used",
    },
    Description {
        kind: Kind::TokenExpires,
        name: "token_expires",
        severity: Severity::Warning,
        hint: "create a new token",
        advice: "give the user's programs a new token",
    },
    Description {
        kind: Kind::CredentialRefused,
        name: "credential_refused",
        severity: Severity::Critical,
        hint: "renew it, or stop the client",
        advice: "give the user's programs a valid token or certificate, or stop them and disable the user; the logs of the nodes have their addresses",
    },
    Description {
        kind: Kind::ForwardsFail,
        name: "forwards_fail",
        severity: Severity::Critical,
        hint: "open its api port",
        advice: "open its api port to the other nodes, and check its api address",
    },
    Description {
        kind: Kind::ReloadFailed,
        name: "reload_failed",
        severity: Severity::Warning,
        hint: "correct the file",
        advice: "correct the file",
    },
    Description {
        kind: Kind::HandlerUnavailable,
        name: "handler_unavailable",
        severity: Severity::Warning,
        hint: "install what it lacks",
        advice: "install what the handler lacks on this machine, or correct it",
    },
    Description {
        kind: Kind::Removed,
        name: "removed",
        severity: Severity::Warning,
        hint: "stop it",
        advice: "stop and disable its service, and take its addresses out of the clients' lists; after a recovery, export its jobs with `raftdeck recover NODE --merge --to FILE` before you empty its directory",
    },
    Description {
        kind: Kind::BackupOverdue,
        name: "backup_overdue",
        severity: Severity::Warning,
        hint: "take a backup",
        advice: "read the log of the scheduled backup, and take one now: see `raftdeck backup --help`",
    },
    Description {
        kind: Kind::FrequentElections,
        name: "frequent_elections",
        severity: Severity::Warning,
        hint: "check disks and links",
        advice: "look for slow disks, slow links and too little CPU time",
    },
    Description {
        kind: Kind::UnknownOutcomes,
        name: "unknown_outcomes",
        severity: Severity::Warning,
        hint: "check disks and links",
        advice: "look for the reason of the elections: slow disks, slow links or too little CPU time",
    },
    Description {
        kind: Kind::WritesRefused,
        name: "writes_refused",
        severity: Severity::Critical,
        hint: "free disk or memory",
        advice: "for a disk, follow the remedy of that problem; for memory, cancel jobs, delete keys or add memory; `raftdeck share list` shows what each user holds",
    },
    Description {
        kind: Kind::NearLimit,
        name: "near_limit",
        severity: Severity::Warning,
        hint: "use less or raise the limit",
        advice: "reduce the usage, or raise the limit",
    },
    Description {
        kind: Kind::LimitReached,
        name: "limit_reached",
        severity: Severity::Critical,
        hint: "reduce the usage",
        advice: "reduce the usage, or raise the limit if it is a setting",
    },
    Description {
        kind: Kind::Overloaded,
        name: "overloaded",
        severity: Severity::Warning,
        hint: "send less, check disks",
        advice: "send fewer requests at a time, and check the disks",
    },
    Description {
        kind: Kind::SettingsDiffer,
        name: "settings_differ",
        severity: Severity::Warning,
        hint: "apply or copy the file",
        advice: "see `raftdeck config diff`; give the node the right file, or apply its own: see `raftdeck config apply --help`",
    },
    Description {
        kind: Kind::HandlersDiffer,
        name: "handlers_differ",
        severity: Severity::Warning,
        hint: "copy the file, reload",
        advice: "add the handlers to its file, with external = true if it must not run them",
    },
    Description {
        kind: Kind::AddressesDiffer,
        name: "addresses_differ",
        severity: Severity::Warning,
        hint: "correct its addresses",
        advice: "restart it with the new addresses in its file and its certificate, or correct them: see `raftdeck config address --help`",
    },
    Description {
        kind: Kind::OlderRelease,
        name: "older_release",
        severity: Severity::Warning,
        hint: "finish the upgrade",
        advice: "upgrade or start that node",
    },
    Description {
        kind: Kind::Held,
        name: "held",
        severity: Severity::Warning,
        hint: "raftdeck release",
        advice: "when this cluster is to take over the work, run `raftdeck release`",
    },
    Description {
        kind: Kind::QueueFull,
        name: "queue_full",
        severity: Severity::Critical,
        hint: "add workers or raise limit",
        advice: "add workers, or raise the limit",
    },
    Description {
        kind: Kind::NoWorker,
        name: "no_worker",
        severity: Severity::Critical,
        hint: "start a worker",
        advice: "start a worker for this handler and queue, or correct the queues of one that runs; `raftdeck workers` lists those that have registered",
    },
    Description {
        kind: Kind::WorkerLost,
        name: "worker_lost",
        severity: Severity::Warning,
        hint: "restart the worker",
        advice: "restart the worker, and read its log; its jobs are retried",
    },
    Description {
        kind: Kind::JobStuck,
        name: "job_stuck",
        severity: Severity::Warning,
        hint: "check the worker",
        advice: "if the worker hangs, restart it, and its jobs are retried. Give long jobs a --timeout, or let them report progress",
    },
    Description {
        kind: Kind::PoisonJob,
        name: "poison_job",
        severity: Severity::Warning,
        hint: "fix or terminate the job",
        advice: "read in the workers' logs why the job ends them",
    },
    Description {
        kind: Kind::WorkerFailing,
        name: "worker_failing",
        severity: Severity::Warning,
        hint: "check that worker",
        advice: "read the errors with `raftdeck {errors}`, and repair or stop the worker",
    },
    Description {
        kind: Kind::HandlerFailing,
        name: "handler_failing",
        severity: Severity::Critical,
        hint: "fix it, then retry",
        advice: "read the errors with `raftdeck {errors}` or in the workers' logs; fix the cause, and retry only the jobs with that error",
    },
    Description {
        kind: Kind::JobsDiscarded,
        name: "jobs_discarded",
        severity: Severity::Critical,
        hint: "read the errors",
        advice: "read the errors with `raftdeck {errors}`; add workers if jobs expire, and set the queue's --max-discarded if this is normal",
    },
    Description {
        kind: Kind::JobsSnoozed,
        name: "jobs_snoozed",
        severity: Severity::Warning,
        hint: "check what they wait for",
        advice: "check what the handler waits for; if its jobs may wait, run `raftdeck {allow}`",
    },
    Description {
        kind: Kind::Paused,
        name: "paused",
        severity: Severity::Warning,
        hint: "resume it",
        advice: "resume the queue",
    },
    Description {
        kind: Kind::Throttled,
        name: "throttled",
        severity: Severity::Warning,
        hint: "raise its limit",
        advice: "submit fewer jobs, or raise the limit",
    },
    Description {
        kind: Kind::HeldByKeys,
        name: "held_by_keys",
        severity: Severity::Warning,
        hint: "check the jobs ahead",
        advice: "`raftdeck limits` names the jobs that are ahead; fix or cancel them, or raise the limit for each key",
    },
    Description {
        kind: Kind::Backlog,
        name: "backlog",
        severity: Severity::Warning,
        hint: "add workers",
        advice: "add workers, or raise their concurrency; if its jobs may wait, run `raftdeck {allow}`",
    },
    Description {
        kind: Kind::ScheduleFailing,
        name: "schedule_failing",
        severity: Severity::Warning,
        hint: "fix it, then run it",
        advice: "read the errors with `raftdeck {errors}`, fix the cause, and try again with `raftdeck {run}`",
    },
    Description {
        kind: Kind::FaultInjected,
        name: "fault_injected",
        severity: Severity::Warning,
        hint: "heal them",
        advice: "`raftdeck faults` lists them",
    },
];

impl Kind {
    /// Returns a problem's kind. A name that this release does not know is treated as the unspecified cause.
    pub fn of(problem: &Problem) -> Kind {
        let known = DESCRIPTIONS.iter().find(|description| description.name == problem.kind);
        known.map_or(Kind::Cause(problem.cause()), |description| description.kind)
    }

    /// Returns the kinds that a single node can report. The others are derived from the statuses of several nodes.
    pub fn reported_by_nodes() -> impl Iterator<Item = Kind> {
        const CLUSTER_WIDE: [Kind; 5] = [
            Kind::NoQuorum,
            Kind::NoLeader,
            Kind::GroupLost,
            Kind::Unreachable,
            Kind::Cause(ProblemCause::AwaitsFounder),
        ];
        let causes = (0..).map_while(|number: i32| ProblemCause::try_from(number).ok()).map(Kind::Cause);
        causes
            .chain(DESCRIPTIONS.iter().map(|description| description.kind))
            .filter(|kind| !CLUSTER_WIDE.contains(kind))
    }

    pub fn problem(self, node: u64, detail: impl Into<String>) -> Problem {
        Problem { cause: self.cause().into(), kind: self.name(), node, detail: detail.into(), ..Problem::default() }
    }

    /// Returns the name used in `--json` output and in metrics.
    pub fn name(self) -> String {
        self.description().map_or_else(|| self.cause().name(), |description| description.name.to_owned())
    }

    /// Returns the default severity, for a problem that does not specify one.
    pub fn severity(self) -> Severity {
        self.description().map_or(Severity::Warning, |description| description.severity)
    }

    /// Returns the advice template. [`Remedy`](crate::Remedy) replaces the placeholders in braces with commands.
    pub(crate) fn advice(self) -> &'static str {
        self.description().map_or(self.cause().remedy(), |description| description.advice)
    }

    /// Returns the remedy in a few words.
    pub fn hint(self) -> &'static str {
        if let Some(description) = self.description() {
            return description.hint;
        }
        match self.cause() {
            ProblemCause::Unspecified => "read its log",
            ProblemCause::UnknownName | ProblemCause::LoopbackName => "correct the name",
            ProblemCause::ClosedPort | ProblemCause::AwaitsFounder => "start it",
            ProblemCause::NoAnswer => "check host and firewall",
            ProblemCause::Certificate => "check the certificates",
            ProblemCause::TlsMismatch | ProblemCause::NotLoopback => "correct [tls]",
            ProblemCause::OtherCluster => "correct the address",
            ProblemCause::TooFar => "raise the timeouts",
            ProblemCause::Memory => "delete data or add memory",
            ProblemCause::SetAside => "inspect, then delete them",
        }
    }

    /// Returns whether this kind explains why we cannot connect to a node.
    pub fn is_connection_failure(self) -> bool {
        matches!(
            self.cause(),
            ProblemCause::UnknownName
                | ProblemCause::ClosedPort
                | ProblemCause::NoAnswer
                | ProblemCause::Certificate
                | ProblemCause::TlsMismatch
                | ProblemCause::OtherCluster
                | ProblemCause::NotLoopback
        )
    }

    /// Returns whether this kind explains late or lost work. The jobs of one queue and handler have one such
    /// problem, whose kind may change.
    pub fn is_job_problem(self) -> bool {
        matches!(
            self,
            Kind::NoWorker
                | Kind::WorkerLost
                | Kind::JobStuck
                | Kind::PoisonJob
                | Kind::WorkerFailing
                | Kind::HandlerFailing
                | Kind::JobsDiscarded
                | Kind::JobsSnoozed
                | Kind::Paused
                | Kind::Throttled
                | Kind::HeldByKeys
                | Kind::Backlog
                | Kind::ScheduleFailing
        )
    }

    /// Returns whether this kind is detected by the transport rather than by a rule.
    pub fn is_link_problem(self) -> bool {
        self.is_connection_failure() || matches!(self, Kind::Cause(ProblemCause::TooFar | ProblemCause::Unspecified))
    }

    /// Returns how long the condition must persist before we report it.
    pub(crate) fn delay_ms(self) -> Millis {
        match self {
            // A single slow operation stays in the latency statistics for up to ten seconds.
            Kind::SlowDisk | Kind::SlowLink | Kind::SlowCommits => Millis(12_000),
            // The nodes do not all reload their files at the same moment.
            Kind::SettingsDiffer | Kind::HandlersDiffer | Kind::AddressesDiffer => Millis(5_000),
            Kind::FollowerBehind => Millis(5_000),
            // A node that has just started needs time to ask its peers about a more recent backup.
            Kind::BackupOverdue => Millis(3_000),
            // A new member with little to copy has its vote by then.
            Kind::Resyncing => Millis(3_000),
            // Long enough for an election, and for the workers to find the new leader.
            Kind::CutOff | Kind::NoWorker | Kind::Throttled => Millis(3_000),
            // Long enough for a restart or a burst to pass.
            Kind::QuorumAtRisk | Kind::NearLimit => Millis(10_000),
            _ => Millis::ZERO,
        }
    }

    fn cause(self) -> ProblemCause {
        match self {
            Kind::Cause(cause) => cause,
            _ => ProblemCause::Unspecified,
        }
    }

    fn description(self) -> Option<&'static Description> {
        DESCRIPTIONS.iter().find(|description| description.kind == self)
    }
}
