//! Rules for a node as a whole, such as its disk, clock, certificate and links.

use std::collections::BTreeMap;

use raftdeck_shared::wire::{DiskSpace, Downtime, MB, NodeStatus, Problem, ProblemCause, problem::Fix};
use raftdeck_types::{Millis, WallTime, round_trip, size};

use crate::Kind;

/// From this share of a node's data on, failed jobs are a reason for a full disk.
const FAILED_PERCENT_MIN: u64 = 20;

const SLOW_FSYNC_MS: Millis = Millis(200);
const HUNG_FSYNC_MS: Millis = Millis(2_000);
const SLOW_COMMIT_MS: Millis = Millis(1_000);
const SLOW_ROUND_TRIP_MS: Millis = Millis(100);
const CERTIFICATE_DAYS_MIN: u64 = 14;

/// A node counts as crashing after this many crashes within an hour, until it has run for `STABLE_MS`.
const CRASHES_MIN: usize = 3;
const STABLE_MS: Millis = Millis(600_000);

/// Allows a daily backup to be two hours late.
const BACKUP_HOURS_MAX: u64 = 26;

/// The measurements of a node that the rules are evaluated on.
#[derive(Clone, Debug, Default)]
pub struct NodeSample {
    pub node: u64,
    pub now: WallTime,
    /// The downtimes after the node's crashes, oldest first.
    pub crashes: Vec<Downtime>,
    pub disk_space: DiskSpace,
    pub median_fsync_ms: Millis,
    /// How long the write that is in flight has taken so far.
    pub pending_fsync_ms: Millis,
    pub median_commit_ms: Millis,
    /// The median round-trip time to each peer.
    pub median_round_trips_ms: BTreeMap<u64, Millis>,
    pub election_timeout_ms: Millis,
    pub clock_ahead_ms: i64,
    /// `None` if the cluster was never backed up.
    pub backup_age_ms: Option<Millis>,
    /// How long the node's metrics have been scraped. A cluster that is monitored should also have backups.
    pub monitored_ms: Millis,
    /// Zero once the certificate has expired, and `None` without TLS.
    pub certificate_left_ms: Option<Millis>,
    /// The size of the `*.damaged` files in the data directory.
    pub set_aside_bytes: u64,
    /// Why the last configuration reload failed.
    pub reload_error: Option<String>,
    /// The handlers that cannot run here, each with the reason.
    pub unavailable_handlers: BTreeMap<String, String>,
    pub is_removed: bool,
    /// Whether one of the node's replicas predates a recovery of its group.
    pub predates_recovery: bool,
    pub has_faults: bool,
}

impl NodeSample {
    /// Builds a sample from a single status. Latencies are omitted, because they only count if they persist.
    pub fn of_status(status: &NodeStatus) -> NodeSample {
        NodeSample {
            node: status.node,
            disk_space: status.disk_space.unwrap_or_default(),
            clock_ahead_ms: status.clock_ahead_ms,
            has_faults: !status.faults.is_empty(),
            ..NodeSample::default()
        }
    }

    pub fn problems(&self) -> Vec<Problem> {
        if self.is_removed {
            let mut detail = "was removed from the cluster, and has stopped serving".to_owned();
            if self.predates_recovery {
                detail += "; it is from before a recovery, and may have jobs that the cluster lacks";
            }
            return vec![Kind::Removed.problem(self.node, detail)];
        }
        let rules = [
            crashing,
            low_disk,
            slow_disk,
            slow_commits,
            clock_skew,
            certificate_expires,
            backup_overdue,
            set_aside,
            reload_failed,
            fault_injected,
        ];
        rules.iter().filter_map(|rule| rule(self)).chain(slow_links(self)).chain(unavailable_handlers(self)).collect()
    }
}

fn crashing(sample: &NodeSample) -> Option<Problem> {
    let last_ms = sample.crashes.last()?.until_ms;
    let recent = Vec::from_iter(
        sample.crashes.iter().filter(|crash| WallTime(last_ms) - WallTime(crash.since_ms) < Millis::HOUR),
    );
    if recent.len() < CRASHES_MIN || sample.now - WallTime(last_ms) >= STABLE_MS {
        return None;
    }
    let problem = Kind::Crashing.problem(sample.node, format!("has crashed {} times within an hour", recent.len()));
    Some(Problem { since_ms: recent[0].since_ms, last_ms, ..problem })
}

fn low_disk(sample: &NodeSample) -> Option<Problem> {
    let space = sample.disk_space;
    space.is_low().then(|| Kind::LowDisk.problem(sample.node, format!("low on disk space: {space}")))
}

/// Adds to a problem with the disk that failed jobs take the space, if they do: they are a large part of the node's
/// data, and the disk would have enough room without them.
pub fn blame_failed_jobs(problem: &mut Problem, failed_bytes: u64, data_bytes: u64, space: DiskSpace) {
    let is_large = failed_bytes > data_bytes / 100 * FAILED_PERCENT_MIN;
    if is_large && space.free_bytes + failed_bytes >= space.limit_bytes {
        problem.detail += &format!("; failed jobs take about {}", size::format(failed_bytes));
        problem.fix = Fix::ClearFailedJobs.into();
    }
}

