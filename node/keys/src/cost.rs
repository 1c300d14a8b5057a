//! Limits the work of an action before it runs. A small transaction can read the same large range many times, and every replica
//! would do that work and keep its reply.

use crate::{
    Action, Put, Refusal, SortBy, Span, Target,
    history::History,
    limits::{TXN_REPLY_BYTES_MAX, VISITED_KEYS_MAX},
};

struct Budget<'a> {
    history: &'a History,
    now: i64,
    keys_left: usize,
    bytes_left: usize,
    /// The puts so far, which later reads return too.
    puts: Vec<&'a Put>,
}

/// Checks an action against the limits. `now` is the revision before it.
pub(crate) fn check(action: &Action, history: &History, now: i64) -> Result<(), Refusal> {
    match action {
        // These actions need no budget. A put returns at most one key. `Keys::check_delete` limits a delete before it is
        // proposed, and `Scan` limits a single read.
        Action::Put(_) => Ok(()),
        Action::Delete(delete) if !delete.returns_previous => Ok(()),
        _ if action.sole_range().is_some() => Ok(()),
        _ => {
            let mut budget =
                Budget { history, now, keys_left: VISITED_KEYS_MAX, bytes_left: TXN_REPLY_BYTES_MAX, puts: Vec::new() };
            budget.spend(action).ok_or(Refusal::TooCostly)
        }
    }
}

impl<'a> Budget<'a> {
    /// Returns `None` when the budget is used up.
    fn spend(&mut self, action: &'a Action) -> Option<()> {
        let all_if = |are_returned| if are_returned { usize::MAX } else { 0 };
        match action {
            Action::Range(range) => {
                let revision = if range.revision == 0 { self.now } else { range.revision };
                self.visit(&range.span, revision, range.keys_max().min(all_if(!range.count_only)), range.keys_only)?;
                if range.sort_by == SortBy::Value {
                    self.compare_values(&range.span, revision, usize::MAX)?;
                }
                Some(())
            }
            Action::Put(put) => {
                self.visit(&Span::one(put.key.clone()), self.now, all_if(put.returns_previous), false)?;
                self.puts.push(put);
                Some(())
            }
            Action::Delete(delete) => self.visit(&delete.span, self.now, all_if(delete.returns_previous), false),
            Action::Txn(txn) => {
                for compare in &txn.compares {
                    self.visit(&compare.span, self.now, 0, true)?;
                    if let Target::Value(value) = &compare.target {
                        self.compare_values(&compare.span, self.now, value.len())?;
                    }
                }
                txn.branch(txn.succeeds(self.history, self.now)).iter().try_for_each(|action| self.spend(action))
            }
        }
    }

    /// Charges for comparing at most `length` bytes of each value in a range.
    fn compare_values(&mut self, span: &Span, revision: i64, length: usize) -> Option<()> {
        let bytes = self.history.read(span, revision).map(|kv| kv.value.len().min(length)).sum();
        self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        Some(())
    }

    /// Charges for each key of a range, and for an upper bound on the bytes of `returned` of them.
    fn visit(&mut self, span: &Span, revision: i64, returned: usize, keys_only: bool) -> Option<()> {
        /// The numbers that come with a key.
        const OVERHEAD: usize = 32;
        let size = |key: &[u8], value: &[u8]| OVERHEAD + key.len() + if keys_only { 0 } else { value.len() };
        let stored =
            self.history.scan(span, revision).map(|found| found.map_or(0, |found| size(&found.key, &found.value)));
        let new = self
            .puts
            .iter()
            .filter(|put| returned > 0 && span.contains(&put.key))
            .map(|put| size(&put.key, &put.value));
        let (mut sum, mut largest) = (0, 0);
        for bytes in stored.chain(new) {
            self.keys_left = self.keys_left.checked_sub(1)?;
            (sum, largest) = (sum + bytes, largest.max(bytes));
        }
        self.bytes_left = self.bytes_left.checked_sub(sum.min(largest.saturating_mul(returned)))?;
        Some(())
    }
}
