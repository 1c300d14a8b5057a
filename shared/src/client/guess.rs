//! The client's guess at a group's leader. The Python package implements the same rules in `search.py`.
//!
//! Every attempt goes to the guessed node. If the attempt fails, the guess moves to the leader that the node named, or
//! else to the next address. If the guessed node is slow or unreachable, a search runs alongside the call (see
//! `search`), and the leader that it finds becomes the guess.
//!
//! This state belongs to the client, so it survives a cancelled call.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

/// Bounds on the delay after which the guessed node counts as slow. The delay grows for a distant or busy leader.
const SLOW_AFTER_MIN: Duration = Duration::from_millis(200);
const SLOW_AFTER_MAX: Duration = Duration::from_secs(1);

/// How long a search continues after a call last asked for it.
const SEARCH_OUTLASTS_CALL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Guess {
    pub(super) address: Arc<str>,
    /// When the node first replied, or was last confirmed as the leader. `None` while the guess is untested.
    confirmed_at: Option<Instant>,
    /// The round-robin position in the list of addresses. It advances when the guessed node fails.
    turn: usize,
    /// When the most overdue reply was expected. Any reply clears this. Cancelling a call does not, so that a series of
    /// short calls can still detect a slow node.
    reply_due_at: Option<Instant>,
    slow_after: Duration,
    search: Option<Search>,
}

#[derive(Clone, Copy, Debug)]
struct Search {
    probes_all_at: Instant,
    ends_at: Instant,
}

/// Which addresses a search asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProbeTargets {
    /// Ask only the guessed node at first, so that a leader that is merely busy can end the search early.
    Guess,
    All,
}

impl Guess {
    pub(super) fn new(address: Arc<str>) -> Guess {
        Guess { address, confirmed_at: None, turn: 0, reply_due_at: None, slow_after: SLOW_AFTER_MIN, search: None }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.confirmed_at.is_some()
    }

    pub(super) fn is_new_or_slow(&self, now: Instant) -> bool {
        !self.is_confirmed() || self.reply_due_at.is_some_and(|due_at| due_at + self.slow_after <= now)
    }

    pub(super) fn is_searching(&self, now: Instant) -> bool {
        self.search.is_some_and(|search| now < search.ends_at)
    }

    pub(super) fn confirm(&mut self, address: &str, now: Instant) {
        if *self.address != *address {
            self.address = address.into();
        }
        self.confirmed_at = Some(now);
        self.record_reply(now);
    }

    /// Records a reply from the guessed node. Followers answer some requests too, so only the first reply sets
    /// `confirmed_at`. Otherwise a later reply could override a redirect.
    pub(super) fn record_reply(&mut self, now: Instant) {
        self.confirmed_at.get_or_insert(now);
        self.reply_due_at = None;
        self.search = None;
    }

    /// Sets the slowness threshold to twice the latency, within its bounds. One slow reply can at most double it.
    pub(super) fn record_latency(&mut self, latency: Duration) {
        self.slow_after = (2 * latency.min(self.slow_after)).clamp(SLOW_AFTER_MIN, SLOW_AFTER_MAX);
    }

    /// Follows a redirect from `address` to `leader`. If the guess is already confirmed, the redirect may be stale. We
    /// then only follow it if it comes from the guessed node, for a request that was sent since the confirmation.
    pub(super) fn record_redirect(&mut self, address: &str, leader: &str, sent_at: Instant) {
        if self.confirmed_at.is_none_or(|confirmed_at| *self.address == *address && confirmed_at <= sent_at) {
            self.address = leader.into();
            self.confirmed_at = None;
        }
    }

    pub(super) fn record_failure(&mut self, address: &str, addresses: &[String]) {
        if *self.address != *address {
            return; // Another call has already moved the guess.
        }
        self.turn += 1;
        if addresses[self.turn % addresses.len()] == address {
            self.turn += 1;
        }
        self.address = addresses[self.turn % addresses.len()].as_str().into();
        self.confirmed_at = None;
    }

    /// Records that a reply is due, and returns the time from which the guessed node counts as slow.
    pub(super) fn await_reply(&mut self, due_at: Instant) -> Instant {
        let earliest = self.reply_due_at.map_or(due_at, |earlier| earlier.min(due_at));
        self.reply_due_at = Some(earliest);
        earliest + self.slow_after
    }

    /// Starts or extends the search, and returns which addresses to ask now.
    pub(super) fn search(&mut self, initial_targets: ProbeTargets, now: Instant) -> ProbeTargets {
        let probes_all_at = match (initial_targets, self.search) {
            (ProbeTargets::All, _) => now,
            (ProbeTargets::Guess, Some(search)) if now < search.ends_at => search.probes_all_at,
            (ProbeTargets::Guess, _) => now + self.slow_after / 2,
        };
        self.search = Some(Search { probes_all_at, ends_at: now + SEARCH_OUTLASTS_CALL });
        if now < probes_all_at { ProbeTargets::Guess } else { ProbeTargets::All }
    }
}
