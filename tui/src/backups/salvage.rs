//! What `recover` and a backup without a quorum share: the choice among running replicas, and the words for what is lost.

use raftdeck_replica::storage::rescue::salvage::Losses;
use raftdeck_shared::{plain::plain, wire::GroupStatus};
use raftdeck_text::count;

/// The maximum of ids in a line, unless the command cannot be repeated.
pub(super) const IDS_SHOWN: usize = 5;

/// Whether a node can salvage its replica.
pub(super) fn has_data(replica: &GroupStatus) -> bool {
    replica.last > 0 && !replica.lacks_state
}

/// The greatest is the best source. As in an election, the newest log has most of what was committed.
pub(super) fn rank(replica: &GroupStatus) -> impl Ord + use<> {
    (!replica.second_copy, has_data(replica), replica.generation, replica.last_term, replica.last)
}

/// The node whose log goes furthest beyond that of a source, among those that have lost their state.
pub(super) fn longer_log<'a>(
    source: &GroupStatus,
    replicas: impl Iterator<Item = (u64, &'a GroupStatus)>,
) -> Option<(u64, &'a GroupStatus)> {
    let end = |replica: &GroupStatus| (replica.last_term, replica.last);
    let longer = replicas.filter(|(_, its)| its.lacks_state && !its.second_copy && end(its) > end(source));
    longer.max_by_key(|(_, its)| end(its))
}

/// Names the records that a copy lacks, in up to two lines.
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
