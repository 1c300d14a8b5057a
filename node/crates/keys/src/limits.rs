//! Limits that must be the same on all replicas, because most of them are checked when an entry is applied. Those that clients meet are
//! settings, which the node checks. An action beyond these is done as [`Op::Large`](crate::Op::Large).

/// Most comparisons and actions in all branches of a transaction that is done in one step.
pub(crate) const TXN_PARTS_MAX: usize = 1024;

/// Longest time of a lease, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// Most changes that are cleaned up, and leases that end, in one log entry: the replica does nothing else meanwhile.
pub(crate) const TICK_CHANGES_MAX: usize = 5_000;
pub(crate) const TICK_LEASES_MAX: usize = 500;

/// The work of one log entry, a few milliseconds. The unit is a look at a key, and each KiB of a key or value counts once more.
pub const PIECE_WORK: usize = 10_000;

/// The work of one change of a key or a lease.
pub(crate) const CHANGE_WORK: usize = 4;

/// The work of a change of users, roles or alarms, which copies all of them.
pub(crate) const AUTH_WORK: usize = 1_000;

/// How many replies to operations in pieces are kept for their callers.
pub(crate) const REPLIES_KEPT: usize = 16;

/// Most bytes of all users and roles together.
pub(crate) const AUTH_BYTES_MAX: usize = 256 << 10;

/// Most keys that a transaction visits, or a delete returns. Without pieces, also the most that a delete removes.
pub(crate) const VISITED_KEYS_MAX: usize = 100_000;

/// Most bytes that a transaction returns and compares, or a delete returns.
pub(crate) const TXN_REPLY_BYTES_MAX: usize = 5 << 20;

/// From this size on, a compaction at the newest revision skips a revision.
pub(crate) const ALMOST_FULL_BYTES: u64 = 3 << 28;

/// A value of at most this size never leaves memory, and is in every reply.
pub(crate) const KEPT_VALUE_BYTES_MAX: usize = 64;

/// A value of at least this size has a row of its own in the state database.
pub(crate) const APART_BYTES_MIN: usize = 512;
