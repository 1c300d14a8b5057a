//! Authentication and authorization: identifies the caller, and checks that it may make the call.
//!
//! | file | content |
//! |---|---|
//! | `gate` | accepts a connection, and reads the certificate of its other end |
//! | `caller` | authenticates each call on it, by that certificate or a token |
//! | `principal` | the node or client behind a call, with its role and queues |
//! | `calls` | which roles may make which call |
//! | `token` | makes tokens, and splits them |
//! | `quota` | how much of a node one user may occupy |
//! | `audit` | what operators asked of this node, on its disk |
//! | `tls` | the certificates of this node, which are read again when they change |
//! | `stream` | the bytes of a connection, with or without TLS |
//! | `refusals` | logs refused callers |
//!
//! Laws:
//! - each call passes `Caller::enter`;
//! - a call that is not in the table is refused, so a new one is closed until its row names its callers;
//! - without TLS, every caller may do everything. So a node without TLS listens on loopback addresses, unless its cluster file
//!   sets both `allow_remote` and `allow_plaintext`.

pub mod audit_log;
mod caller;
mod gate;
mod permissions;
mod principal;
mod quota;
mod refusals;
mod stream;
#[cfg(test)]
mod tests;
mod tls;
pub(crate) mod token;

pub use self::tls::Tls;
pub(crate) use self::{
    caller::{Caller, Entered},
    gate::Gate,
    permissions::CHANGE_ALARM,
    principal::Principal,
    quota::{Permit, Resource},
    stream::Stream,
};
