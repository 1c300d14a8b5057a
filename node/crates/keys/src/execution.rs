//! Executes an action in *pieces*: limited amounts of work, between which the replica can do other things. The state
//! between two pieces is an `Execution`, which can be persisted.
//!
//! Execution has two passes. The first only reads: it evaluates the comparisons, finds any reason to refuse the action,
//! and lists the steps to run. The second runs those steps. This way, nothing can fail after the first change.

use std::collections::VecDeque;

use raftdeck_state_machine::Feature;
use serde::{Deserialize, Serialize};

use crate::{
    Action, Delete, Done, KeyValue, Keys, Put, Range, Refusal, Txn,
    absent::NeededRanges,
    cost::{self, CostBudget, Visit},
    limits::CHANGE_WORK,
    partial_read::PartialRead,
};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Execution {
    /// The revision before the action.
    pub(crate) before: i64,
    writes: bool,
    is_txn: bool,
    /// Whether a read stops at its limit, instead of going on to count all keys in its range.
    pub(crate) stops_at_limit: bool,
    /// Why the first failing read fails. We defer this error, because an error from a put takes precedence.
    unreadable: Option<Refusal>,
    /// The remaining cost budget. `None` if the action has no budget.
    allowance: Option<CostBudget>,
    /// The remaining work of the first pass, as a stack.
    checks: Vec<Check>,
    /// The remaining work of the second pass, in order.
    steps: VecDeque<Step>,
    /// The results of the finished steps. Closing a transaction replaces its steps' results with a single one.
    done: Vec<Done>,
}

/// A unit of work in the first pass. In checks and steps, a span is the part of the range still to be processed.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Check {
    /// Plans an action, by pushing the checks that it needs.
    Action(Action),
    /// Charges the cost of reading a range to the budget.
    Visit(Visit),
    /// Evaluates the comparisons, last to first. `has_key` says whether the current one's range has had a key so far.
    Decide { txn: Txn, has_key: bool },
    /// Queues a step for the second pass, now that its checks have passed.
    Passed(Step),
}

/// A unit of work in the second pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
enum Step {
    Read(Range, PartialRead),
    Put(Put),
    Delete {
        delete: Delete,
        count: i64,
        previous: Vec<KeyValue>,
    },
    /// Ends a transaction whose branch had this many actions.
    Close {
        succeeded: bool,
        actions: usize,
    },
}

impl Execution {
    pub(crate) fn new(action: &Action, before: i64) -> Execution {
        Execution { allowance: cost::allowance(action), ..Execution::unlimited(action.clone(), before) }
    }

    /// Creates an execution without a cost budget, for an action whose reply is small or is never stored.
    pub(crate) fn unlimited(action: Action, before: i64) -> Execution {
        Execution {
            before,
            writes: !action.only_reads(),
            is_txn: matches!(action, Action::Txn(_)),
            stops_at_limit: false,
            unreadable: None,
            allowance: None,
            checks: vec![Check::Action(action)],
            steps: VecDeque::new(),
            done: Vec::new(),
        }
    }

    /// Runs until the work `budget` is used up or the next step is a write. Returns the result once finished.
    pub(crate) fn read(&mut self, keys: &Keys, budget: &mut usize) -> Result<Option<Done>, Refusal> {
        // First pass: run the checks.
        while *budget > 0
            && let Some(check) = self.checks.pop()
        {
            self.check(check, keys, budget)?;
        }
        // Second pass, once all checks have passed: run the steps that only read.
        while self.checks.is_empty() {
            if let Some(refusal) = self.unreadable {
                return Err(refusal);
            }
            let done = match self.steps.front_mut() {
                None => return Ok(self.done.pop()),
                Some(Step::Close { succeeded, actions }) => {
                    Done::Txn { succeeded: *succeeded, done: self.done.split_off(self.done.len() - *actions) }
                }
                Some(Step::Read(range, partial)) if *budget > 0 => {
                    keys.is_readable(range.revision)?;
                    // A transaction sees its own changes. A read must not see changes made by others between pieces.
                    let revision = range.revision_or(self.before + i64::from(self.writes));
                    let ((piece, rest), count) = keys.history.split_and_count(&range.span, revision, budget);
                    partial.add(range, (piece, count), revision, &keys.history);
                    // Continue with the rest of the range, unless we have reached the limit and need no full count.
                    let stops_early = self.stops_at_limit && partial.is_full();
                    if let Some(rest) = rest
                        && !stops_early
                    {
                        range.span = rest;
                        continue;
                    }
                    Done::Range(std::mem::take(partial).finish(range))
                }
                Some(Step::Read(..) | Step::Put(_) | Step::Delete { .. }) => break,
            };
            self.finish_step(done);
        }
        Ok(None)
    }

    /// Like [`Execution::read`], but also runs the steps that write.
    pub(crate) fn run(&mut self, keys: &mut Keys, budget: &mut usize) -> Result<Option<Done>, Refusal> {
        loop {
            let result = self.read(keys, budget)?;
            if result.is_some() || *budget == 0 {
                return Ok(result);
            }
            let revision = self.before + 1;
            let done = match self.steps.front_mut() {
                Some(Step::Put(put)) => {
                    let done = Done::Put { previous: keys.put(put, revision) };
                    *budget = budget.saturating_sub(cost::change_work(put.key.len() + put.value.len() + done.bytes()));
                    done
                }
                Some(Step::Delete { delete, count, previous }) => {
                    // Deleting a key costs `CHANGE_WORK` times as much as visiting it. Convert the budget to visits for
                    // the split, and convert the used part back.
                    let maximum = budget.div_ceil(CHANGE_WORK);
                    let mut unused = maximum;
                    let (span, rest) = keys.history.split(&delete.span, revision, &mut unused);
                    *budget = budget.saturating_sub((maximum - unused) * CHANGE_WORK);
                    let deleted = keys.delete(&span, revision);
                    *count += length(&deleted);
                    if delete.returns_previous {
                        previous.extend(deleted);
                    }
                    if let Some(rest) = rest {
                        delete.span = rest;
                        continue;
                    }
                    Done::Deleted { count: *count, previous: std::mem::take(previous) }
                }
                _ => unreachable!("a read with work left stops only at a change"),
            };
            self.finish_step(done);
        }
    }

