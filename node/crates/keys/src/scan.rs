//! Runs a large read in *pieces* of a limited number of keys, so that the replica can send heartbeats in between.
//!
//! All pieces are read at the same revision, so the reply is the same as for a single read. If that revision is
//! compacted in the meantime, a read of the current keys starts over, and a read of an older revision is refused.

use std::ops::ControlFlow;

use crate::{Keys, LeaseView, Op, Outcome, Refusal, Reply, Span, absent::NeededRanges, execution::Execution};

/// A read-only operation in progress, with its results so far.
#[derive(Debug)]
pub struct Scan {
    op: Op,
    /// Whether the scan stops at the read's limit, instead of counting all keys in the range.
    stops_at_limit: bool,
    /// `None` before the first piece.
    progress: Option<ScanState>,
}

#[derive(Debug)]
enum ScanState {
    Action(Execution),
    /// Reads a lease's keys. We must scan all keys, because only the history has them as of a past revision.
    Lease {
        revision: i64,
        view: LeaseView,
        rest: Span,
    },
}

impl ScanState {
    /// Returns the revision that the scan reads at.
    fn revision(&self) -> i64 {
        match self {
            Self::Action(execution) => execution.before,
            Self::Lease { revision, .. } => *revision,
        }
    }

    /// Creates the state for the first piece. Returns `None` if the operation is small enough to run at once.
    fn begin(op: &Op, store: &Keys, piece_keys: usize, stops_at_limit: bool) -> Option<ScanState> {
        match op {
            Op::Do(action) if action.has_range() || action.has_many_parts() => {
                let mut execution = Execution::unlimited(action.clone(), store.revision());
                execution.stops_at_limit = stops_at_limit;
                Some(Self::Action(execution))
            }
            Op::Lease { lease } if store.in_flight().is_some() || store.leases.keys(*lease).len() > piece_keys => {
                Some(Self::Lease {
                    revision: store.revision(),
                    view: store.lease_time(*lease)?,
                    rest: Span::prefix(""),
                })
            }
            _ => None,
        }
    }

    /// Reads one piece with the work `budget`. Returns the outcome if that was the last piece.
    fn advance(&mut self, store: &Keys, mut budget: usize) -> Result<Option<Outcome>, Refusal> {
        match self {
            Self::Action(execution) => Ok(execution.read(store, &mut budget)?.map(Outcome::Done)),
            Self::Lease { revision, view, rest } => {
                let (piece, after) = store.history.split(rest, *revision, &mut budget);
                let found = store.history.read(&piece, *revision).filter(|kv| kv.lease == view.lease);
                view.keys.extend(found.map(|kv| kv.key.clone()));
                let Some(after) = after else {
                    return Ok(Some(Outcome::Lease(Some(LeaseView { keys: std::mem::take(&mut view.keys), ..*view }))));
                };
                *rest = after;
                Ok(None)
            }
        }
    }
}

impl Scan {
    /// Starts a scan. [`Op::only_reads`] must hold.
    pub fn new(op: Op) -> Scan {
        Scan { op, stops_at_limit: false, progress: None }
    }

    /// Starts the scan of a [page](crate::Range::is_page) when the caller already knows the count. The scan stops at
    /// the limit, so the count in its reply may be too low.
    pub fn of_page(op: Op) -> Scan {
        Scan { stops_at_limit: true, ..Scan::new(op) }
    }

    /// Returns the number of keys found so far.
    pub fn key_count(&self) -> usize {
        if let Some(ScanState::Action(execution)) = &self.progress { execution.key_count() } else { 0 }
    }

    /// Returns the evicted values that the caller must load before the next [`Scan::step`]. Each is identified by the
    /// sequence number of its change.
    pub fn absent(&self, store: &Keys, piece_keys: usize) -> Vec<u64> {
        let so_far = self.progress.as_ref().filter(|progress| progress.revision() >= store.compacted());
        let mut needs = NeededRanges::default();
        match (so_far, self.op.split().1) {
            (Some(ScanState::Action(execution)), _) => execution.add_needs(&mut needs),
            (None, Op::Do(action)) => needs.add_action(action),
            _ => {}
        }
        needs.absent(&store.history, &[so_far.map_or(store.revision(), ScanState::revision)], Some(piece_keys))
    }

    /// Reads the next piece (sized as in [`Keys::split_span`]). Returns the reply when done, or else the scan.
    pub fn step(mut self, store: &Keys, piece_keys: usize) -> ControlFlow<Reply, Scan> {
        let (sender, op) = self.op.split();
        // If our revision has been compacted since the last piece, discard the progress and start over.
        let so_far = self.progress.take().filter(|progress| progress.revision() >= store.compacted());
        let Some(mut progress) = so_far.or_else(|| ScanState::begin(op, store, piece_keys, self.stops_at_limit)) else {
            return ControlFlow::Break(store.read(&self.op).expect("the operation only reads"));
        };
        let outcome = store.permits(sender, op).and_then(|()| progress.advance(store, piece_keys));
        match outcome.transpose() {
            Some(outcome) => ControlFlow::Break(Reply { revision: progress.revision(), outcome }),
            None => ControlFlow::Continue(Scan { progress: Some(progress), ..self }),
        }
    }
}
