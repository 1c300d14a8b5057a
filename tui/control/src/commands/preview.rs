//! What a command would change. Every changing command implements [`LivePreview`] or [`BoundPreview`].
//!
//! The question of the console, `--dry-run` and the reply on the command line all show the same [`Preview`].

use std::fmt;

use raftdeck_shared::{plain::plain, wire::JobSummary};
use serde::Serialize;

use super::{cluster::Cluster, context::Context, execute::Execute};
use crate::{failure::Failure, text::row::Values};

/// A change whose effect follows from the statuses of the nodes. Its question follows the cluster while it is open.
pub trait LivePreview: Execute {
    /// Fails if the command would be refused.
    fn preview(&self, cluster: &Cluster) -> Result<Preview, Failure>;
}

/// A change whose preview reads its objects.
pub trait BoundPreview: Execute {
    /// Whether an omission, such as an option that is left out or empty, can delete data, widen rights or lift a limit. The
    /// command line then reads the preview also in a script, for its [`Preview::warnings`].
    fn is_guarded(&self) -> bool;

    /// Reads what the command would affect, without changing it.
    fn bind(&self, context: &Context) -> impl Future<Output = Result<Bound<Self>, Failure>>;
}

/// A preview, and the command that affects only what the preview shows.
#[derive(Debug)]
pub struct Bound<C> {
    pub(super) preview: Preview,
    pub(super) command: Option<C>,
}

impl<C> Bound<C> {
    pub fn to(preview: Preview, command: C) -> Bound<C> {
        Bound { preview, command: Some(command) }
    }

    /// The arguments alone decide what the command affects, so it needs no condition.
    pub fn as_given(preview: Preview) -> Bound<C> {
        Bound { preview, command: None }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Preview {
    /// It names the objects.
    pub question: String,
    pub now: String,
    pub after: String,
    /// The values of an existing object that would differ.
    pub changes: Vec<Difference>,
    /// What goes with the change, such as its effect on jobs.
    pub note: String,
    /// What would be lost or opened although no argument asks for that.
    pub warnings: Vec<String>,
    pub undo: String,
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
        Preview {
            question: question.into(),
            now: now.into(),
            after: after.into(),
            changes: Vec::new(),
            note: String::new(),
            warnings: Vec::new(),
            undo: String::new(),
            loses_quorum: false,
            hits_leader: false,
            deletes_all: false,
            binding: Vec::new(),
            summary: None,
        }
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
        parts.extend(self.warnings.iter().map(|warning| ("warning", warning.clone())));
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
