//! Orders jobs across groups, so that any group can resume from a page that ended in another group.

use std::{collections::VecDeque, convert::Infallible, sync::Mutex};

use raftdeck_cross_group::{LocalGroup as _, PeerError};
use raftdeck_jobs::{Job, JobId, Jobs, SubmitOrder};
use raftdeck_replica::storage::jobs::search::newest_finished;
use raftdeck_types::LogTime;

use crate::api::jobs::group::Group;

/// A job's position in the cross-group order. Within a group, ordering by either field gives the same result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    /// The submit time according to the group's [`SubmitOrder`].
    pub(crate) submitted_at_ms: LogTime,
    pub(crate) id: u64,
}

/// The positions of the last jobs on recent pages. A caller that resumes by job ID alone may have deleted that job.
#[derive(Debug, Default)]
pub(crate) struct PageEnds(Mutex<VecDeque<Position>>);

impl PageEnds {
    const CAPACITY: usize = 4096;

    pub(crate) fn remember(&self, end: Position) {
        let mut ends = self.0.lock().expect("no holder panics");
        ends.push_front(end);
        ends.truncate(Self::CAPACITY);
    }

    pub(crate) fn find(&self, id: u64) -> Option<Position> {
        self.0.lock().expect("no holder panics").iter().find(|end| end.id == id).copied()
    }
}

fn position_of(job: &Job, order: &SubmitOrder) -> Position {
    Position { submitted_at_ms: order.time_ms(job.id, job.submitted_at_ms), id: job.id.0 }
}

fn newest_in_memory(jobs: &Jobs, before: JobId, order: &SubmitOrder) -> Option<Position> {
    jobs.in_memory_before(before, &[]).next().map(|job| position_of(&job, order))
}

/// Returns the submit time of the newest job with an ID below `before`, if there is one.
pub(super) async fn time_before(
    group: &Group,
    before: JobId,
    order: &SubmitOrder,
) -> Result<Option<LogTime>, PeerError> {
    let in_memory = group.read_jobs(move |jobs, _| newest_in_memory(jobs, before, &jobs.submit_order())).await?;
    let on_disk = group.read_state_db(move |conn, _| newest_finished(conn, before)).await?;
    Ok(in_memory.max(on_disk.map(|job| position_of(&job, order))).map(|newest| newest.submitted_at_ms))
}

/// Returns the ID below which all of this group's jobs are older than `position`.
pub(super) async fn seek(group: &Group, position: Position) -> Result<JobId, PeerError> {
    let in_memory = group.read_jobs(move |jobs, _| {
        let order = jobs.submit_order();
        let Ok(bound) = bisect(position, |id| Ok::<_, Infallible>(newest_in_memory(jobs, id, &order)));
        (bound, order)
    });
    let (in_memory, order) = in_memory.await?;
    let on_disk = group.read_state_db(move |conn, _| {
        bisect(position, |id| Ok(newest_finished(conn, id)?.map(|job| position_of(&job, &order))))
    });
    Ok(in_memory.max(on_disk.await?))
}

/// Binary-searches for the newest job older than `position`. Returns its ID plus one, or 0 if there is none.
fn bisect<E>(position: Position, newest_before: impl Fn(JobId) -> Result<Option<Position>, E>) -> Result<JobId, E> {
    let mut bound = JobId(0);
    // IDs have gaps, so we probe the newest job at or below its
    // middle.
    let mut remaining = 0..u64::MAX;
    while !remaining.is_empty() {
        let middle = remaining.start.midpoint(remaining.end);
        match newest_before(JobId(middle + 1))? {
            Some(job) if job >= position => remaining.end = job.id.min(middle),
            older => {
                bound = older.map_or(bound, |job| JobId(job.id + 1));
                remaining.start = middle + 1;
            }
        }
    }
    Ok(bound)
}
