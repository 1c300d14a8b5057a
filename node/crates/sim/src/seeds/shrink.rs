//! Minimises a failing seed, by skipping faults for as long as the same invariant still breaks (delta debugging, Zeller
//! and Hildebrandt 2002).

use std::{collections::BTreeSet, mem::discriminant};

use super::swarm::run_seed;
use crate::outcome::{Outcome, SwarmOptions};

/// Returns the smallest set of faults found within `tries_max` runs that still breaks the same invariant.
#[must_use]
pub fn shrink(failed: &Outcome, options: &SwarmOptions, tries_max: usize) -> BTreeSet<u32> {
    let Some(invariant) = failed.violation.as_ref().map(discriminant) else { return BTreeSet::new() };
    let mut needed: Vec<u32> = failed.counts.injected.clone();
    let mut tries = 0;
    let fails_with = |only: &[u32]| {
        let only = Some(only.iter().copied().collect());
        let outcome = run_seed(failed.seed, &SwarmOptions { only, ..options.clone() });
        outcome.violation.as_ref().map(discriminant) == Some(invariant)
    };
    // Try dropping each chunk of faults in turn. If no chunk can be dropped, halve the chunk size.
    let mut chunk_size = needed.len().div_ceil(2).max(1);
    while !needed.is_empty() {
        let mut smaller = None;
        for start in (0..needed.len()).step_by(chunk_size) {
            let end = (start + chunk_size).min(needed.len());
            let rest = [&needed[..start], &needed[end..]].concat();
            let still_fails = fails_with(&rest);
            tries += 1;
            if tries > tries_max {
                return needed.into_iter().collect();
            }
            if still_fails {
                smaller = Some(rest);
                break;
            }
        }
        match smaller {
            Some(rest) => {
                needed = rest;
                chunk_size = chunk_size.min(needed.len().div_ceil(2)).max(1);
            }
            None if chunk_size == 1 => break,
            None => chunk_size = chunk_size.div_ceil(2),
        }
    }
    needed.into_iter().collect()
}
