//! Loads a node's journal (its stored record of past events and metrics), and then polls it for new records. The
//! node's audit log travels with it.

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

use super::{audit::AuditReader, streams::EventSender};
use crate::model::msg::{Body, Msg};

const POLL_EVERY: Duration = Duration::from_secs(2);
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Forwards the journal to the event loop until the console exits. The caller notifies `connected` whenever a new
/// stream from the node has delivered its first status.
pub(super) async fn follow(channel: Channel, sender: EventSender, connected: Arc<Notify>) {
    let mut audit = AuditReader::new(channel.clone());
    let mut client = JournalClient::new(channel);
    let mut request = JournalRequest::default();
    // Wait for the first status, which identifies the cluster and names its nodes.
    connected.notified().await;
    loop {
        match timeout(CALL_TIMEOUT, client.read_journal(request.clone())).await {
            Ok(Ok(reply)) => {
                let mut page = reply.into_inner();
                let next = page.next.take().unwrap_or_default();
                if next.boot_id != request.boot_id {
                    audit.expire();
                }
                request = next;
                let has_more = page.more;
                if !has_more {
                    page.records.extend(audit.read_if_due().await);
                }
                if !page.records.is_empty() {
                    // The queue is closed once the console has ended.
                    let _ =
                        sender.queue.send(Msg { at: sender.clock.now(), body: Body::Journal(Arc::new(page)) }).await;
                    if has_more {
                        continue;
                    }
                }
            }
            // Retry on the next connection, since a change of our rights opens a new stream.
            Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                connected.notified().await;
            }
            // Just retry. The observation stream already reports unreachable nodes.
            Ok(Err(_)) | Err(_) => {}
        }
        sleep(POLL_EVERY).await;
    }
}
