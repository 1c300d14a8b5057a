//! Keys: reads, writes and transactions.

use raftdeck_keys::{Action, Op};
use raftdeck_shared::etcd::etcdserverpb::{self as pb, kv_server::Kv, response_op::Response as Reply};
use tonic::{Request, Response, Status};

use super::{
    bulky::{respond, weight},
    convert::{delete, done, put, range, response, txn},
    store::Store,
};

impl Store {
    /// Executes an action. The response is of the same kind as the action.
    async fn act(&self, action: Action) -> Result<Reply, Status> {
        self.respond(self.run(Op::Do(action)).await?)
    }

    fn respond(&self, reply: raftdeck_keys::Reply) -> Result<Reply, Status> {
        let header = self.header(reply.revision);
        Ok(response(done(reply)?, header))
    }
}

fn weight_of_txn(txn: &pb::TxnResponse) -> usize {
    let weigh = |reply: &Reply| match reply {
        Reply::ResponseRange(range) => weight(&range.kvs),
        Reply::ResponsePut(put) => weight(&put.prev_kv),
        Reply::ResponseDeleteRange(delete) => weight(&delete.prev_kvs),
        Reply::ResponseTxn(txn) => weight_of_txn(txn),
    };
    txn.responses.iter().flat_map(|op| &op.response).map(weigh).sum()
}

fn mismatch() -> Status {
    Status::internal("the store replied to another action")
}

#[tonic::async_trait]
impl Kv for Store {
    async fn range(&self, request: Request<pb::RangeRequest>) -> Result<Response<pb::RangeResponse>, Status> {
        let store = self.enter(&request).await?;
        let request = request.into_inner();
        let is_local = request.serializable;
        let action = Action::Range(range(request)?);
        match if is_local { store.respond(store.read_here(Op::Do(action)).await?)? } else { store.act(action).await? } {
            Reply::ResponseRange(response) => Ok(respond(weight(&response.kvs), response)),
            _ => Err(mismatch()),
        }
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let store = self.enter(&request).await?;
        match store.act(Action::Put(put(request.into_inner()))).await? {
            Reply::ResponsePut(response) => Ok(Response::new(response)),
            _ => Err(mismatch()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let store = self.enter(&request).await?;
        match store.act(Action::Delete(delete(request.into_inner()))).await? {
            Reply::ResponseDeleteRange(response) => Ok(respond(weight(&response.prev_kvs), response)),
            _ => Err(mismatch()),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let store = self.enter(&request).await?;
        match store.act(Action::Txn(txn(request.into_inner())?)).await? {
            Reply::ResponseTxn(response) => Ok(respond(weight_of_txn(&response), response)),
            _ => Err(mismatch()),
        }
    }

    async fn compact(
        &self,
        request: Request<pb::CompactionRequest>,
    ) -> Result<Response<pb::CompactionResponse>, Status> {
        let store = self.enter(&request).await?;
        let revision = request.into_inner().revision;
        let reply = store.run(Op::Compact { revision }).await;
        store.audit("Compact", vec![revision.to_string()], &reply);
        Ok(Response::new(pb::CompactionResponse { header: store.header(reply?.revision) }))
    }
}
