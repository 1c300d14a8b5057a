//! What the demo prints when its console has ended.

use raftdeck_control::{failure::Failure, text::count};
use raftdeck_shared::plain::plain;
use serde::{Deserialize, Serialize};

use crate::Out;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Summary {
    lines: Vec<String>,
    error: Option<String>,
}

impl Summary {
    pub(super) fn new(faults: &[String]) -> Summary {
        let mut lines = vec![match faults.len() {
            0 => "You injected no faults.".to_owned(),
            faults => format!("You injected {}:", count(faults, "fault")),
        }];
        lines.extend(faults.iter().map(|fault| format!("  {}", plain(fault))));
        Summary { lines, error: None }
    }

    pub(super) fn of_failure(failure: &Failure) -> Summary {
        Summary { lines: Vec::new(), error: Some(failure.message().to_owned()) }
    }

    pub(super) fn print(self, out: &Out) -> Result<(), Failure> {
        self.lines.iter().try_for_each(|line| out.note(line))?;
        self.error.map_or(Ok(()), |error| Err(error.into()))
    }
}
