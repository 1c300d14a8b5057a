//! Limits on requests, and on the store. The leader checks the public ones. The others must be the same on all replicas,
//! because most of them are checked when an entry is applied.

/// Most bytes of a request.
pub const REQUEST_BYTES_MAX: usize = 3 << 19;

/// Most comparisons, or actions of a branch, in a transaction with those inside it.
pub const TXN_ACTIONS_MAX: usize = 128;

/// Most comparisons and actions in all branches of a transaction together.
pub const TXN_PARTS_MAX: usize = 1024;

/// Longest time of a lease, in seconds.
pub const TTL_MAX_S: i64 = 9_000_000_000;

/// Most leases.
pub const LEASES_MAX: usize = 500_000;

/// Most memory of all keys and their history, roughly.
pub const BYTES_MAX: u64 = 1 << 30;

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

/// Most keys and bytes in the reply to a single read. The node encodes a reply in one step, and does nothing else meanwhile.
pub(crate) const RANGE_REPLY_KEYS_MAX: usize = 100_000;
pub(crate) const RANGE_REPLY_BYTES_MAX: usize = 64 << 20;

/// From this size on, the history is compacted early.
pub const ALMOST_FULL_BYTES: u64 = 3 << 28;
