//! The users of a cluster: their roles, the queues and keys that they may use, their tokens and certificates. Also the audit log.
//!
//! This is the replicated state alone. `node/src/access` checks each call against it.
//!
//! Invariant: neither the log nor the state contains a token, only its hash. So a backup reveals no tokens.

pub mod audit;
mod certificates;
mod grant;
mod identity;
mod users;

pub use self::certificates::{CERTIFICATE_NAMES_MAX, Certificate, CertificateKind, Certificates, TooManyNames};
pub use self::grant::{Grant, celery_prefix};
pub use self::identity::{Denial, Forwarded, Proof};
pub use self::users::{Change, Op, Refusal, Reply, Token, User, Users};
pub use raftdeck_types::Role;
