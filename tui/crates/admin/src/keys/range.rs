//! The arguments that name one key, or all keys with a prefix.

use clap::Args;
use raftdeck_shared::client::KeyRange;

#[derive(Clone, Debug, Args)]
pub(super) struct Range {
    /// Name of the key
    pub(super) key: String,
    /// Select all keys that begin with KEY
    #[arg(long)]
    pub(super) prefix: bool,
}

impl Range {
    pub(super) fn keys(&self) -> KeyRange {
        match self.key.clone() {
            key if self.prefix => KeyRange::prefix(key),
            // etcd does not allow an empty key, so we use the smallest possible key instead.
            key if key.is_empty() => KeyRange::one("\0"),
            key => KeyRange::one(key),
        }
    }
}
