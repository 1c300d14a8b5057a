//! The parts of the cluster picture that depend on the UI state.
//!
//! The picture draws each node as a box (a *card*), and the messages travelling between the nodes (*flights*). The
//! overview has a small version of it. In the *picture layout*, it is the main pane instead.

use raftdeck_cluster::world::{
    messages::traffic::{AnimationMode, Flight, is_eventful},
    work::story::Story,
};

use super::{
    Model, Source,
    lesson::LessonState,
    view::{Pane, View},
};

/// How long the cards take to slide to their new positions.
pub(crate) const SLIDE_MS: u64 = 400;

impl Model {
    /// Returns true in lessons and simulations, which are about Raft itself and whose faults are intentional.
    pub(crate) fn is_teaching(&self) -> bool {
        self.lesson.is_some() || matches!(self.source, Source::Simulation(_))
    }

    /// Returns true if the picture is the main pane of the cluster view.
    pub(crate) fn is_picture_layout(&self) -> bool {
        // The picture is the default layout for teaching and slow motion. The operator's toggle inverts the default.
        let is_default = self.is_teaching() || self.live.is_slow_motion();
        self.is_replay_shown || is_default != self.is_layout_switched
    }

    /// Returns true if the picture should show the client. It makes way for a job, the repair of a log, and a joint
    /// membership.
    pub(crate) fn has_client(&self) -> bool {
        let world = self.shown();
        let is_slow = world.is_slow_motion() || self.is_teaching();
        let makes_way = self.followed_job().is_some() || world.repair().is_some() || world.joint().is_some();
        self.is_picture_layout() && is_slow && world.calls.newest().is_some() && !makes_way
    }

    /// Returns the job that the large picture follows.
    pub(crate) fn followed_job(&self) -> Option<u64> {
        self.chosen_job.or(self.shown().following.job).filter(|_| self.is_picture_layout())
    }

    pub(crate) fn story(&self) -> Option<Story<'_>> {
        self.shown().story(self.followed_job()?)
    }

    /// Returns true while the reader reads a lesson's page about the logs.
    pub(crate) fn is_lesson_about_logs(&self) -> bool {
        let is_reading = |lesson: &LessonState| !lesson.is_exploring && !lesson.is_waiting() && !lesson.is_replaying();
        self.focus == Pane::Logs && self.lesson.as_deref().is_some_and(is_reading)
    }

    /// Returns the messages to draw in the picture. The live overview leaves out routine heartbeats.
    pub(crate) fn flights(&self) -> Vec<Flight> {
        let shows_routine = self.playback.is_some() || self.is_picture_layout();
        let mode = match &self.playback {
            None => AnimationMode::Running,
            Some(playback) if playback.playing && !playback.is_replaying() && !self.is_teaching() => {
                AnimationMode::Running
            }
            Some(playback) => playback.animation().map_or(AnimationMode::Still, AnimationMode::ReplayAnimation),
        };
        self.shown().flights(mode, |message| shows_routine || is_eventful(message))
    }

    /// Returns an animation's progress, from 0 to 1. A paused screen shows the animation's end state.
    pub(crate) fn animation_progress(&self, began_run_ms: u64, lasts_ms: u64) -> f32 {
        if self.playback.as_ref().is_some_and(|playback| !playback.playing || playback.is_replaying()) {
            return 1.0;
        }
        (self.shown().now.run_ms.saturating_sub(began_run_ms) as f32 / lasts_ms as f32).min(1.0)
    }

    /// Returns the message that the operator opened. It stays open only while time is stopped and it is in the picture.
    pub(crate) fn opened_flight(&self) -> Option<Flight> {
        let opened = self.opened_message?;
        let is_paused = if self.playback.is_some() { !self.playing() } else { self.is_time_stopped() };
        if self.view != View::Cluster || !is_paused {
            return None;
        }
        self.flights().into_iter().find(|flight| flight.message == opened)
    }

    /// Returns true if the live picture is animating, and so needs regular redraws.
    pub(crate) fn is_picture_moving(&self) -> bool {
        // The large picture always animates, and other views have none. That leaves the overview's small picture.
        if self.view != View::Cluster || self.is_picture_layout() {
            return self.view == View::Cluster;
        }
        // Keep drawing past the end of the slide, so that its final position is shown.
        let slides =
            self.live.partition_layout.changed_run_ms.is_some_and(|at_ms| self.now.run_ms < at_ms + 2 * SLIDE_MS);
        let has_traffic = !self.last_frame.flights.is_empty() || self.live.has_eventful_traffic();
        !self.last_frame.cards.is_empty() && (slides || has_traffic)
    }
}
