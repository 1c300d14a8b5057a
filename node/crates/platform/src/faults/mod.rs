//! Fault injection. The kinds of fault are fixed, and each injected fault has an ID and a measured effect.
//!
//! This module tracks the active faults. The transport, the driver and the log writer ask it how they are affected
//! (`effects`). `link` decides what happens to each message on a faulty link, and `line` applies the faults to the
//! connections that carry calls.
//!
//! Invariants:
//! - Nothing can be injected unless the node was started with faults enabled.
//! - The node ends expired faults by itself, even if the client that injected them is gone. Only the faults of a
//!   throwaway cluster may have no expiry, since that cluster ends with the command that started it.
//! - Healing a nonexistent fault is not an error. Injecting the same fault again resets its expiry. Injecting a
//!   different fault of the same kind on the same link replaces the earlier fault.
//! - Effects are counted where they happen, and can still be read after the fault has ended.

mod effects;
mod line;
mod link;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use raftdeck_raft::NodeId;
use raftdeck_shared::{
    cluster_time,
    describe::fault_end,
    faults::{LABEL_MAX, TTL_DEFAULT, TTL_MAX, UNTIL_HEALED, check, effect, peer, words},
    task,
    wire::{self, FaultEffect, FaultEnd, fault_spec::Fault, observation::What},
};
use raftdeck_types::duration::millis;
use thiserror::Error;
use tokio::{sync::watch, time::Instant};
use tracing::warn;

use self::link::Random;
use crate::{address_book::AddressBook, clock::wall_ms, telemetry::observer::Observer};

pub use self::{
    effects::Direction,
    line::{FarEnd, Party},
    link::Delivery,
};

/// Maximum number of active faults.
const ACTIVE_MAX: usize = 256;

/// The number of ended faults to keep for reporting.
const ENDED_MAX: usize = 32;

/// Why a fault was not injected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FaultError {
    #[error("faults are not enabled on this node (start it with --enable-faults)")]
    NotEnabled,
    #[error("{0}")]
    Invalid(String),
}

#[derive(Debug)]
struct Active {
    fault: Fault,
    since: Instant,
    /// `None` if the fault lasts until it is healed.
    until: Option<Instant>,
    label: String,
    /// The effect so far, excluding any ongoing stall.
    measured: FaultEffect,
    stalled_since: Option<Instant>,
    random: Random,
}

impl Active {
    /// Returns the effect so far, including any ongoing stall.
    fn effect(&self, now: Instant) -> FaultEffect {
        let mut measured = self.measured;
        if let Some(since) = self.stalled_since {
            let ms = millis(now - since);
            measured.stalled_ms += ms;
            measured.longest_stall_ms = measured.longest_stall_ms.max(ms);
        }
        measured
    }

    /// Returns whether this is a flapping link that is currently down, which it is for the first half of each period.
    fn is_flapped_down(&self, now: Instant) -> bool {
        let Fault::Link(link) = self.fault else { return false };
        let phase_ms = millis(now - self.since).checked_rem(link.flap_ms.into());
        phase_ms.is_some_and(|phase_ms| phase_ms < u64::from(link.flap_ms).div_ceil(2))
    }

    /// Starts measuring a stall, unless one is already in progress.
    fn begin_stall(&mut self, now: Instant) {
        if self.stalled_since.is_none() {
            self.stalled_since = Some(now);
            self.measured.stalls += 1;
        }
    }

    /// Ends the current stall and adds it to the effect.
    fn end_stall(&mut self, now: Instant) {
        self.measured = self.effect(now);
        self.stalled_since = None;
    }

    fn to_wire(&self, id: u64, now: Instant) -> wire::Fault {
        wire::Fault {
            id,
            spec: Some(wire::FaultSpec { fault: Some(self.fault) }),
            left_ms: self.until.map_or(UNTIL_HEALED, |until| millis(until.saturating_duration_since(now))),
            label: self.label.clone(),
            effect: Some(self.effect(now)),
            end: FaultEnd::Unspecified.into(),
        }
    }
}

#[derive(Debug, Default)]
struct State {
    last_id: u64,
    active: BTreeMap<u64, Active>,
    /// Recently ended faults, oldest first.
    ended: VecDeque<wire::Fault>,
    /// Whether the task that ends expired faults is running.
    is_expiry_running: bool,
}

