//! Checks the cost of an action before it runs. Otherwise a small transaction could read the same large range many
//! times, and every replica would have to do that work and store the reply.

use serde::{Deserialize, Serialize};

use crate::{
    Action, Delete, Put, Refusal, SortBy, Span, Target, Txn,
    history::History,
    limits::{CHANGE_WORK, TXN_REPLY_BYTES_MAX, VISITED_KEYS_MAX},
};

/// Returns the units of work for a change of this size.
pub(crate) fn change_work(bytes: usize) -> usize {
    CHANGE_WORK + bytes / 1024
}

/// An action's remaining budget: the keys that it may visit, and the bytes that it may return or compare.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CostBudget {
    keys: usize,
    bytes: usize,
}

/// The state of costing one range that an action reads.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Visit {
    /// The part of the range that has not been costed yet.
    span: Span,
    revision: i64,
    /// Maximum number of keys returned.
    returned: usize,
    keys_only: bool,
    /// Maximum number of bytes compared per value.
    compared: usize,
    /// The total size of the keys visited so far, and the size of the largest.
    sum: usize,
    largest: usize,
}

/// Returns an action's budget, or `None` if it needs none. A put returns at most one key, a plain delete returns none,
/// and a single read is bounded by the limits on replies.
pub(crate) fn allowance(action: &Action) -> Option<CostBudget> {
    let is_free = matches!(action, Action::Put(_) | Action::Delete(Delete { returns_previous: false, .. }));
    if is_free || action.sole_range().is_some() {
        return None;
    }
    Some(CostBudget { keys: VISITED_KEYS_MAX, bytes: TXN_REPLY_BYTES_MAX })
}

/// Checks an action's cost in a single pass, on top of `base_revision`.
pub(crate) fn check(action: &Action, history: &History, base_revision: i64) -> Result<(), Refusal> {
    allowance(action)
        .map_or(Ok(()), |mut allowance| allowance.charge_action(action, history, base_revision, &mut Vec::new()))
}

impl Visit {
    /// Returns one visit for each range that an action reads, excluding its branches.
    pub(crate) fn for_action(action: &Action, base_revision: i64) -> Vec<Visit> {
        let visit = |span: &Span| Visit { span: span.clone(), revision: base_revision, ..Visit::default() };
        let unlimited_if = |is_wanted| if is_wanted { usize::MAX } else { 0 };
        match action {
            Action::Range(range) => vec![Visit {
                revision: range.revision_or(base_revision),
                returned: if range.count_only { 0 } else { range.keys_max() },
                keys_only: range.keys_only,
                compared: unlimited_if(range.sort_by == SortBy::Value),
                ..visit(&range.span)
            }],
            Action::Put(put) => {
                vec![Visit { returned: unlimited_if(put.returns_previous), ..visit(&Span::one(put.key.clone())) }]
            }
            Action::Delete(delete) => {
                vec![Visit { returned: unlimited_if(delete.returns_previous), ..visit(&delete.span) }]
            }
            Action::Txn(Txn { compares, .. }) => {
                let compared_bytes = |target: &Target| if let Target::Value(value) = target { value.len() } else { 0 };
                compares
                    .iter()
                    .map(|compare| Visit { compared: compared_bytes(&compare.target), ..visit(&compare.span) })
                    .collect()
            }
        }
    }

    /// Adds a key to the size totals.
    fn add(&mut self, key: &[u8], value_bytes: usize) {
        /// The size of the numeric fields that accompany a key.
        const OVERHEAD: usize = 32;
        let bytes = OVERHEAD + key.len() + if self.keys_only { 0 } else { value_bytes };
        self.sum += bytes;
        self.largest = self.largest.max(bytes);
    }
}

impl CostBudget {
    /// Charges for a whole action, including the branch that a transaction would take. `puts` collects the puts so far.
    fn charge_action<'a>(
        &mut self,
        action: &'a Action,
        history: &History,
        base_revision: i64,
        puts: &mut Vec<&'a Put>,
    ) -> Result<(), Refusal> {
        for visit in Visit::for_action(action, base_revision) {
            let mut rest = Some(visit);
            while let Some(visit) = rest {
                let mut work_budget = VISITED_KEYS_MAX;
                rest = self.spend(visit, history, puts.iter().copied(), &mut work_budget)?;
            }
        }
        match action {
            Action::Put(put) => puts.push(put),
            Action::Txn(txn) => {
                let branch = txn.branch(txn.succeeds(history, base_revision));
                branch.iter().try_for_each(|action| self.charge_action(action, history, base_revision, puts))?;
            }
            Action::Range(_) | Action::Delete(_) => {}
        }
        Ok(())
    }

    /// Charges for as much of a visit as the work `budget` covers (a *piece*), and returns the rest of the
    /// visit. After the last piece, also charges an upper bound on the bytes returned. `puts` are the transaction's
    /// earlier puts, whose keys the read would see too.
    pub(crate) fn spend<'a>(
        &mut self,
        mut visit: Visit,
        history: &History,
        puts: impl Iterator<Item = &'a Put>,
        budget: &mut usize,
    ) -> Result<Option<Visit>, Refusal> {
        let (piece, rest) = history.split(&visit.span, visit.revision, budget);
        for found in history.scan(&piece, visit.revision) {
            deduct(&mut self.keys, 1)?;
            if let Some(found) = found {
                deduct(&mut self.bytes, found.value_bytes().min(visit.compared))?;
                visit.add(&found.key, found.value_bytes());
            }
        }
        let returns = visit.returned > 0;
        for put in puts.filter(|put| returns && piece.contains(&put.key)) {
            deduct(&mut self.keys, 1)?;
            visit.add(&put.key, put.value.len());
        }
        if let Some(span) = rest {
            return Ok(Some(Visit { span, ..visit }));
        }
        // We don't know which keys the reply will have. It can be no larger than all keys together, nor than the
        // maximum number of keys at the largest size.
        let reply_bytes_max = visit.sum.min(visit.largest.saturating_mul(visit.returned));
        deduct(&mut self.bytes, reply_bytes_max)?;
        Ok(None)
    }
}

/// Subtracts `amount` from a budget, or refuses the action if the budget is too small.
fn deduct(from: &mut usize, amount: usize) -> Result<(), Refusal> {
    *from = from.checked_sub(amount).ok_or(Refusal::TooCostly)?;
    Ok(())
}
