//! Fixed limits. Most are checked when an entry is applied, so they must be the same on all replicas. The limits that
//! clients see are settings, which the node checks. An action that exceeds the fixed limits runs as
//! [`Op::Large`](crate::Op::Large).

/// Maximum number of comparisons and actions, across all branches, in a transaction that runs in one step.
pub(crate) const TXN_PARTS_MAX: usize = 1024;

/// Maximum TTL of a lease, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// Maximum number of changes to clean up, and of leases to expire, per log entry. The replica is blocked meanwhile.
pub(crate) const TICK_CHANGES_MAX: usize = 5_000;
pub(crate) const TICK_LEASES_MAX: usize = 500;

/// The work budget of one log entry (a *piece*), which takes a few milliseconds. Visiting a key costs 1, plus 1 per KiB
/// of data.
pub const PIECE_WORK: usize = 10_000;

/// The work of changing one key or lease.
pub(crate) const CHANGE_WORK: usize = 4;

/// The work of changing users, roles or alarms, which copies all of them.
pub(crate) const AUTH_WORK: usize = 1_000;

/// The number of replies to multi-piece operations that we keep for their callers to fetch.
pub(crate) const REPLIES_MAX: usize = 16;

/// Maximum total size of all users and roles.
pub(crate) const AUTH_BYTES_MAX: usize = 256 << 10;

/// Maximum number of keys that a transaction visits or a delete returns. Until large operations run in pieces, this
/// also limits the number of keys that a delete removes.
pub(crate) const VISITED_KEYS_MAX: usize = 100_000;

/// Maximum number of bytes that a transaction returns and compares, or that a delete returns.
pub(crate) const TXN_REPLY_BYTES_MAX: usize = 5 << 20;

/// In a store this large, compacting at the newest revision also skips a revision, so that space is freed at once.
pub(crate) const ALMOST_FULL_BYTES: u64 = 3 << 28;

/// Values up to this size are never evicted, and are always included in replies.
pub(crate) const PINNED_VALUE_BYTES_MAX: usize = 64;

/// Values of at least this size get a separate row in the state database.
pub(crate) const VALUE_ROW_BYTES_MIN: usize = 512;