/// This node's injected faults.
#[derive(Debug)]
pub struct Faults {
    enabled: bool,
    /// The duration of a fault whose request gives none. `None` means until it is healed.
    default_ttl: Option<Duration>,
    node: NodeId,
    book: Arc<AddressBook>,
    observer: Arc<Observer>,
    state: Mutex<State>,
    /// Notified whenever a fault starts or ends.
    changed: watch::Sender<()>,
}

impl Faults {
    /// Creates a node's fault registry. Link faults can target any other node in the address book.
    #[must_use]
    pub fn new(enabled: bool, node: NodeId, book: Arc<AddressBook>, observer: Arc<Observer>) -> Faults {
        let default_ttl = Some(TTL_DEFAULT);
        Faults { enabled, default_ttl, node, book, observer, state: Mutex::default(), changed: watch::Sender::new(()) }
    }

    /// In a throwaway cluster, lets faults last until they are healed, unless their request gives a duration.
    #[must_use]
    pub fn with_throwaway(self, is_throwaway: bool) -> Faults {
        Faults { default_ttl: if is_throwaway { None } else { Some(TTL_DEFAULT) }, ..self }
    }

    #[must_use]
    pub fn enabled(&self) -> bool {
        self.enabled
    }

    /// Injects a fault. A kill fault never returns.
    pub fn inject(self: &Arc<Self>, request: wire::InjectFaultRequest) -> Result<wire::Fault, FaultError> {
        if !self.enabled {
            return Err(FaultError::NotEnabled);
        }
        let wire::InjectFaultRequest { spec, ttl_ms, label } = request;
        let ttl = match Duration::from_millis(ttl_ms) {
            Duration::ZERO => self.default_ttl,
            ttl if ttl > TTL_MAX => {
                let message = format!("time to live is {} ms, the limit is {}", ttl.as_millis(), TTL_MAX.as_millis());
                return Err(FaultError::Invalid(message));
            }
            ttl => Some(ttl),
        };
        if label.len() > LABEL_MAX {
            return Err(FaultError::Invalid(format!("label is {} bytes, the limit is {LABEL_MAX}", label.len())));
        }
        let fault = spec.and_then(|spec| spec.fault).ok_or_else(|| FaultError::Invalid("expected a fault".into()))?;
        check(&fault).map_err(FaultError::Invalid)?;
        if let Some(peer) = peer(&fault).map(NodeId)
            && (peer == self.node || self.book.find(peer).is_none())
        {
            return Err(FaultError::Invalid(format!("{peer} is not a peer of this node")));
        }
        if let Fault::Kill(_) = fault {
            warn!("killed by a fault: {label}");
            let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::KILL);
            std::process::abort() // PID 1 in a container ignores its own SIGKILL.
        }
        self.add(fault, ttl.map(|ttl| cluster_time::now() + ttl), label)
    }

    /// Adds or renews a validated fault, and starts the task that ends expired faults if it is not running.
    fn add(self: &Arc<Self>, fault: Fault, until: Option<Instant>, label: String) -> Result<wire::Fault, FaultError> {
        let now = cluster_time::now();
        let mut state = self.state();
        // Find the conflicting faults. An identical one is renewed, and the others are replaced.
        let (same, others): (Vec<u64>, Vec<u64>) = state
            .active
            .iter()
            .filter(|(_, active)| conflicts_with(&active.fault, &fault))
            .map(|(id, _)| *id)
            .partition(|id| state.active[id].fault == fault);
        if same.is_empty() && others.is_empty() && state.active.len() == ACTIVE_MAX {
            return Err(FaultError::Invalid(format!("{ACTIVE_MAX} faults are active, the limit")));
        }
        let replaced = state.end(FaultEnd::Replaced, now, |id, _| others.contains(&id));
        let id = match same.first() {
            Some(id) => *id,
            None => {
                state.last_id += 1;
                let id = state.last_id;
                let random = Random::new(wall_ms().0 ^ (state.last_id << 48));
                let measured = FaultEffect::default();
                state.active.insert(
                    id,
                    Active { fault, since: now, until, label: String::new(), measured, stalled_since: None, random },
                );
                id
            }
        };
        let active = state.active.get_mut(&id).expect("it was found or inserted");
        active.until = until;
        active.label = label;
        let report = active.to_wire(id, now);
        let is_expiry_running = std::mem::replace(&mut state.is_expiry_running, true);
        drop(state);
        self.observe(&replaced);
        self.observe(std::slice::from_ref(&report));
        self.changed.send_replace(());
        if !is_expiry_running {
            task::spawn(Arc::clone(self).expire_faults());
        }
        Ok(report)
    }

    /// Ends faults as they expire. Runs until no active fault has an expiry.
    async fn expire_faults(self: Arc<Self>) {
        let mut changed = self.changed.subscribe();
        loop {
            let next = {
                let mut state = self.state();
                let next = state.active.values().filter_map(|active| active.until).min();
                state.is_expiry_running = next.is_some();
                next
            };
            let Some(next) = next else { return };
            tokio::select! {
                () = cluster_time::sleep_until(next) => {
                    let now = cluster_time::now();
                    self.end(FaultEnd::Expired, |_, active| active.until.is_some_and(|until| until <= now));
                }
                _ = changed.changed() => {}
            }
        }
    }

    /// Ends the faults with the given IDs or peers, or all faults if neither is given.
    pub fn heal(&self, request: &wire::HealFaultsRequest) -> Vec<wire::Fault> {
        let all = request.ids.is_empty() && request.peers.is_empty();
        self.end(FaultEnd::Healed, |id, active| {
            all || request.ids.contains(&id) || peer(&active.fault).is_some_and(|peer| request.peers.contains(&peer))
        })
    }

    /// Ends the faults that `which` selects, and announces that they have ended.
    fn end(&self, how: FaultEnd, which: impl Fn(u64, &Active) -> bool) -> Vec<wire::Fault> {
        let ended = self.state().end(how, cluster_time::now(), which);
        if !ended.is_empty() {
            self.observe(&ended);
            self.changed.send_replace(());
        }
        ended
    }

    #[must_use]
    pub fn active(&self) -> Vec<wire::Fault> {
        let now = cluster_time::now();
        self.state().active.iter().map(|(id, active)| active.to_wire(*id, now)).collect()
    }

    /// Returns the most recently ended faults, oldest first.
    #[must_use]
    pub fn ended(&self) -> Vec<wire::Fault> {
        self.state().ended.iter().cloned().collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no holder panics")
    }

    /// Logs the start or end of each fault, and records it as an observation.
    fn observe(&self, faults: &[wire::Fault]) {
        for report in faults {
            let fault = report.spec.and_then(|spec| spec.fault).expect("every fault here has its spec");
            let on = peer(&fault).map_or_else(String::new, |peer| format!(" on the link to n{peer}"));
            let is_over = report.end() != FaultEnd::Unspecified;
            if is_over {
                let effect_text = effect(&fault, &report.effect.unwrap_or_default());
                warn!("fault {}{on} ended: {}, {effect_text}", report.id, fault_end(report.end()));
            } else {
                warn!("fault {}{on}: {}", report.id, words(&fault));
            }
            let report = Box::new(report.clone());
            self.observer.record(if is_over { What::FaultEnded(report) } else { What::FaultStarted(report) });
        }
    }
}

impl State {
    fn end(&mut self, how: FaultEnd, now: Instant, which: impl Fn(u64, &Active) -> bool) -> Vec<wire::Fault> {
        let ended = self.active.extract_if(.., |id, active| which(*id, active));
        let ended: Vec<wire::Fault> = ended
            .map(|(id, mut active)| {
                active.end_stall(now);
                wire::Fault { end: how.into(), ..active.to_wire(id, now) }
            })
            .collect();
        self.ended.extend(ended.iter().cloned());
        self.ended.drain(..self.ended.len().saturating_sub(ENDED_MAX));
        ended
    }
}

/// Returns whether two faults are mutually exclusive, because they are of the same kind and on the same link.
fn conflicts_with(one: &Fault, other: &Fault) -> bool {
    std::mem::discriminant(one) == std::mem::discriminant(other) && peer(one) == peer(other)
}

#[cfg(test)]
mod tests;
