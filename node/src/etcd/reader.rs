//! Reads the keys of this node in pieces, so that a large read does not delay heartbeats.

use std::ops::ControlFlow;

use raftdeck_keys::{Keys, Op, Reply, Scan};
use tokio::{sync::Mutex, task::yield_now};

use crate::handle::{Handle, RequestError};

/// Most keys in a piece. A piece takes less than a millisecond.
pub(super) const PIECE_KEYS: usize = 1_000;

/// Large reads take turns: however many there are, the node reads one further piece at a time.
static TURN: Mutex<()> = Mutex::const_new(());

/// Answers an operation that only reads.
pub(super) async fn read(handle: &Handle, op: Op) -> Result<Reply, RequestError> {
    in_pieces(handle, Scan::new(op), |scan, keys| scan.step(keys, PIECE_KEYS)).await
}

/// Calls `step` until it has a result. All other tasks run between two calls.
pub(super) async fn in_pieces<S: Send + 'static, T: Send + 'static>(
    handle: &Handle,
    start: S,
    step: impl Fn(S, &Keys) -> ControlFlow<T, S> + Copy + Send + Sync + 'static,
) -> Result<T, RequestError> {
    let next = |state| handle.look(move |replica, _| step(state, &replica.machine().service().keys));
    let mut flow = next(start).await?;
    loop {
        let state = match flow {
            ControlFlow::Continue(state) => state,
            ControlFlow::Break(result) => return Ok(result),
        };
        let _turn = TURN.lock().await;
        yield_now().await;
        flow = next(state).await?;
    }
}
