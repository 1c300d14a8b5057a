//! The service for reading this node's journal.

use std::sync::Arc;

use raftdeck_shared::wire::{JournalPage, JournalRequest, journal_server::Journal};
use tonic::{Request, Response, Status};

use crate::context::GroupContext;

#[derive(Debug)]
pub(super) struct JournalService(pub(super) Arc<GroupContext>);

#[tonic::async_trait]
impl Journal for JournalService {
    async fn read_journal(&self, request: Request<JournalRequest>) -> Result<Response<JournalPage>, Status> {
        let context = &self.0;
        let request = request.into_inner();
        let boot_id = context.observer.boot_id();
        // A position from before this node's last restart is meaningless, so start from the beginning.
        let after = if request.boot_id == boot_id { request.after } else { 0 };
        let page = context.journal.page(after, boot_id);
        Ok(Response::new(JournalPage { cluster_id: context.cluster.cluster_id.clone(), node: context.node.0, ..page }))
    }
}
