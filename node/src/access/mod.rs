//! Authentication and authorisation: identifies the caller and checks that it may make the call.
//!
//! Invariants:
//! - Every call goes through `Caller::enter`.
//! - Calls missing from the table in `permissions` are refused, so a new call is denied until it is listed there.
//! - Without TLS, a caller that is admitted can do anything. Such a node therefore admits only its own user and root,
//!   unless its cluster file sets `allow_plaintext`. It listens beyond loopback only if `allow_remote` is set too.

pub mod audit_log;
mod caller;
mod etcd_certificates;
mod gate;
pub(crate) mod own_user;
mod permissions;
mod presented;
mod principal;
mod quota;
mod refusals;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
pub(crate) mod token;
mod waiting;

pub use self::tls::Tls;
pub(crate) use self::{
    caller::{AdmittedCall, Caller},
    gate::Gate,
    permissions::CHANGE_ALARM,
    principal::Principal,
    quota::{Permit, Resource},
    refusals::Refusals,
    stream::Stream,
    tls::COMMON_NAME_CHARS_MAX,
    waiting::{LongPollLimits, Wait},
};
