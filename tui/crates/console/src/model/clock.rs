//! What the operator wants of the clock of a cluster in slow motion.

use std::collections::BTreeMap;

use raftdeck_cluster::world::{events::caption::Caption, overview::Overview};
use raftdeck_shared::wire::ClusterClock;

use super::{Model, Source, bindings::Action};
use crate::lists::nodes::TIMEOUT;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Time runs, and slows down while a new sentence is read.
    #[default]
    Running,
    Stopped,
    /// Time runs until another sentence replaces this one, or until a time of the cluster.
    Stepping {
        sentence: String,
        until_ms: u64,
    },
    /// Time runs fast, to the next page of a lesson.
    Skipping,
    /// Another console has set the clock. This one leaves it alone until its operator presses a key for it.
    Following,
}

/// The sentence below the picture.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    pub(crate) caption: Caption,
    pub(crate) since_run_ms: u64,
    /// It was not shown lately, so time slows down for it.
    pub(crate) is_new: bool,
    /// A new sentence is due, so time waits until this one is read.
    pub(crate) has_successor: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ClockControl {
    pub(crate) mode: Mode,
    /// The speed that the operator has chosen.
    pub(crate) speed_percent: u32,
    /// The last setting of this console.
    pub(crate) sent: ClusterClock,
    pub(crate) sent_run_ms: u64,
    pub(crate) reading: Option<Reading>,
    /// The recent sentences, each with the cluster's time at which it was last shown.
    pub(crate) shown: BTreeMap<String, u64>,
}

impl Default for ClockControl {
    fn default() -> ClockControl {
        ClockControl {
            mode: Mode::default(),
            speed_percent: ClusterClock::NORMAL_SPEED,
            sent: ClusterClock::default(),
            sent_run_ms: 0,
            reading: None,
            shown: BTreeMap::new(),
        }
    }
}

impl Model {
    /// Whether the cluster has a clock to set, and this console has the right to inject faults.
    pub(crate) fn may_set_clock(&self) -> bool {
        matches!(self.source, Source::Cluster) && self.live.has_clock() && self.allows(Action::OnNodes(TIMEOUT))
    }

    /// Whether the keys of time act on the cluster. Otherwise they move only the screen.
    pub(crate) fn keys_set_clock(&self) -> bool {
        self.playback.is_none() && self.may_set_clock()
    }

    /// Whether time stands until somebody lets it run.
    pub(crate) fn is_time_stopped(&self) -> bool {
        let is_own = self.may_set_clock() && self.clock.mode != Mode::Following;
        if is_own { self.clock.mode == Mode::Stopped } else { self.live.speed_percent() == 0 }
    }

    /// Whether the clock has to be watched or renewed, whichever view is open.
    pub(super) fn is_clock_held(&self) -> bool {
        let is_stepping = matches!(self.clock.mode, Mode::Stepping { .. });
        (is_stepping || self.live.speed_percent() != ClusterClock::NORMAL_SPEED) && self.may_set_clock()
    }

    pub(crate) fn caption(&self, overview: &Overview) -> Caption {
        match &self.clock.reading {
            Some(reading) if self.keys_set_clock() && self.clock.mode == Mode::Running => reading.caption.clone(),
            _ => self.shown().caption(overview),
        }
    }
}
