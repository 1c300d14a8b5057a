//! What a command would change.
//!
//! The question of the console, `--dry-run` and the reply on the command line all show the same [`Preview`].

use std::fmt;

use raftdeck_shared::{plain::plain, wire::JobSummary};
use raftdeck_text::shell_line;
use serde::Serialize;

use crate::list::row::Values;

/// A plan in words. The default is that of a plan whose optional facts were not read.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Preview {
    /// It names the objects.
    pub question: String,
    pub now: String,
    pub after: String,
    /// The values of an existing object that would differ.
    pub changes: Vec<Difference>,
    /// What goes with the change, such as its effect on jobs.
    pub note: String,
    /// What would be lost or opened although no argument asks for that. A person has to confirm these.
    pub warnings: Vec<String>,
    /// Warnings that need no confirmation, such as that of a name that matches nothing.
    pub hints: Vec<String>,
    /// The command that restores the earlier state, if there is one. [`Preview::with_undo`] sets it.
    pub undo: String,
    /// Why a part of the change will fail, while the rest is done. A dry run then fails too.
    #[serde(skip)]
    pub partial_failure: Option<String>,
    /// The cluster would have no quorum.
    pub loses_quorum: bool,
    /// The leader would lose its process or its quorum.
    #[serde(skip)]
    pub hits_leader: bool,
    /// It would delete everything of a kind, such as all keys.
    #[serde(skip)]
    pub deletes_all: bool,
    /// The options that bind the same command on the command line to what the question shows.
    #[serde(skip)]
    pub binding: Vec<String>,
    /// The jobs that a filter selects.
    #[serde(skip)]
    pub summary: Option<JobSummary>,
}

impl Preview {
    pub fn new(question: impl Into<String>, now: impl Into<String>, after: impl Into<String>) -> Preview {
        Preview { question: question.into(), now: now.into(), after: after.into(), ..Preview::default() }
    }

    /// Names the command that restores the earlier state. `tui/tests/real/plans.rs` runs it, and compares the states.
    pub fn with_undo(self, words: &[impl AsRef<str>]) -> Preview {
        let words = Vec::from_iter(words.iter().map(|word| word.as_ref().to_owned()));
        Preview { undo: shell_line(&words), ..self }
    }

    /// Whether it says more than its warnings.
    pub fn is_described(&self) -> bool {
        !self.question.is_empty()
    }

    pub fn all_warnings(&self) -> impl Iterator<Item = &String> {
        self.warnings.iter().chain(&self.hints)
    }

    /// Whether the operator has to type a phrase instead of `y`.
    pub fn needs_phrase(&self) -> bool {
        self.loses_quorum || self.deletes_all
    }

    /// Returns all that follows the question, as lines for a terminal. `present` labels the state before the change.
    pub fn lines(&self, cluster: Option<&str>, present: &str) -> Vec<String> {
        let mut parts = vec![
            ("cluster", cluster.unwrap_or_default().to_owned()),
            (present, self.now.clone()),
            ("after", self.after.clone()),
        ];
        parts.extend(self.changes.iter().map(|change| ("", change.to_string())));
        parts.push(("", self.note.clone()));
        parts.extend(self.all_warnings().map(|warning| ("warning", warning.clone())));
        parts.push(("undo", self.undo.clone()));
        parts.retain(|(_, text)| !text.is_empty());
        parts.iter().map(|(label, text)| format!("  {label:9}{}", plain(text))).collect()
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
