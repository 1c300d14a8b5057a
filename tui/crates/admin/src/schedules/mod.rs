//! `raftdeck schedule`: jobs that are submitted at the times of a cron expression.

mod add;
mod change;
mod history;
mod list;
mod output;
mod stored;

pub use self::{
    add::Add,
    change::{Backfill, Pause, Remove, Resume, RunNow},
    history::History,
    list::{List, Schedule},
};
