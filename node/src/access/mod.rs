//! Authentication and authorization: identifies the caller, and checks that it may make the call.
//!
//! Invariants:
//! - each call passes `Caller::enter`;
//! - a call that is not in the table is refused, so a new one is closed until its row names its callers;
//! - without TLS, every caller may do everything. So a node without TLS listens on loopback addresses, unless its cluster file
//!   sets both `allow_remote` and `allow_plaintext`.

pub mod audit_log;
mod caller;
mod gate;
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
    caller::{Caller, Entered},
    gate::Gate,
    permissions::CHANGE_ALARM,
    principal::Principal,
    quota::{Permit, Resource},
    refusals::Refusals,
    stream::Stream,
    tls::COMMON_NAME_CHARS_MAX,
    waiting::{Wait, WaitingRoom},
};
