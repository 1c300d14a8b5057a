//! Serves key summaries and searches to the console.

use bytes::Bytes;
use raftdeck_keys::Keys;
use raftdeck_replica::key_summary::{LOOKED_AT_MAX, absent_values, find_keys, summarize_keys};
use raftdeck_shared::{
    cluster_time,
    wire::{FindKeysRequest, KeysSummary},
};
use tonic::{Request, Status};

use super::{Store, errors::stopped, values};

const WORDS_MAX: usize = 16;
const WORD_BYTES_MAX: usize = 256;

impl Store {
    /// Searches the keys. If authentication is enabled, only root may do this.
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
        let from = if request.without_keys { None } else { Some(request.from.clone()) };
        self.with_values(from, move |keys| find_keys(keys, &request, cluster_time::unix_ms())).await
    }

    /// Summarises the keys. If authentication is enabled, only root gets the rows, and other callers just get counts.
    pub(crate) async fn summarize<T>(&self, request: &Request<T>) -> Result<KeysSummary, Status> {
        let store = self.enter(request).await?;
        let (watched, watchers) = self.feed.watched(LOOKED_AT_MAX);
        let mut summary = self
            .with_values(None, move |keys| summarize_keys(keys, &watched, watchers, cluster_time::unix_ms()))
            .await?;
        if store.check(|rights| rights.check_root()).is_err() {
            summary.keep_only_counts();
        }
        summary.guarded = self.handle().key_auth().is_enabled || self.guarding_group().is_some();
        Ok(summary)
    }

    /// Runs `summarize` on the store, after loading from disk the values that its rows will show.
    async fn with_values(
        &self,
        search_from: Option<Bytes>,
        summarize: impl FnOnce(&Keys) -> KeysSummary + Send + 'static,
    ) -> Result<KeysSummary, Status> {
        let positions = self.query(move |keys| absent_values(keys, search_from)).await?;
        // Ignore read errors. The row then shows the value's size instead.
        let values = values::read(self.handle(), positions).await.unwrap_or_default();
        let query = self.handle().query_with(values, |replica, _| summarize(&replica.machine().service().keys));
        query.await.map_err(|_| stopped())
    }
}
