//! Reads the keys of this node in pieces, so that a large read does not delay heartbeats.

use std::ops::ControlFlow;

use raftdeck_keys::{Keys, Op, Refusal, Reply, Scan, Span};
use raftdeck_machine::digest;
use tokio::{
    sync::{Mutex, Semaphore},
    task::{JoinSet, yield_now},
};

use crate::handle::{Handle, RequestError};

/// Most keys in a piece.
const PIECE_KEYS: usize = 1_000;

/// Held for each piece after the first. So large reads take turns, and small reads never wait for them.
static TURN: Mutex<()> = Mutex::const_new(());

/// A read with more pieces than this needs a permit. That bounds the memory of unfinished replies.
const LONG_READ_PIECES: usize = 10;
static LONG_READS: Semaphore = Semaphore::const_new(2);

/// Answers an operation that only reads.
pub(super) async fn read(handle: &Handle, op: Op) -> Result<Reply, RequestError> {
    in_pieces(handle, Scan::new(op), |scan, keys| scan.step(keys, PIECE_KEYS)).await
}

/// Returns a hash of all keys as of a revision.
pub(super) async fn hash(handle: &Handle, revision: i64) -> Result<Result<u64, Refusal>, RequestError> {
    let add_piece = move |(span, sum), keys: &Keys| {
        let (piece, rest) = keys.split_span(&span, revision, PIECE_KEYS);
        match (keys.content_hash(&piece, revision).map(|hash| hash.wrapping_add(sum)), rest) {
            (Ok(sum), Some(rest)) => ControlFlow::Continue((rest, sum)),
            (result, _) => ControlFlow::Break(result),
        }
    };
    in_pieces(handle, (Span::prefix(""), digest(&revision)), add_piece).await
}

/// Reads a piece when the other large reads have had their turn. The caller must be a task of its own, see [`in_pieces`].
pub(super) async fn in_turn<T>(read: impl Future<Output = T>) -> T {
    let _turn = TURN.lock().await;
    yield_now().await;
    read.await
}

/// Calls `step` until it has a result. Yields to other tasks between the calls.
async fn in_pieces<S: Send + 'static, T: Send + 'static>(
    handle: &Handle,
    start: S,
    step: impl Fn(S, &Keys) -> ControlFlow<T, S> + Copy + Send + Sync + 'static,
) -> Result<T, RequestError> {
    let next = async move |handle: &Handle, state| {
        handle.query(move |replica, _| step(state, &replica.machine().service().keys)).await
    };
    let mut state = match next(handle, start).await? {
        ControlFlow::Continue(state) => state,
        ControlFlow::Break(result) => return Ok(result),
    };
    // The call of a slow client may not be polled, so it must not hold the turn itself. The task ends if the call is dropped.
    let (mut task, handle) = (JoinSet::new(), handle.clone());
    task.spawn(async move {
        let (mut pieces, mut _permit) = (1, None);
        loop {
            if pieces == LONG_READ_PIECES {
                _permit = LONG_READS.acquire().await.ok();
            }
            match in_turn(next(&handle, state)).await? {
                ControlFlow::Continue(rest) => (state, pieces) = (rest, pieces + 1),
                ControlFlow::Break(result) => return Ok(result),
            }
        }
    });
    task.join_next().await.and_then(Result::ok).unwrap_or(Err(RequestError::Stopping))
}
