//! Polls a node for a summary of its key-value store while the console needs one. We poll every node, because each has
//! its own watches.

use std::{sync::Arc, time::Duration};

use raftdeck_shared::{
    client::{Channel, admin, describe},
    wire::SummarizeKeysRequest,
};
use tokio::{sync::watch, time::timeout};

use super::streams::EventSender;
use crate::model::msg::{Body, Msg};
use raftdeck_cluster::world::fact::{KeysRead, Slot};

const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// Polls the node until the console exits, and sends the summary whenever it changes. `interval` holds the polling
/// interval, or `None` while no summary is needed.
pub(super) async fn poll(
    slot: Slot,
    channel: Channel,
    mut interval: watch::Receiver<Option<Duration>>,
    sender: EventSender,
) {
    let mut last = None;
    let mut group = sender.group.subscribe();
    loop {
        let pause = *interval.borrow_and_update();
        let read = if pause.is_some() { Some(read(channel.clone(), &sender).await) } else { None };
        // If another group was selected during the call, the reply is for the old group. Discard it and ask again.
        if group.borrow_and_update().has_changed() {
            last = None;
            continue;
        }
        if read != last {
            last.clone_from(&read);
            // The queue is closed once the console has ended.
            let _ = sender.queue.send(Msg { at: sender.clock.now(), body: Body::Keys(slot, read) }).await;
        }
        // Sleep until the next poll or until the interval changes. A closed channel means that the console has exited.
        if let Ok(Err(_)) = timeout(pause.unwrap_or(Duration::MAX), interval.changed()).await {
            return;
        }
    }
}

async fn read(channel: Channel, sender: &EventSender) -> KeysRead {
    let reply = timeout(CALL_TIMEOUT, admin(channel).summarize_keys(sender.request(SummarizeKeysRequest {}))).await;
    let reply = reply.map_err(|_| format!("no answer within {} s", CALL_TIMEOUT.as_secs()))?;
    reply.map(|summary| Arc::new(summary.into_inner())).map_err(|status| describe(&status))
}
