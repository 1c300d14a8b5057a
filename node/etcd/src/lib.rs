//! What a node needs to speak etcd's protocol, apart from the services themselves: its messages and errors, its logins, and the
//! certificates of its clients. `snapshot/` has its file format.

pub mod certificates;
pub mod convert;
pub mod errors;
pub mod login;
pub mod pages;
mod passwords;
