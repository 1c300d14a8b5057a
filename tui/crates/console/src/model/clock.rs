//! The state of the operator's control over the clock of a slow-motion cluster (one that delays its messages for a
//! demonstration).
//!
//! A *caption* is the sentence below the cluster picture that explains what is happening. Times named `run_ms` are real
//! time since the console started, while the cluster's own time can be slowed or stopped.

use std::collections::BTreeMap;

use raftdeck_cluster::world::{events::caption::Caption, overview::Overview};
use raftdeck_shared::wire::ClusterClock;

use super::{Model, Source, bindings::Action};
use crate::lists::nodes::TIMEOUT;

/// How the console is driving the cluster's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    /// Time runs, but slows down while the operator reads a new caption.
    #[default]
    Running,
    Stopped,
    /// Time runs until the caption differs from `sentence` and its messages are in mid-flight, or until the cluster's
    /// time reaches `until_ms`.
    Stepping {
        sentence: String,
        until_ms: u64,
    },
    /// Time runs fast until the lesson reaches its next page.
    Skipping,
    /// Another console has set the clock. We leave the clock alone until our operator presses a clock key.
    Following,
}

/// The caption currently shown below the picture.
#[derive(Clone, Debug)]
pub(crate) struct ShownCaption {
    pub(crate) caption: Caption,
    pub(crate) since_run_ms: u64,
    /// True if this caption has not been shown recently. Time slows down so that it can be read.
    pub(crate) is_new: bool,
    /// True if the next caption is already due. Time waits until the current caption has been read.
    pub(crate) has_successor: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct ClockControl {
    pub(crate) mode: Mode,
    /// The speed that the operator has chosen.
    pub(crate) speed_percent: u32,
    /// The last setting that this console sent.
    pub(crate) sent: ClusterClock,
    pub(crate) sent_run_ms: u64,
    pub(crate) shown_caption: Option<ShownCaption>,
    /// Recent captions, each with the cluster time at which it was last shown.
    pub(crate) recent_captions: BTreeMap<String, u64>,
}

impl Default for ClockControl {
    fn default() -> ClockControl {
        ClockControl {
            mode: Mode::default(),
            speed_percent: ClusterClock::NORMAL_SPEED,
            sent: ClusterClock::default(),
            sent_run_ms: 0,
            shown_caption: None,
            recent_captions: BTreeMap::new(),
        }
    }
}

impl Model {
    /// Returns true if the cluster has an adjustable clock and this console may inject faults.
    pub(crate) fn may_set_clock(&self) -> bool {
        matches!(self.source, Source::Cluster) && self.live.has_clock() && self.allows(Action::OnNodes(TIMEOUT))
    }

    /// Returns true if the pause, step and speed keys control the cluster's clock. Otherwise they only control
    /// playback.
    pub(crate) fn keys_control_clock(&self) -> bool {
        self.playback.is_none() && self.may_set_clock()
    }

    pub(crate) fn is_time_stopped(&self) -> bool {
        // While we control the clock, our mode is authoritative. Otherwise, use the speed that the nodes report.
        let is_own = self.may_set_clock() && self.clock.mode != Mode::Following;
        if is_own { self.clock.mode == Mode::Stopped } else { self.live.speed_percent() == 0 }
    }

    /// Returns true if we must keep watching the clock or renewing its setting, whichever view is open.
    pub(super) fn must_watch_clock(&self) -> bool {
        let is_stepping = matches!(self.clock.mode, Mode::Stepping { .. });
        (is_stepping || self.live.speed_percent() != ClusterClock::NORMAL_SPEED) && self.may_set_clock()
    }

    /// Returns the caption to show. While we run the clock, an earlier caption may be kept so that it can be read.
    pub(crate) fn caption(&self, overview: &Overview) -> Caption {
        match &self.clock.shown_caption {
            Some(shown_caption) if self.keys_control_clock() && self.clock.mode == Mode::Running => {
                shown_caption.caption.clone()
            }
            _ => self.shown().caption_with_job(overview, self.followed_job()),
        }
    }

    /// Returns the caption of the present, which decides where a step ends.
    pub(crate) fn live_caption(&self, overview: &Overview) -> Caption {
        self.live.caption_with_job(overview, self.chosen_job.or(self.live.following.job))
    }
}
