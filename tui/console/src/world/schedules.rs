//! Schedules, limits and workers, as the leader has reported them last. The console does not keep their past.

use raftdeck_control::text::schedules;
use raftdeck_shared::wire::{LimitsReply, ScheduleStatus, Worker};

use crate::style::theme::Tone;

#[derive(Debug)]
pub struct Flow {
    pub(crate) schedules: Vec<ScheduleStatus>,
    pub(crate) limits: LimitsReply,
    pub(crate) workers: Vec<Worker>,
}

impl Flow {
    /// Renders each table below its title, at most `columns` characters wide.
    pub(crate) fn lines(&self, columns: Option<usize>) -> Vec<(Tone, String)> {
        let Flow { schedules, limits: LimitsReply { queues, waits, .. }, workers } = self;
        let mut lines = Vec::new();
        for (title, rows, table, if_empty) in [
            (
                "Schedules",
                schedules.len(),
                schedules::schedules(schedules, columns),
                "none (`raftdeck schedule add` adds one)",
            ),
            ("Limits", queues.len(), schedules::limits(queues, columns), "none (:limit sets one)"),
            ("Jobs that limits and keys hold back", waits.len(), schedules::waits(waits, columns), "none"),
            (
                "Workers",
                workers.len(),
                schedules::workers(workers, columns),
                "none registered; the nodes run jobs themselves",
            ),
        ] {
            let tones = [Tone::Dim].into_iter().chain(std::iter::repeat(Tone::Plain));
            lines.push((Tone::Title, title.to_owned()));
            lines.extend(tones.zip(if rows == 0 { if_empty } else { &table }.lines().map(String::from)));
            lines.push((Tone::Plain, String::new()));
        }
        lines
    }
}
