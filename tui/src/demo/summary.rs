//! The summary that the demo prints after the console exits.

use raftdeck_admin::{command::Outcome, failure::Failure, jobs::text::count_jobs, load::ledger::Tally};
use raftdeck_shared::plain::plain;
use raftdeck_text::count;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    lines: Vec<String>,
    error: Option<String>,
}

impl Summary {
    pub(super) fn new(faults: &[String], tally: &Tally) -> Summary {
        let mut lines = vec![match faults.len() {
            0 => "You injected no faults.".to_owned(),
            faults => format!("You injected {}:", count(faults, "fault")),
        }];
        lines.extend(faults.iter().map(|fault| format!("  {}", plain(fault))));
        if tally.acknowledged == 0 {
            lines.push("No job from this console was acknowledged, so there was none to check.".into());
            return Summary { lines, error: None };
        }
        lines.push(format!(
            "The demo had {} acknowledged: {} completed, {} failed or cancelled, {} under way.",
            count_jobs(tally.acknowledged),
            tally.completed,
            tally.ended_otherwise,
            tally.open()
        ));
        if tally.is_broken() {
            let error = format!("demo: {} lost, {} completed twice", count_jobs(tally.lost), tally.completed_twice);
            return Summary { lines, error: Some(error) };
        }
        let verdict = if tally.is_unconfirmed {
            "Verdict: cannot tell, because no quorum answered the last check."
        } else {
            "Verdict: no job was lost, and none completed twice."
        };
        lines.push(verdict.into());
        Summary { lines, error: None }
    }

    pub(super) fn of_failure(failure: &Failure) -> Summary {
        Summary { lines: Vec::new(), error: Some(failure.message().to_owned()) }
    }

    /// Converts the summary into the command's result. We need no JSON, because `--json` runs the narrated demo
    /// instead.
    pub(super) fn into_outcome(self) -> Outcome {
        Outcome { text: self.lines.join("\n"), json: String::new(), failed: self.error }
    }
}
