//! `raftdeck schedule`: jobs that are submitted at the times of a cron expression.

mod add;
mod change;
mod list;
mod output;
pub mod rows;
mod stored;

pub use self::{
    add::Add,
    change::{Backfill, Pause, Remove, Resume, RunNow},
    list::{History, List},
};
