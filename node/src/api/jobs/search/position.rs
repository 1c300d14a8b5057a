//! The order of jobs over several groups. It lets each group continue a page that has ended in another one.

use std::{collections::VecDeque, convert::Infallible, sync::Mutex};

use raftdeck_cross_group::{LocalGroup as _, PeerError};
use raftdeck_jobs::{Job, JobId, Jobs};
use raftdeck_replica::storage::jobs::search::newest_finished;

use crate::api::jobs::group::Group;

/// Within a group, both fields have the same order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) submitted_at_ms: u64,
    pub(crate) id: u64,
}

/// The last jobs of recent pages. A caller that names the next page only by such a job may have deleted it meanwhile.
#[derive(Debug, Default)]
pub(crate) struct PageEnds(Mutex<VecDeque<Position>>);

impl PageEnds {
    const KEPT: usize = 4096;

    pub(crate) fn remember(&self, end: Position) {
        let mut ends = self.0.lock().expect("no holder panics");
        ends.push_front(end);
        ends.truncate(Self::KEPT);
    }

    pub(crate) fn find(&self, id: u64) -> Option<Position> {
        self.0.lock().expect("no holder panics").iter().find(|end| end.id == id).copied()
    }
}

fn of(job: &Job) -> Position {
    Position { submitted_at_ms: job.submitted_at_ms, id: job.id.0 }
}

fn newest_in_memory(jobs: &Jobs, before: JobId) -> Option<Position> {
    jobs.held_before(before, &[]).next().map(|job| of(&job))
}

/// When the newest job with an id below `before` was submitted, if there is one.
pub(super) async fn time_before(group: &Group, before: JobId) -> Result<Option<u64>, PeerError> {
    let in_memory = group.read_jobs(move |jobs, _| newest_in_memory(jobs, before)).await?;
    let on_disk = group.read_state_db(move |conn, _| newest_finished(conn, before)).await?;
    Ok(in_memory.max(on_disk.as_ref().map(of)).map(|newest| newest.submitted_at_ms))
}

/// The id below which a group has the jobs that are older than a position.
pub(super) async fn seek(group: &Group, position: Position) -> Result<JobId, PeerError> {
    let in_memory =
        group.read_jobs(move |jobs, _| bisect(position, |id| Ok::<_, Infallible>(newest_in_memory(jobs, id))));
    let Ok(in_memory) = in_memory.await?;
    let on_disk =
        group.read_state_db(move |conn, _| bisect(position, |id| Ok(newest_finished(conn, id)?.as_ref().map(of))));
    Ok(in_memory.max(on_disk.await?))
}

/// Returns the id after that of the newest job that is older than `position`, or 0.
fn bisect<E>(position: Position, newest_before: impl Fn(JobId) -> Result<Option<Position>, E>) -> Result<JobId, E> {
    let mut bound = JobId(0);
    let mut open = 0..u64::MAX;
    while !open.is_empty() {
        let middle = open.start.midpoint(open.end);
        match newest_before(JobId(middle + 1))? {
            Some(job) if job >= position => open.end = job.id.min(middle),
            older => {
                bound = older.map_or(bound, |job| JobId(job.id + 1));
                open.start = middle + 1;
            }
        }
    }
    Ok(bound)
}
