//! etcd's Lock service.

use bytes::Bytes;
use raftdeck_keys::{Action, Delete, Op, Span};
use raftdeck_shared::etcd::v3lockpb::{self as pb, lock_server::Lock};
use tonic::{Request, Response, Status};

use super::{lock_queue::QueueEntry, store::Store};

#[tonic::async_trait]
impl Lock for Store {
    async fn lock(&self, request: Request<pb::LockRequest>) -> Result<Response<pb::LockResponse>, Status> {
        let store = self.enter(&request).await?;
        let pb::LockRequest { name, lease } = request.into_inner();
        // Join the lock's queue, and wait until we are first in it.
        let (revision, entry) =
            QueueEntry::enqueue(&store, &name, lease, Bytes::new()).await?.wait_until_first(&name).await?;
        Ok(Response::new(pb::LockResponse { header: store.header(revision), key: entry.key.clone() }))
    }

    async fn unlock(&self, request: Request<pb::UnlockRequest>) -> Result<Response<pb::UnlockResponse>, Status> {
        let store = self.enter(&request).await?;
        let delete = Delete { span: Span::one(request.into_inner().key), ..Delete::default() };
        let reply = store.run(Op::Do(Action::Delete(delete))).await?;
        Ok(Response::new(pb::UnlockResponse { header: store.header(reply.revision) }))
    }
}
