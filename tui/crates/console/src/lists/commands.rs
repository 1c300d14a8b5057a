//! The commands that this console has run, newest first. A command's detail page shows its output.

use std::sync::Arc;

use raftdeck_text::tone::Tone;

use super::{
    declaration::{List, ListAction, bind, column},
    row::{Row, Value, lines},
    source::LocalData,
};

pub(crate) const LIST: List = List {
    name: "commands",
    about: "the commands of this console, with their output",
    columns: &[column("age", 1), column("state", 0), column("command", 0), column("error", 0), column("output", 0)],
    local_rows: Some(|LocalData { outputs, .. }| outputs.iter().rev().map(row).collect()),
    empty: "none yet (: runs one)",
    actions: &[bind(&["c"], "stop", "stop the command", ListAction::Stop)],
    ..List::DEFAULT
};

/// Maximum number of output lines to keep per command. Older lines are dropped and counted.
const LINES_MAX: usize = 20_000;

/// A command, and what it has printed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Output {
    pub(crate) command_id: u64,
    /// A description of the command that leaves out payloads and values.
    pub(crate) title: String,
    /// True if the command changes the cluster.
    pub(crate) is_change: bool,
    /// The command as typed after `:`.
    pub(crate) line: String,
    /// The equivalent shell command.
    pub(crate) shell_command: Option<String>,
    /// The preview shown in the confirmation prompt.
    pub(crate) preview: Vec<String>,
    pub(crate) at_ms: u64,
    pub(crate) lines: Arc<Vec<String>>,
    /// The number of old lines that were dropped from `lines`.
    pub(crate) dropped: u64,
    /// The progress line, while the command runs.
    pub(crate) progress: String,
    /// The result, or `None` while the command runs.
    pub(crate) ended: Option<Result<(), String>>,
}

impl Output {
    pub(crate) fn add(&mut self, bytes: &[u8]) {
        let kept = Arc::make_mut(&mut self.lines);
        kept.extend(lines(bytes));
        let excess = kept.len().saturating_sub(LINES_MAX);
        kept.drain(..excess);
        self.dropped += excess as u64;
    }
}

fn row(output: &Output) -> Row {
    let (state, tone) = match &output.ended {
        None => ("runs", Tone::Focus),
        Some(Ok(())) => ("done", Tone::Good),
        Some(Err(_)) => ("failed", Tone::Bad),
    };
    Row::new(&output.command_id)
        .toned("command", &*output.line, Tone::Title)
        .toned("state", state, tone)
        .field("progress", &*output.progress)
        .field("age", Value::Age(output.at_ms))
        .toned("error", output.ended.clone().and_then(Result::err), Tone::Bad)
        .toned("dropped", (output.dropped > 0).then(|| format!("its first {} lines", output.dropped)), Tone::Warn)
        .field("preview", output.preview.join("\n"))
        .field("output", (!output.lines.is_empty()).then(|| Value::Lines(Arc::clone(&output.lines))))
        .argument("command", Some(&output.line))
        .argument("copy", output.shell_command.as_ref())
}