    /// Adds the ranges whose values the remaining work may need.
    pub(crate) fn add_needs(&self, needs: &mut NeededRanges) {
        let mut steps = Vec::from_iter(&self.steps);
        for check in &self.checks {
            match check {
                Check::Action(action) => needs.add_action(action),
                Check::Decide { txn, .. } => needs.add_branches(&txn.compares, txn.actions()),
                Check::Passed(step) => steps.push(step),
                Check::Visit(_) => {}
            }
        }
        for step in steps {
            match step {
                Step::Read(range, _) => needs.add_range(range),
                Step::Put(put) => needs.add_put(put),
                Step::Delete { delete, .. } => needs.add_delete(delete),
                Step::Close { .. } => {}
            }
        }
    }

    /// Strips evictable values from the results so far, so that they are identical on all replicas.
    pub(crate) fn evict_values(&mut self) {
        match self.steps.front_mut() {
            Some(Step::Read(_, partial)) => partial.evict_values(),
            Some(Step::Delete { previous, .. }) => previous.iter_mut().for_each(KeyValue::evict_value),
            Some(Step::Put(_) | Step::Close { .. }) | None => {}
        }
        self.done.iter_mut().for_each(|done| done.for_each_key(&mut KeyValue::evict_value));
    }

    /// Returns the number of keys that the reads have found so far.
    pub(crate) fn key_count(&self) -> usize {
        let in_progress = if let Some(Step::Read(_, partial)) = self.steps.front() { partial.len() } else { 0 };
        in_progress + self.done.iter().map(Done::key_count).sum::<usize>()
    }

    fn finish_step(&mut self, done: Done) {
        self.steps.pop_front();
        self.done.push(done);
    }

    /// Runs one check of the first pass. Any work that remains is pushed back onto the stack.
    fn check(&mut self, check: Check, keys: &Keys, budget: &mut usize) -> Result<(), Refusal> {
        match check {
            Check::Action(action) => self.plan(action, keys)?,
            Check::Visit(visit) => {
                let Some(allowance) = &mut self.allowance else { return Ok(()) };
                let puts =
                    self.steps.iter().filter_map(|step| if let Step::Put(put) = step { Some(put) } else { None });
                self.checks.extend(allowance.spend(visit, &keys.history, puts, budget)?.map(Check::Visit));
            }
            Check::Decide { mut txn, has_key } => {
                // If no comparisons are left, they have all held.
                let Some(mut compare) = txn.compares.pop() else {
                    self.branch(txn.success, true);
                    return Ok(());
                };
                let (piece, rest) = keys.history.split(&compare.span, self.before, budget);
                let mut found = keys.history.read(&piece, self.before).peekable();
                let has_key = has_key || found.peek().is_some();
                // The comparison fails if any key fails it. If the whole range turns out to be empty, we compare
                // against a missing key instead.
                let is_range_empty = rest.is_none() && !has_key;
                let holds =
                    if is_range_empty { compare.accepts_missing() } else { found.all(|key| compare.accepts(key)) };
                if !holds {
                    self.branch(txn.failure, false);
                } else if let Some(rest) = rest {
                    compare.span = rest;
                    txn.compares.push(compare);
                    self.checks.push(Check::Decide { txn, has_key });
                } else {
                    self.checks.push(Check::Decide { txn, has_key: false });
                }
            }
            Check::Passed(step) => self.steps.push_back(step),
        }
        Ok(())
    }

    /// Pushes the checks for the chosen branch of a transaction. They go onto a stack, so we push them in reverse.
    fn branch(&mut self, actions: Vec<Action>, succeeded: bool) {
        self.checks.push(Check::Passed(Step::Close { succeeded, actions: actions.len() }));
        self.checks.extend(actions.into_iter().rev().map(Check::Action));
    }

    /// Pushes the checks for an action: first its cost, then its step or its comparisons.
    fn plan(&mut self, action: Action, keys: &Keys) -> Result<(), Refusal> {
        let visits = Visit::for_action(&action, self.before);
        let after_cost = match action {
            Action::Range(range) => {
                let is_future = range.revision > self.before;
                let readable = if is_future { Err(Refusal::FutureRevision) } else { keys.is_readable(range.revision) };
                match readable {
                    Ok(()) => Check::Passed(Step::Read(range, PartialRead::default())),
                    // Like etcd, defer a read's error in case a later put fails too.
                    Err(refusal) if keys.history.format.has(Feature::EtcdReplies) => {
                        self.unreadable.get_or_insert(refusal);
                        return Ok(());
                    }
                    Err(refusal) => return Err(refusal),
                }
            }
            Action::Put(put) => {
                keys.check_put(&put, self.is_txn)?;
                Check::Passed(Step::Put(put))
            }
            Action::Delete(delete) => Check::Passed(Step::Delete { delete, count: 0, previous: Vec::new() }),
            Action::Txn(txn) => Check::Decide { txn, has_key: false },
        };
        self.checks.push(after_cost);
        self.checks.extend(visits.into_iter().map(Check::Visit));
        Ok(())
    }
}

pub(crate) fn length(keys: &[KeyValue]) -> i64 {
    i64::try_from(keys.len()).unwrap_or(i64::MAX)
}
