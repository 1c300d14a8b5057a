//! Per-user quotas (*shares*) for the worker, handler and schedule tables, which have a maximum number of rows. A user
//! with a share may use half of the rows that other users have left free.

use super::{
    Jobs,
    ledger::{ResourceKind, user_of_worker},
    limit_reached::Limit,
};
use crate::{
    Op,
    limits::{HANDLERS_MAX, WORKERS_MAX},
};

/// A user may always have this many rows, as long as the table is not full.
const ROWS_MIN: usize = 100;

impl Jobs {
    /// Returns the limit if an operation would leave too few rows of a table for other users.
    pub(super) fn table_refusal(&self, op: &Op, user: Option<&str>) -> Option<Limit> {
        match op {
            Op::Register(register) => {
                let user = user_of_worker(&register.worker)?;
                let new_workers = usize::from(self.workers.table.get(&register.worker).is_none());
                let free_workers = WORKERS_MAX.saturating_sub(self.workers.table.len());
                let new_handlers = register.handlers.iter().filter(|name| !self.has_handler(name)).count();
                let free_handlers = HANDLERS_MAX.saturating_sub(self.workers.handlers.len());
                self.rows_refusal(user, ResourceKind::Workers, new_workers, free_workers)
                    .or_else(|| self.rows_refusal(user, ResourceKind::RegisteredHandlers, new_handlers, free_handlers))
            }
            Op::SetSchedule(set) => {
                let new = usize::from(self.schedules.get(&set.name).is_none());
                let free = self.bounds.schedules_max.saturating_sub(self.schedules.table.len());
                self.rows_refusal(user?, ResourceKind::Schedules, new, free)
            }
            _ => None,
        }
    }

    /// Returns a refusal if a user with a share may not add `new` rows to a table that has `free` rows left.
    fn rows_refusal(&self, user: &str, holding: ResourceKind, new: usize, free: usize) -> Option<Limit> {
        self.ledger.shares.get(user)?;
        let user_rows = self.usage(user).of(holding).count as usize;
        // Other users have left `user_rows + free` rows, and this user may have half of them.
        let limit = user_rows.midpoint(free).max(ROWS_MIN);
        let rows = user_rows + new;
        (new > 0 && rows > limit).then(|| Limit::ShareOfRows { user: user.into(), holding, rows, share: limit })
    }
}
