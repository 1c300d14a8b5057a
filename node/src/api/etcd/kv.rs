//! etcd's KV service: reads, writes and transactions.

use prost::Message as _;
use raftdeck_keys::{Action, Done, Op, Outcome, Outline, Range, Scan};
use raftdeck_shared::{
    etcd::etcdserverpb::{self as pb, kv_server::Kv, response_op::Response as Reply},
    task,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::{
    bulky::{INLINE_KEYS_MAX, respond, weight},
    convert::{delete, done, is_serializable, put, range, response, txn},
    errors::{is_too_costly, reply_too_large, stopped, timed_out},
    store::Store,
};
use crate::api::call::WRITE_TIMEOUT;

impl Store {
    /// Executes an action. The response is of the same kind as the action.
    async fn execute_action(&self, action: Action) -> Result<Reply, Status> {
        if action.has_many_parts() && !action.only_reads() {
            return Box::pin(self.execute_large(action)).await;
        }
        // Try the action as an ordinary operation. If the store refuses it for its size, retry it as a large one.
        match self.run(Op::Do(action.clone())).await {
            Err(status) if is_too_costly(&status) => Box::pin(self.execute_large(action)).await,
            reply => self.respond(reply?).await,
        }
    }

    /// Executes a write whose reply is too large to build when it is applied, then reads the reply from the history.
    async fn execute_large(&self, action: Action) -> Result<Reply, Status> {
        let reply = self.run(Op::Large(action.clone())).await?;
        let revision = reply.revision;
        let mut local_revision = self.handle().revision();
        let outline = Outline { action, done: done(reply)?, revision };
        // The write has happened, so errors from here on must not suggest that it was refused.
        timeout(
            self.context.scaled(WRITE_TIMEOUT),
            local_revision.wait_for(|local_revision| *local_revision >= revision),
        )
        .await
        .map(drop)
        .map_err(|_| timed_out())?;
        // The outline is the reply without its keys. Read those from the history, within the usual reply limits.
        let (mut found, mut keys, mut bytes) = (Vec::new(), 0, 0);
        for range in outline.reads() {
            let read = self.read_locally(Op::Do(Action::Range(range))).await.and_then(done);
            let Ok(Done::Range(part)) = read else { return Err(timed_out()) };
            keys += part.keys.len();
            if keys > self.reply_keys_max() {
                return Err(self.too_many_keys());
            }
            bytes += part.keys.iter().map(|key| key.value.len()).sum::<usize>();
            if bytes > self.reply_bytes_max() {
                return Err(reply_too_large(bytes, self.reply_bytes_max()));
            }
            found.push(part);
        }
        let completed = task::spawn_blocking(move || outline.complete(found)).await.map_err(|_| stopped())?;
        self.respond(raftdeck_keys::Reply { revision, outcome: Ok(Outcome::Done(completed)) }).await
    }

    /// Reads a range locally. If it continues an earlier page, reuses the cached count of the remaining keys.
    async fn read_range(&self, range: Range) -> Result<Reply, Status> {
        let op = || Op::Do(Action::Range(range.clone()));
        let mut from_cache = None;
        // A cached count is only valid at the revision it was taken at. The store may change during the scan, so we
        // check the revision both before and after.
        if let Some(remainder) =
            self.pages.take(&range).filter(|remainder| range.revision_or(self.revision()) == remainder.revision)
        {
            let mut reply = self.scan(op(), Scan::of_page).await?;
            if let Ok(Outcome::Done(Done::Range(found))) = &mut reply.outcome
                && range.revision_or(reply.revision) == remainder.revision
            {
                found.count = remainder.count;
                from_cache = Some(reply);
            }
        }
        let reply = match from_cache {
            Some(reply) => reply,
            None => self.read_locally(op()).await?,
        };
        if let Ok(Outcome::Done(Done::Range(found))) = &reply.outcome {
            self.pages.insert(&range, found, reply.revision);
        }
        self.respond(reply).await
    }

    /// Converts the store's reply to an etcd response, on a blocking thread if it has many keys. Fails if the response
    /// exceeds the size limit.
    async fn respond(&self, reply: raftdeck_keys::Reply) -> Result<Reply, Status> {
        let header = self.header(reply.revision).unwrap_or_default();
        let done = done(reply)?;
        let is_large = done.key_count() > INLINE_KEYS_MAX;
        let bytes_max = self.reply_bytes_max();
        let convert = move || {
            let reply = response(done, header);
            let bytes = match &reply {
                Reply::ResponseRange(range) => range.encoded_len(),
                Reply::ResponsePut(put) => put.encoded_len(),
                Reply::ResponseDeleteRange(delete) => delete.encoded_len(),
                Reply::ResponseTxn(txn) => txn.encoded_len(),
            };
            if bytes > bytes_max { Err(reply_too_large(bytes, bytes_max)) } else { Ok(reply) }
        };
        if is_large { task::spawn_blocking(convert).await.map_err(|_| stopped())? } else { convert() }
    }
}

/// Returns the total [`weight`] of a transaction's responses, which decides whether another thread encodes them.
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
        let revision = request.revision.max(0);
        let range = Range { revision, ..range(request)? };
        if !is_local {
            store.catch_up().await?;
        }
        match store.read_range(range).await? {
            Reply::ResponseRange(response) => Ok(respond(weight(&response.kvs), response)),
            _ => Err(mismatch()),
        }
    }

    async fn put(&self, request: Request<pb::PutRequest>) -> Result<Response<pb::PutResponse>, Status> {
        let store = self.enter(&request).await?;
        match store.execute_action(Action::Put(put(request.into_inner()))).await? {
            Reply::ResponsePut(response) => Ok(Response::new(response)),
            _ => Err(mismatch()),
        }
    }

    async fn delete_range(
        &self,
        request: Request<pb::DeleteRangeRequest>,
    ) -> Result<Response<pb::DeleteRangeResponse>, Status> {
        let store = self.enter(&request).await?;
        match store.execute_action(Action::Delete(delete(request.into_inner()))).await? {
            Reply::ResponseDeleteRange(response) => Ok(respond(weight(&response.prev_kvs), response)),
            _ => Err(mismatch()),
        }
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Result<Response<pb::TxnResponse>, Status> {
        let store = self.enter(&request).await?;
        let is_local = is_serializable(request.get_ref());
        let action = Action::Txn(txn(request.into_inner())?);
        let reply = if is_local {
            store.respond(store.read_locally(Op::Do(action)).await?).await?
        } else {
            store.execute_action(action).await?
        };
        match reply {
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
        Ok(Response::new(pb::CompactionResponse { header: store.header(reply?.revision) }))
    }
}
