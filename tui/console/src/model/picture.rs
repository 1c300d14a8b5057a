//! What the picture of the cluster shows, as far as that depends on the operator.

use super::{Model, Source, view::View};
use crate::{
    history::past::Playback,
    world::traffic::{Flight, is_eventful},
};

impl Model {
    /// Lessons and simulations are about Raft itself, and their faults are intended.
    pub(crate) fn is_teaching(&self) -> bool {
        self.lesson.is_some() || matches!(self.source, Source::Simulation(_))
    }

    /// Whether the picture is the main pane of the cluster view.
    pub(crate) fn is_stage(&self) -> bool {
        let is_default = self.is_teaching() || self.live.is_slow_motion();
        self.is_replay_shown || is_default != self.is_layout_switched
    }

    /// The messages in the picture.
    pub(crate) fn flights(&self) -> Vec<Flight> {
        let shows_routine = self.playback.is_some() || self.is_stage();
        let stretched = self.playback.as_ref().and_then(Playback::stretched);
        self.shown().flights(stretched, |message| shows_routine || is_eventful(message))
    }

    /// The message that the operator has opened, for as long as time stands still with it in the picture.
    pub(crate) fn opened_flight(&self) -> Option<Flight> {
        let opened = self.opened_message?;
        let stands_still = if self.playback.is_some() { !self.playing() } else { self.is_time_stopped() };
        if self.view != View::Cluster || !stands_still {
            return None;
        }
        self.flights().into_iter().find(|flight| flight.message == opened)
    }

    /// Whether the live picture needs a steady flow of frames.
    pub(super) fn is_picture_moving(&self) -> bool {
        let has_traffic = !self.last_frame.cards.is_empty() && self.live.has_eventful_traffic();
        self.view == View::Cluster && (self.is_stage() || has_traffic)
    }
}
