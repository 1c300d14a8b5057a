//! The store's errors. Add new variants at the end, because sessions store a variant by its position.

use serde::{Deserialize, Serialize};

use crate::limits::{AUTH_BYTES_MAX, TXN_REPLY_BYTES_MAX, VISITED_KEYS_MAX};

/// Why an operation was refused. etcd clients match on these messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    #[error("etcdserver: mvcc: required revision is a future revision")]
    FutureRevision,
    /// A put asked to keep the value or lease of a key that does not exist.
    #[error("etcdserver: key not found")]
    NoKey,
    #[error("etcdserver: requested lease not found")]
    NoLease,
    #[error("etcdserver: lease already exists")]
    LeaseExists,
    #[error("etcdserver: key is not provided")]
    EmptyKey,
    /// A put asked to keep the value, but also provided one.
    #[error("etcdserver: value is provided")]
    HasValue,
    #[error("etcdserver: lease is provided")]
    HasLease,
    #[error("etcdserver: too many operations in txn request")]
    TooManyActions,
    #[error("etcdserver: duplicate key given in txn request")]
    DuplicateKey,
    #[error("etcdserver: too large lease TTL")]
    LeaseTooLong,
    /// The store or a disk is full.
    #[error("etcdserver: mvcc: database space exceeded")]
    NoSpace,
    #[error("etcdserver: corrupt cluster")]
    Corrupt,
    #[error("etcdserver: permission denied")]
    Denied,
    #[error("etcdserver: invalid auth token")]
    InvalidToken,
    #[error("etcdserver: authentication failed, invalid user ID or password")]
    WrongPassword,
    #[error("etcdserver: authentication is not enabled")]
    AuthNotEnabled,
    #[error("etcdserver: user name is empty")]
    EmptyUser,
    #[error("etcdserver: user name not found")]
    NoUser,
    #[error("etcdserver: user name already exists")]
    UserExists,
    #[error("etcdserver: role name is empty")]
    EmptyRole,
    #[error("etcdserver: role name not found")]
    NoRole,
    #[error("etcdserver: role name already exists")]
    RoleExists,
    #[error("etcdserver: role is not granted to the user")]
    RoleNotGranted,
    #[error("etcdserver: permission not given")]
    NoPermissionGiven,
    #[error("etcdserver: permission is not granted to the role")]
    PermissionNotGranted,
    #[error("etcdserver: root user does not exist")]
    NoRootUser,
    #[error("etcdserver: root user does not have root role")]
    NoRootRole,
    #[error("etcdserver: invalid auth management")]
    RootIsNeeded,
    #[error("users and roles would exceed their limit of {} KB", AUTH_BYTES_MAX >> 10)]
    AuthTooLarge,
    #[error("the request would visit more than {VISITED_KEYS_MAX} keys, or return and compare more than {} MB; split it", TXN_REPLY_BYTES_MAX >> 20)]
    TooCostly,
    /// Unused. It only preserves the positions of the variants below.
    #[error("the reply is too large")]
    ReplyTooLarge,
    /// Another operation is in flight. Retry once it has finished.
    #[error("etcdserver: too many requests")]
    Busy,
}
