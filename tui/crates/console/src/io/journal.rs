//! Loads the journal of a node, and then follows it.

use std::{sync::Arc, time::Duration};

use raftdeck_shared::{
    client::Channel,
    wire::{JournalRequest, journal_client::JournalClient},
};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};
use tonic::Code;

use super::streams::EventSender;
use crate::model::msg::{Body, Msg};

const POLL_EVERY: Duration = Duration::from_secs(2);
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Runs until the console ends. `connected` is notified when the console has the first status of a stream.
pub(super) async fn follow(channel: Channel, sender: EventSender, connected: Arc<Notify>) {
    let mut client = JournalClient::new(channel);
    let mut request = JournalRequest::default();
    // Wait for the first status, which identifies the cluster and names its nodes.
    connected.notified().await;
    loop {
        match timeout(CALL_TIMEOUT, client.read_journal(request.clone())).await {
            Ok(Ok(reply)) => {
                let mut page = reply.into_inner();
                request = page.next.take().unwrap_or_default();
                let has_more = page.more;
                if !page.records.is_empty() {
                    // The queue is closed once the console has ended.
                    let _ =
                        sender.queue.send(Msg { at: sender.clock.now(), body: Body::Journal(Arc::new(page)) }).await;
                    if has_more {
                        continue;
                    }
                }
            }
            // Older releases have no journal. Retry on the next connection, since an upgrade opens a new stream.
            Ok(Err(status)) if matches!(status.code(), Code::Unimplemented | Code::PermissionDenied) => {
                connected.notified().await;
            }
            // Just retry. The observation stream already reports unreachable nodes.
            Ok(Err(_)) | Err(_) => {}
        }
        sleep(POLL_EVERY).await;
    }
}
