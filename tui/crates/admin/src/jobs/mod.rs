//! Jobs: their lists, `submit`, and the commands that change jobs by id or by filter.

mod bulk;
mod by_id;
pub mod cancel;
pub mod change_job;
mod dependents;
pub mod errors;
pub mod event;
mod export;
pub mod filter;
mod import;
pub mod list;
pub(crate) mod named;
pub mod names;
pub mod options;
pub mod purge;
pub mod retry;
mod retry_effects;
pub mod selected;
pub mod selection;
pub mod show;
pub mod submission;
pub mod submit;
pub mod text;
