//! Serves the summary of the keys to the console.

use raftdeck_host::clock::wall_ms;
use raftdeck_replica::key_summary::{LOOKED_AT_MAX, find_keys, summarize_keys};
use raftdeck_shared::wire::{FindKeysRequest, KeysSummary};
use tonic::{Request, Status};

use super::Store;

/// Most words of a search.
const WORDS_MAX: usize = 16;
const WORD_BYTES_MAX: usize = 256;

impl Store {
    /// While authentication is enabled, only root may search.
    pub(crate) async fn find_rows(&self, request: Request<FindKeysRequest>) -> Result<KeysSummary, Status> {
        self.enter(&request).await?.check(|rights| rights.check_root())?;
        let request = request.into_inner();
        let words = request.words.len();
        if words > WORDS_MAX {
            return Err(Status::invalid_argument(format!("the search has {words} words, the limit is {WORDS_MAX}")));
        }
        if let Some(bytes) = request.words.iter().map(String::len).find(|bytes| *bytes > WORD_BYTES_MAX) {
            let why = format!("a word of the search has {bytes} bytes, the limit is {WORD_BYTES_MAX}");
            return Err(Status::invalid_argument(why));
        }
        self.query(move |keys| find_keys(keys, &request, wall_ms())).await
    }

    /// While authentication is enabled, only root gets rows. Other callers get the counts.
    pub(crate) async fn summarize<T>(&self, request: &Request<T>) -> Result<KeysSummary, Status> {
        let store = self.enter(request).await?;
        let (watched, watchers) = self.feed.watched(LOOKED_AT_MAX);
        let mut all = self.query(move |keys| summarize_keys(keys, &watched, watchers, wall_ms())).await?;
        if store.check(|rights| rights.check_root()).is_err() {
            all.more_locks += all.locks.drain(..).len() as u64;
            all.more_keys += all.keys.drain(..).len() as u64;
            all.more_leases += all.leases.drain(..).len() as u64;
            (all.watches, all.more_watchers) = (Vec::new(), watchers as u64);
        }
        Ok(all)
    }
}
