//! How a list is declared, read and printed. Each list implements [`Resource`] in the directory of its noun.
//!
//! The console and the command line share these declarations. A read of several groups or nodes returns what it got, and names
//! the rest.

pub mod object;
mod reader;
mod resource;
pub mod row;
mod table;

pub use self::{
    object::ObjectId,
    reader::{Missing, NameOf, Partial, Reader},
    resource::{PerGroup, Resource},
    row::{Row, Value},
    table::{Column, Columns, column, table},
};
