//! Helpers shared by `recover` and by backups without a quorum: choosing a running replica, and describing lost data.

use raftdeck_replica::storage::rescue::salvage::Losses;
use raftdeck_shared::{plain::plain, wire::GroupStatus};
use raftdeck_text::count;
use serde::Serialize;

/// Print at most this many ids per line. The limit does not apply if the user cannot rerun the command.
pub(super) const IDS_SHOWN: usize = 5;

/// The records that are missing from a backup or a recovered replica because they were corrupt. The list of ids may be
/// incomplete.
#[derive(Serialize)]
pub(super) struct CorruptRecords {
    pub(super) corrupt_jobs: u64,
    pub(super) corrupt_ids: Vec<u64>,
    pub(super) corrupt_tables: Vec<String>,
}

/// The records that an export or a merge could not read. Here `corrupt_jobs` is a list of ids, not a count.
#[derive(Serialize)]
pub(super) struct LossReport {
    corrupt_jobs: Vec<u64>,
    unnamed_jobs: u64,
    corrupt_tables: Vec<String>,
}

impl LossReport {
    pub(super) fn of(losses: &Losses) -> LossReport {
        LossReport {
            corrupt_jobs: losses.jobs.iter().map(|job| job.0).collect(),
            unnamed_jobs: losses.unnamed_jobs,
            corrupt_tables: losses.tables.iter().cloned().collect(),
        }
    }
}

/// What an export or a merge has read of one group, or why it could not read the group.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum GroupReport<T> {
    Read(T),
    Failed { group: u64, error: String },
}

/// Returns true if the replica has both log entries and its state, so that it can be salvaged.
pub(super) fn has_data(replica: &GroupStatus) -> bool {
    replica.last > 0 && !replica.lacks_state
}

/// Ranks a replica as a source; higher is better. As in an election, the newest log has the most committed entries.
pub(super) fn rank(replica: &GroupStatus) -> impl Ord + use<> {
    (!replica.second_copy, has_data(replica), replica.generation, replica.last_term, replica.last)
}

/// Among the replicas that have lost their state, returns the one whose log extends furthest beyond that of `source`.
pub(super) fn longer_log<'a>(
    source: &GroupStatus,
    replicas: impl Iterator<Item = (u64, &'a GroupStatus)>,
) -> Option<(u64, &'a GroupStatus)> {
    let end = |replica: &GroupStatus| (replica.last_term, replica.last);
    let longer = replicas.filter(|(_, other_replica)| {
        other_replica.lacks_state && !other_replica.second_copy && end(other_replica) > end(source)
    });
    longer.max_by_key(|(_, other_replica)| end(other_replica))
}

/// Describes the records that a copy lacks, with one line for each kind of loss.
pub(super) fn loss_lines(losses: &Losses, ids_max: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let ids = Vec::from_iter(losses.jobs.iter().take(ids_max).map(|job| job.0.to_string()));
    if let jobs @ 1.. = losses.job_count() as usize {
        let (noun, them) = if jobs == 1 { ("job", "it") } else { ("jobs", "them") };
        let named = match jobs - ids.len() {
            0 => format!("{noun} {}", ids.join(", ")),
            _ if ids.is_empty() => format!("{} without a readable id", count(jobs, "job")),
            more => format!("{noun} {} and {more} more", ids.join(", ")),
        };
        lines.push(format!("corrupt and left out: {named}; jobs that wait for {them} see a cancellation"));
    }
    if !losses.tables.is_empty() {
        let tables = Vec::from_iter(losses.tables.iter().map(|table| plain(table))).join(", ");
        lines.push(format!("corrupt tables, whose rows may be missing or outdated: {tables}"));
    }
    if losses.tables.contains("schedule_states") {
        lines.push("schedules that have lost their state are paused; `raftdeck schedule list` shows them".to_owned());
    }
    lines
}
