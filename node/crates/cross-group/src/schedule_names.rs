//! Keeps schedule names unique across groups. A schedule is stored in its queue's group, which must ask the others.
//!
//! Before asking, a leader *marks* the name in memory, and keeps the mark until its log entry is decided. If two
//! leaders want the same name (they are *rivals*), at least one of them therefore sees the other's mark. The leader of
//! the higher-numbered group then backs off, by removing its own mark until the rival's mark is gone.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;
use raftdeck_replica::{group::Applied, scheduler::Proposal};
use raftdeck_shared::groups::GroupSet;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::{Cause, Host, Kind, LocalGroup, OTHER_GROUP_TIMEOUT, PeerError, PeerRequest, Refusal, call_leader};

/// The polling interval while another group is adding the same name.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameUse {
    Free,
    Marked,
    Taken,
}

/// Asks a group's leader whether a schedule name is free, marked or taken.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct UseOfName(Name);

impl PeerRequest for UseOfName {
    const KIND: Kind = Kind::ScheduleName;

    type Reply = NameUse;

    async fn answer<H: Host>(
        self,
        host: &H,
        group: &H::Group,
        _: Option<&H::Caller>,
    ) -> Result<Self::Reply, PeerError> {
        // Check the mark first, since it is only removed after the schedule has been added.
        let is_marked = host.volatile_state().marked_names().contains(&(group.id(), self.0.clone()));
        group.read_barrier(0).await?;
        if group.read_jobs(move |jobs, _| jobs.schedule(&self.0).is_some()).await? {
            return Ok(NameUse::Taken);
        }
        Ok(if is_marked { NameUse::Marked } else { NameUse::Free })
    }
}

/// A mark on a name. Dropping it removes the mark.
struct Mark<H: Host> {
    host: H,
    name: (GroupId, Name),
}

impl<H: Host> Mark<H> {
    fn set(host: &H, group: GroupId, name: &Name) -> Mark<H> {
        host.volatile_state().marked_names().push((group, name.clone()));
        Mark { host: host.clone(), name: (group, name.clone()) }
    }
}

impl<H: Host> Drop for Mark<H> {
    fn drop(&mut self) {
        let mut marks = self.host.volatile_state().marked_names();
        if let Some(index) = marks.iter().position(|mark| *mark == self.name) {
            marks.swap_remove(index);
        }
    }
}

/// Proposes a schedule as its group's leader, unless another group uses the name. The caller must set a timeout.
pub async fn set_unique<H: Host>(
    host: &H,
    group: &H::Group,
    name: &Name,
    proposal: &Proposal,
) -> Result<Applied, PeerError> {
    let id = group.id();
    let mut mark = Some(Mark::set(host, id, name));
    group.read_barrier(0).await?;
    let term = group.led_term();
    let session = proposal.session;
    let has_run = group.read_machine(move |machine| session.is_some_and(|call| machine.has_run(call))).await?;
    // Wait until we hold the mark and have no rival. Skip this for a retried call, or if the name is already ours.
    let request = UseOfName(name.clone());
    while !has_run && request.clone().answer(host, group, None).await? != NameUse::Taken {
        // Yield to a rival in a lower-numbered group. Otherwise keep or retake the mark, and ask again.
        match first_rival(host, id, &request).await? {
            None if mark.is_some() => break,
            Some(rival) if rival < id => mark = None,
            _ => mark = mark.or_else(|| Some(Mark::set(host, id, name))),
        }
        host.sleep(POLL_INTERVAL).await;
    }
    // If the term changed, another leader may have answered in between without knowing about our mark.
    if term.is_none() || group.led_term() != term {
        return Err(group.redirect());
    }
    // Use a separate task to hold the mark, since the entry can still commit after the caller has gone.
    let (sender, receiver) = oneshot::channel();
    let task_host = host.clone();
    let proposal = proposal.clone();
    host.spawn(async move {
        let outcome = async { task_host.group(id)?.propose(proposal).await };
        let _ = sender.send(outcome.await); // Fails if the caller has gone.
        drop(mark);
    });
    receiver.await.map_err(|_| PeerError::unknown("the node is stopping"))?
}

/// Returns the lowest other group that is adding the name. Fails if another group already has it.
async fn first_rival(host: &impl Host, own_group: GroupId, request: &UseOfName) -> Result<Option<GroupId>, PeerError> {
    let others = Vec::from_iter(GroupSet::all(host.group_count()).iter().filter(|group| *group != own_group));
    let asks = Vec::from_iter(others.iter().map(|group| call_leader(host, *group, None, request, OTHER_GROUP_TIMEOUT)));
    let mut rival = None;
    for (group, answer) in others.into_iter().zip(join_all(asks).await) {
        match answer {
            Ok(NameUse::Taken) => {
                let UseOfName(name) = request;
                return Err(PeerError::new(
                    Cause::Refused(Refusal::AlreadyExists),
                    format!("schedule {name} exists for a queue of another group; remove it first"),
                ));
            }
            Ok(NameUse::Marked) => rival = rival.or(Some(group)),
            Ok(NameUse::Free) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(rival)
}
