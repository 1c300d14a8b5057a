//! What a command would change.
//!
//! The console's confirmation dialog, `--dry-run` and the command line's reply all show the same [`Preview`].

use std::fmt;

use raftdeck_shared::{plain::plain, wire::JobSummary};
use raftdeck_text::shell_line;
use serde::Serialize;

use crate::list::row::Values;

/// A human-readable description of a plan. The default value is used if the optional facts weren't read.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Preview {
    /// The confirmation question, which names the affected objects.
    #[serde(rename = "question")]
    pub prompt: String,
    pub now: String,
    pub after: String,
    /// The values of an existing object that would change.
    pub changes: Vec<Difference>,
    /// Side effects of the change, for example on jobs.
    pub note: String,
    /// Consequences that a person may not expect, and must confirm. A script goes ahead, unless one is in `unnamed`.
    pub warnings: Vec<String>,
    /// The warnings about effects that no argument names. Set by [`Preview::warn_of_unnamed`].
    #[serde(skip)]
    pub unnamed: Vec<String>,
    /// Warnings that need no confirmation, for example about a name that matches nothing.
    pub hints: Vec<String>,
    /// The command that restores the previous state, if there is one. Set by [`Preview::with_undo`].
    pub undo: String,
    /// The error, if part of the change will fail while the rest succeeds. This also fails a dry run.
    #[serde(skip)]
    pub partial_failure: Option<String>,
    /// The cluster would have no quorum.
    pub loses_quorum: bool,
    /// The leader would be killed or lose its quorum.
    #[serde(skip)]
    pub hits_leader: bool,
    /// The change would delete all objects of a kind, such as all keys.
    #[serde(skip)]
    pub deletes_all: bool,
    /// The options that restrict the equivalent command line to what this preview shows.
    #[serde(skip)]
    pub restricting_options: Vec<String>,
    /// The jobs that a filter selects.
    #[serde(skip)]
    pub summary: Option<JobSummary>,
}

impl Preview {
    pub fn new(prompt: impl Into<String>, now: impl Into<String>, after: impl Into<String>) -> Preview {
        Preview { prompt: prompt.into(), now: now.into(), after: after.into(), ..Preview::default() }
    }

    /// Sets the undo command. `tui/tests/real/plans.rs` runs it, and checks that it restores the previous state.
    pub fn with_undo(self, words: &[impl AsRef<str>]) -> Preview {
        let words = Vec::from_iter(words.iter().map(|word| word.as_ref().to_owned()));
        Preview { undo: shell_line(&words), ..self }
    }

    /// Adds effects that widen rights, lift a limit, delete data or repeat work only because something was left out or
    /// empty. The plan is then applied only if a person confirms it, or with `--yes`.
    pub fn warn_of_unnamed(&mut self, effects: impl IntoIterator<Item = String>) {
        for effect in effects {
            self.warnings.push(effect.clone());
            self.unnamed.push(effect);
        }
    }

    /// Returns true if the preview describes the change, rather than just carrying warnings.
    pub fn has_description(&self) -> bool {
        !self.prompt.is_empty()
    }

    pub fn all_warnings(&self) -> impl Iterator<Item = &String> {
        self.warnings.iter().chain(&self.hints)
    }

    /// Whether the operator has to type a phrase instead of `y`.
    pub fn needs_phrase(&self) -> bool {
        self.loses_quorum || self.deletes_all
    }

    /// Formats everything but the question as terminal lines. `before_label` labels the state before the change.
    pub fn lines(&self, cluster: Option<&str>, before_label: &str) -> Vec<String> {
        let mut labelled_lines = vec![
            ("cluster", cluster.unwrap_or_default().to_owned()),
            (before_label, self.now.clone()),
            ("after", self.after.clone()),
        ];
        labelled_lines.extend(self.changes.iter().map(|change| ("", change.to_string())));
        labelled_lines.push(("", self.note.clone()));
        labelled_lines.extend(self.all_warnings().map(|warning| ("warning", warning.clone())));
        labelled_lines.push(("undo", self.undo.clone()));
        labelled_lines.retain(|(_, text)| !text.is_empty());
        labelled_lines.iter().map(|(label, text)| format!("  {label:9}{}", plain(text))).collect()
    }
}

/// One value before and after a change. `None` means that it is not set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Difference {
    pub name: String,
    pub old: Option<String>,
    pub new: Option<String>,
}

impl Difference {
    pub fn between<const N: usize>(old: Values<N>, new: Values<N>) -> Vec<Difference> {
        let all =
            old.into_iter().zip(new).map(|((name, old), (_, new))| Difference { name: name.to_owned(), old, new });
        all.filter(|values| values.old != values.new).collect()
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [old, new] = [&self.old, &self.new].map(|value| value.as_deref().unwrap_or("none"));
        write!(f, "{}: {old} -> {new}", self.name)
    }
}
