//! One read model for each kind of object: how it is read, its row, and its JSON.
//!
//! The console and the command line both call these. A read of several groups or nodes returns what it got, and names the rest.

pub mod object;
pub(crate) mod reader;
pub mod row;
pub mod sources;
pub mod table;

pub use self::reader::{Missing, NameOf, Partial, Reader};
pub use self::table::Table;
