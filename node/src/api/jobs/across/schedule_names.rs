//! Keeps the names of schedules unique over all groups. A schedule lives with its queue, so its group must ask the others.
//!
//! A leader marks the name before it asks, and keeps the mark until its entry is decided. Of two leaders that want the same name,
//! at least one therefore sees the other. The one of the higher group removes its mark until the other is gone.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use raftdeck_jobs::Name;
use raftdeck_raft::GroupId;
use raftdeck_replica::group::Applied;
use raftdeck_shared::groups::GroupSet;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::inquiry::Inquiry;
use crate::{
    api::jobs::{leader::Leader, lookups::OTHER_GROUP_MAX, peers::Peers},
    handle::Proposal,
};

/// Pause while another group is adding the name.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum NameUse {
    Free,
    Marked,
    Taken,
}

struct Mark(Arc<Peers>, (GroupId, Name));

impl Drop for Mark {
    fn drop(&mut self) {
        let mut naming = self.0.naming.lock().expect("no holder panics");
        if let Some(place) = naming.iter().position(|mark| *mark == self.1) {
            naming.swap_remove(place);
        }
    }
}

impl Leader {
    pub(crate) async fn set_unique_schedule(&self, name: &Name, proposal: &Proposal) -> Result<Applied, Status> {
        let mut mark = Some(self.mark(name));
        let session = proposal.session;
        let has_run = self.group.read_machine(move |machine| session.is_some_and(|call| machine.has_run(call))).await?;
        while !has_run && self.use_of_name(name.clone()).await? != NameUse::Taken {
            let others = Vec::from_iter(
                GroupSet::all(self.group.group_count()).iter().filter(|group| *group != self.group.id()),
            );
            let inquiry = Inquiry::Schedule(name.clone());
            let proposals = others
                .iter()
                .map(|group| self.forwarder.inquire(*group, None, &inquiry, self.group.limit(OTHER_GROUP_MAX)));
            let mut rivals = Vec::new();
            for (group, answer) in others.iter().zip(join_all(Vec::from_iter(proposals)).await) {
                match answer {
                    Ok(NameUse::Taken) => {
                        let text = format!("schedule {name} exists for a queue of another group; remove it first");
                        return Err(Status::already_exists(text));
                    }
                    Ok(NameUse::Marked) => rivals.push(*group),
                    // In an older release, only the client checks.
                    Err(status) if status.code() != Code::Unimplemented => return Err(status),
                    Ok(NameUse::Free) | Err(_) => {}
                }
            }
            match rivals.first() {
                None if mark.is_some() => break,
                Some(rival) if *rival < self.group.id() => mark = None,
                _ => mark = mark.or_else(|| Some(self.mark(name))),
            }
            sleep(PAUSE).await;
        }
        // A task of its own: the entry may be committed after the caller has gone.
        let group = Arc::clone(&self.group);
        let proposal = proposal.clone();
        let proposal = tokio::spawn(async move { (group.propose(proposal).await, mark).0 });
        proposal.await.map_err(|_| Status::unknown("the node is stopping"))?
    }

    fn mark(&self, name: &Name) -> Mark {
        let mark = (self.group.id(), name.clone());
        self.forwarder.peers.naming.lock().expect("no holder panics").push(mark.clone());
        Mark(Arc::clone(&self.forwarder.peers), mark)
    }

    pub(super) async fn use_of_name(&self, name: Name) -> Result<NameUse, Status> {
        // The mark first: it goes only after the schedule has come.
        let is_marked =
            self.forwarder.peers.naming.lock().expect("no holder panics").contains(&(self.group.id(), name.clone()));
        crate::api::call::until_readable(&self.group.context, 0).await?;
        Ok(match self.group.read_jobs(move |jobs, _| jobs.schedule(&name).is_some()).await? {
            true => NameUse::Taken,
            false if is_marked => NameUse::Marked,
            false => NameUse::Free,
        })
    }
}
