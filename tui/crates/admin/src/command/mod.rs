//! The framework for declaring, parsing, previewing and running commands.
//!
//! The command line and the console both build the same [`Command`], and run it in their own process.
//!
//! To add a command, define a type for its arguments, implement [`Change`] for it (or [`Execute`] if it only reads),
//! and add a [`Verb`] for it to the program's list. This provides its help, parser, palette entry, dialog, `--dry-run`
//! and read-only check.

pub mod change;
pub mod child;
pub mod completion;
pub mod condition;
mod context;
pub mod execute;
mod merge;
pub mod operation;
pub(crate) mod parsed;
mod planned;
pub mod preview;
pub mod shell;
mod value;
pub(crate) mod verb;
pub mod verbs;
pub mod words;

pub use self::{
    change::{Adjustable, Change, Risk, Statuses},
    condition::Condition,
    execute::{ANYBODY, ActionKind, Context, Execute, Impact, Outcome, Roles, Runs, Shown, roles},
    merge::Merge,
    operation::{ForRows, SelectedRows},
    parsed::Command,
    preview::{Difference, Preview},
    verb::Verb,
};
