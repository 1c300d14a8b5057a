//! How a list is declared, read and printed. Each list implements [`Resource`] in the directory of its noun.
//!
//! The console and the command line share these declarations. If some groups or nodes do not answer, a read returns the
//! rows of the others and reports which are missing.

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