fn slow_disk(sample: &NodeSample) -> Option<Problem> {
    if sample.pending_fsync_ms >= HUNG_FSYNC_MS {
        let since_ms = sample.now - sample.pending_fsync_ms;
        return Some(Problem {
            since_ms: since_ms.0,
            ..Kind::SlowDisk.problem(sample.node, "disk hangs: an fsync does not return")
        });
    }
    let ms = sample.median_fsync_ms;
    (ms >= SLOW_FSYNC_MS).then(|| Kind::SlowDisk.problem(sample.node, format!("disk is slow: fsync takes {ms} ms")))
}

fn slow_commits(sample: &NodeSample) -> Option<Problem> {
    let ms = sample.median_commit_ms;
    // A commit may have to wait for one round trip to finish, and then takes another.
    let limit_ms = SLOW_COMMIT_MS.max(2 * round_trip::slow_ms(sample.election_timeout_ms));
    (ms >= limit_ms).then(|| Kind::SlowCommits.problem(sample.node, format!("commits take {ms} ms")))
}

fn slow_links(sample: &NodeSample) -> Vec<Problem> {
    // Scale with the election timeout, since a multi-region cluster raises that for its expected latency.
    let limit_ms = SLOW_ROUND_TRIP_MS.max(round_trip::slow_ms(sample.election_timeout_ms));
    let measured = &sample.median_round_trips_ms;
    // If there are several links and all are slow, blame this node rather than each of its peers.
    if measured.len() > 1
        && let Some(ms) = measured.values().min().filter(|ms| **ms >= limit_ms)
    {
        let detail = format!("high latency to all its followers: a round trip takes {ms} ms or more");
        return vec![Kind::SlowLink.problem(sample.node, detail)];
    }
    let slow = measured.iter().filter(|(_, ms)| **ms >= limit_ms);
    slow.map(|(peer, ms)| Kind::SlowLink.problem(*peer, format!("high latency: a round trip takes {ms} ms"))).collect()
}

fn clock_skew(sample: &NodeSample) -> Option<Problem> {
    let side = if sample.clock_ahead_ms < 0 { "behind" } else { "ahead" };
    let seconds = sample.clock_ahead_ms.unsigned_abs() as f64 / 1000.0;
    (sample.clock_ahead_ms != 0)
        .then(|| Kind::ClockSkew.problem(sample.node, format!("clock is {seconds:.0} s {side}")))
}

fn certificate_expires(sample: &NodeSample) -> Option<Problem> {
    let left_ms = sample.certificate_left_ms?;
    if left_ms == Millis::ZERO {
        return Some(expired_certificate(sample.node));
    }
    let detail = match left_ms / Millis::DAY {
        CERTIFICATE_DAYS_MIN.. => return None,
        0 => "certificate has less than a day left".to_owned(),
        days => format!("certificate expires within {} days", days + 1),
    };
    Some(Kind::CertificateExpires.problem(sample.node, detail))
}

/// Builds the problem for an expired node certificate. The node reports it itself, and a new client also detects it
/// during the handshake.
pub fn expired_certificate(node: u64) -> Problem {
    let problem = Kind::CertificateExpires.problem(node, "certificate has expired: no client can connect");
    Problem { critical: Some(true), ..problem }
}

fn reload_failed(sample: &NodeSample) -> Option<Problem> {
    let error = sample.reload_error.as_ref()?;
    Some(Kind::ReloadFailed.problem(sample.node, format!("cannot reload: {error}")))
}

fn unavailable_handlers(sample: &NodeSample) -> impl Iterator<Item = Problem> {
    sample.unavailable_handlers.iter().map(|(handler, why)| Problem {
        handler: handler.clone(),
        ..Kind::HandlerUnavailable.problem(sample.node, format!("cannot run handler {handler}: {why}"))
    })
}

fn backup_overdue(sample: &NodeSample) -> Option<Problem> {
    let hours = sample.backup_age_ms.unwrap_or(sample.monitored_ms) / Millis::HOUR;
    let detail = match sample.backup_age_ms {
        Some(_) => format!("the last complete backup is {hours} hours old"),
        None => "there is no complete backup".to_owned(),
    };
    (hours >= BACKUP_HOURS_MAX).then(|| Kind::BackupOverdue.problem(sample.node, detail))
}

fn set_aside(sample: &NodeSample) -> Option<Problem> {
    let mb = sample.set_aside_bytes.div_ceil(MB);
    let detail = format!("its data directory has {mb} MB in files *.damaged that it has set aside");
    (mb > 0).then(|| Kind::Cause(ProblemCause::SetAside).problem(sample.node, detail))
}

fn fault_injected(sample: &NodeSample) -> Option<Problem> {
    sample.has_faults.then(|| Kind::FaultInjected.problem(sample.node, "injected faults are active"))
}
