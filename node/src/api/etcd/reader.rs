//! Reads the local key-value store in pieces, so that a large read does not delay heartbeats.

use std::ops::ControlFlow;

use bytes::Bytes;
use raftdeck_keys::{KeyValue, Refusal, Reply, Scan, Span};
use raftdeck_state_machine::digest;
use tokio::{
    sync::{Mutex, Semaphore},
    task::{JoinSet, yield_now},
};
use tonic::Status;

use super::{errors::stopped, values};
use crate::handle::Handle;

/// Maximum number of keys per piece.
const PIECE_KEYS: usize = 1_000;

/// Held while reading each piece but the first, so that large reads take turns and small reads never wait for them.
static TURN: Mutex<()> = Mutex::const_new(());

/// A read with more pieces than this needs a permit, which bounds the memory used by incomplete replies.
const LONG_READ_PIECES: usize = 10;
static LONG_READS: Semaphore = Semaphore::const_new(2);

/// Runs a read-only operation. The reply may omit values that are on disk. Returns `None` after `keys_max` keys.
pub(super) async fn read(handle: &Handle, scan: Scan, keys_max: usize) -> Result<Option<Reply>, Status> {
    let mut scan = match step(handle, scan).await? {
        ControlFlow::Continue(scan) => scan,
        ControlFlow::Break(reply) => return Ok(Some(reply)),
    };
    let handle = handle.clone();
    in_own_task(async move {
        let mut pieces = 1;
        let mut _permit = None;
        while scan.key_count() <= keys_max {
            if pieces == LONG_READ_PIECES {
                _permit = LONG_READS.acquire().await.ok();
            }
            match in_turn(step(&handle, scan)).await? {
                ControlFlow::Continue(rest) => scan = rest,
                ControlFlow::Break(reply) => return Ok(Some(reply)),
            }
            pieces += 1;
        }
        Ok(None)
    })
    .await
}

/// Reads the next piece, first loading from disk any values that it needs to compare or sort by.
async fn step(handle: &Handle, mut scan: Scan) -> Result<ControlFlow<Reply, Scan>, Status> {
    let mut loaded: Vec<(u64, Bytes)> = Vec::new();
    let mut tried = Vec::new(); // The storage positions that we have tried to load, sorted.
    loop {
        let stepped = handle.query_with(loaded.clone(), |replica, _| {
            let keys = &replica.machine().service().keys;
            // If values are missing from memory, return their positions instead of reading the piece.
            let absent = scan.absent(keys, PIECE_KEYS);
            if absent.is_empty() { Ok(scan.step(keys, PIECE_KEYS)) } else { Err(Box::new((scan, absent))) }
        });
        let absent;
        (scan, absent) = match stepped.await.map_err(|_| stopped())? {
            Ok(stepped) => return Ok(stepped),
            Err(waiting) => *waiting,
        };
        // If the scan still lacks a value that we have already tried to load, retrying would loop forever.
        if absent.iter().any(|position| tried.binary_search(position).is_ok()) {
            return Err(Status::data_loss("the state database lacks the value of a key"));
        }
        tried.extend(&absent);
        tried.sort_unstable();
        loaded.extend(Box::pin(values::read(handle, absent)).await?);
    }
}

/// Returns a hash of all keys as of a revision. It is the same on all replicas, however far each has cleaned up.
pub(super) async fn hash(handle: &Handle, revision: i64) -> Result<Result<u64, Refusal>, Status> {
    let handle = handle.clone();
    in_own_task(async move {
        // The hash is the sum of the keys' digests, so it does not depend on where the pages are split.
        let mut sum = digest(&revision);
        let mut rest = Some(Span::prefix(""));
        while let Some(span) = rest {
            let keys;
            (keys, rest) = match in_turn(page(&handle, span, revision)).await? {
                Ok(page) => page,
                Err(refusal) => return Ok(Err(refusal)),
            };
            sum = keys.iter().filter(|key| !key.is_deleted()).map(digest).fold(sum, u64::wrapping_add);
        }
        Ok(Ok(sum))
    })
    .await
}

/// Returns the first page of a range as of `revision`, and the remainder of the range. The page includes values, and
/// the keys that this revision deleted.
pub(super) async fn page(
    handle: &Handle,
    span: Span,
    revision: i64,
) -> Result<Result<(Vec<KeyValue>, Option<Span>), Refusal>, Status> {
    let read = handle.query(move |replica, _| {
        let keys = &replica.machine().service().keys;
        let (piece, rest) = keys.split_span(&span, revision, PIECE_KEYS);
        keys.page(&piece, revision, PIECE_KEYS).map(|page| ([page, keys.deleted_by(&piece, revision)].concat(), rest))
    });
    let mut page = read.await.map_err(|_| stopped())?;
    if let Ok((keys, _)) = &mut page
        && !values::complete(handle, keys.iter_mut().collect()).await?
    {
        return Ok(Err(Refusal::Compacted));
    }
    Ok(page)
}

/// Runs `read` after the other large reads have had their turn. Call this from a dedicated task: see [`in_own_task`].
pub(super) async fn in_turn<T>(read: impl Future<Output = T>) -> T {
    let _turn = TURN.lock().await;
    yield_now().await;
    read.await
}

/// Runs `work` in its own task, which is cancelled on drop. A slow client's call may stop being polled, and would block
/// all other reads if it held the turn itself.
async fn in_own_task<T: Send + 'static>(
    work: impl Future<Output = Result<T, Status>> + Send + 'static,
) -> Result<T, Status> {
    let mut task = JoinSet::new();
    task.spawn(work);
    task.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(stopped()))
}
