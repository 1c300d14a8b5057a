//! Ends every stream of the etcd port when etcd would end it.
//!
//! Clients depend on this. One that keeps a lease alive tries another node only when its stream ends.

use std::time::Duration;

use futures_util::{
    Stream, StreamExt as _,
    future::{self, BoxFuture},
    stream::{self, BoxStream, FuturesUnordered},
};
use tokio::time::sleep;
use tonic::{Request, Status};

use super::{
    errors::no_leader,
    store::{Store, needs_leader},
};

/// A stream that requires a leader ends after this many of the shortest election timeouts without one, as in etcd.
const NO_LEADER_ELECTIONS: u64 = 3;

/// With short election timeouts, we still wait this long, so that an ordinary election ends no stream.
const NO_LEADER_MIN: Duration = Duration::from_secs(3);

/// Completes when this node can no longer serve a stream.
pub(super) struct StreamEnd(BoxFuture<'static, Status>);

impl StreamEnd {
    pub(super) fn of<T>(store: &Store, request: &Request<T>) -> StreamEnd {
        let store = store.clone();
        let needs_leader = needs_leader(request);
        StreamEnd(Box::pin(async move {
            tokio::select! {
                () = leader_lost(&store), if needs_leader => no_leader(),
                status = store.moved_away() => status,
            }
        }))
    }

    /// Returns the responses, followed by an error if this node can no longer serve them.
    pub(super) fn wrap<T: Send + 'static>(
        self,
        responses: impl Stream<Item = Result<T, Status>> + Send + 'static,
    ) -> BoxStream<'static, Result<T, Status>> {
        // `FuturesUnordered` polls the end only when it is woken, instead of at every response.
        let end = FuturesUnordered::from_iter([self.0]).flat_map(|status| stream::iter([Some(Err(status)), None]));
        let responses = responses.map(Some).chain(stream::iter([None]));
        stream::select(responses, end).scan((), |(), next| future::ready(next)).boxed()
    }
}

/// Waits until this node has had no leader for too long, or is stopping.
async fn leader_lost(store: &Store) {
    let elections = Duration::from_millis(NO_LEADER_ELECTIONS * store.context.cluster.timing.election_min_ms);
    let mut leadership = store.handle().leadership();
    while leadership.wait_for(|leadership| leadership.leader.is_none()).await.is_ok() {
        tokio::select! {
            _ = leadership.wait_for(|leadership| leadership.leader.is_some()) => {}
            () = sleep(elections.max(NO_LEADER_MIN)) => return,
        }
    }
}
