//! What a card says about its node besides Raft's role, term and timer: its jobs, and its part in a joint membership.

use raftdeck_text::{count, tone::Tone};

use super::card::Card;
use crate::views::widgets::canvas::{Canvas, Span};

impl Card<'_> {
    /// Returns the followed job's newest token that this node has applied. It is dim if there is a newer one.
    pub(super) fn token(&self) -> Option<(String, Tone)> {
        let story = self.story?;
        let newest = story.attempts.last()?.token;
        let own = story.token_on(self.node)?;
        let tone = if own == newest && self.node.live() { Tone::You } else { Tone::Dim };
        Some((own.to_string(), tone))
    }

    /// Fills a row if this node runs the followed job, or has stopped it. Returns whether it did.
    pub(super) fn draw_job_row(&self, mut row: Canvas<'_>) -> bool {
        let skin = &self.model.skin;
        let Some(story) = self.story.filter(|_| self.node.live()) else { return false };
        let Some(attempt) = story.attempts.iter().rfind(|attempt| attempt.worker == self.node.name) else {
            return false;
        };
        let (style, verb) = match story.stop_of(attempt) {
            Some(_) => (skin.style(Tone::Warn).patch(skin.tint(Tone::Warn, 32)), "stopped".to_owned()),
            None if attempt.end.is_some() || story.is_forgotten(attempt) => return false,
            None => (skin.solid(Tone::Focus), format!("{} runs", skin.glyphs.live)),
        };
        let texts = [format!("{verb} job {}", story.job.id), format!("{verb} it"), verb];
        let text = texts.into_iter().map(Span::raw).find(|text| text.width() <= row.width()).unwrap_or_default();
        row.overlay(0, 0, Span::styled(" ".repeat(row.width()), style).into());
        row.overlay_centred(0, text.style(style).into());
        true
    }

    /// At normal speed, counts the jobs that the node's executor is running: `3 jobs`.
    pub(super) fn running_jobs(&self) -> Option<String> {
        if self.model.shown().is_slow_motion() || self.model.is_teaching() {
            return None;
        }
        Some(count(self.node.live_status()?.executing as usize, "job"))
    }

    /// Names the groups of a joint membership in which this node votes.
    pub(super) fn groups(&self) -> Option<&'static str> {
        let voters = &self.joint?.voters;
        let id = self.node.id?;
        match (voters.outgoing.contains(&id), voters.current.contains(&id)) {
            (true, true) => Some("old and new"),
            (true, false) => Some("old only"),
            (false, true) => Some("new only"),
            (false, false) => None,
        }
    }
}
