//! Carries commands from the outbox of one group to the log of another. `node/jobs/src/outbox.rs` has the rules.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use raftdeck_jobs::{Deliver, Delivered, MESSAGES_MAX, Message, MessageKind, Op};
use raftdeck_machine::{decode, encode};
use raftdeck_raft::GroupId;
use raftdeck_shared::{client::Client, wire};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};
use tracing::debug;

use super::service::{JobsService, OPERATION_MAX};
use crate::handle::{Ask, Handle};

/// Pause between a change of the group and the next look into its outbox.
const LOOK_AFTER: Duration = Duration::from_millis(20);

/// Pause after a delivery has failed.
const PAUSE: Duration = Duration::from_millis(500);

/// Sends the commands of a group whenever this node leads it. No receiver delays another. Ends with the node.
pub(crate) async fn send_forever(handle: Handle, client: Client, groups: usize) {
    let mut pulse = handle.pulse();
    let (mut deliveries, mut busy) = (FuturesUnordered::new(), BTreeSet::new());
    loop {
        let skipped = busy.clone();
        let look = handle.look(move |replica, _| {
            let jobs = &replica.machine().service().jobs;
            let receivers = GroupId::all(groups).filter(|to| !jobs.is_outbox_empty() && !skipped.contains(to));
            let batches = receivers.map(|to| (to, Vec::from_iter(jobs.outbox(to.0).take(MESSAGES_MAX))));
            Vec::from_iter(batches.filter(|(_, messages)| !messages.is_empty()))
        });
        if pulse.borrow_and_update().leads {
            for (to, messages) in look.await.unwrap_or_default() {
                busy.insert(to);
                deliveries.push(deliver(&handle, &client, to, messages));
            }
        }
        let changed = async {
            let changed = pulse.changed().await.and(pulse.wait_for(|pulse| pulse.leads).await.map(drop));
            sleep(LOOK_AFTER).await;
            changed
        };
        tokio::select! {
            Some(to) = deliveries.next() => drop(busy.remove(&to)),
            changed = changed => if changed.is_err() {
                return;
            },
        }
    }
}

async fn deliver(handle: &Handle, client: &Client, to: GroupId, messages: Vec<Message>) -> GroupId {
    let request = wire::DeliverRequest { messages: encode(&messages, 256).into() };
    let sent = client.in_group(to).deliver(request, OPERATION_MAX).await;
    let confirm = handle.request(ask(Op::Delivered(Delivered(messages))));
    if sent.is_err() || !matches!(timeout(OPERATION_MAX, confirm).await, Ok(Ok(_))) {
        debug!(?sent, "commands for group {} stay in the outbox", to.0);
        sleep(PAUSE).await;
    }
    to
}

impl JobsService {
    /// Carries out commands in the group that they are for.
    pub(super) async fn receive(&self, bytes: &[u8]) -> Result<(), Status> {
        let mut messages: Vec<Message> = decode(bytes).map_err(|error| Status::invalid_argument(error.to_string()))?;
        let to = messages.first().map_or(0, Message::to);
        let is_valid = |message: &Message| {
            let groups = [message.parent.group(), message.child.group()];
            message.to() == to && groups.iter().all(|group| (2..=self.groups.len() as u64).contains(group))
        };
        if messages.len() > MESSAGES_MAX || !messages.iter().all(is_valid) {
            return Err(Status::invalid_argument(format!("expected at most {MESSAGES_MAX} commands for one group")));
        }
        let service = JobsService::of(&self.groups, GroupId(to))?;
        service.until_readable(0).await?;
        for watch in messages.iter_mut().filter(|message| message.kind == MessageKind::Watch) {
            watch.state = match service.find_existing(watch.parent).await {
                Ok((job, _)) => Some(job.state).filter(|state| state.is_final()),
                Err(status) if status.code() == Code::NotFound => None,
                Err(status) => return Err(status),
            };
        }
        service.decide(ask(Op::Deliver(Deliver(messages)))).await.map(drop)
    }
}

fn ask(op: Op) -> Ask {
    Ask { op, session: None, wait: None, user: None }
}
