//! A cluster's users, with their roles, queues, keys, tokens and certificates, and the audit log.
//!
//! This crate holds only the replicated state. `node/src/access` checks each call against it.
//!
//! Invariant: the log and the state contain only the hashes of tokens, so a backup reveals no tokens.

pub mod audit;
mod certificates;
mod grant;
mod identity;
mod users;

pub use self::certificates::{CERTIFICATE_NAMES_MAX, Certificate, CertificateKind, Certificates, TooManyNames};
pub use self::grant::{ALL_KEYS, CELERY_KEYS, Grant, celery_prefix};
pub use self::identity::{Certified, Denial, Forwarded, Proof};
pub use self::users::{Change, Op, Refusal, Reply, Token, User, Users};
pub use raftdeck_types::Role;
