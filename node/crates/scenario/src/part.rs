//! The lines of a lesson that address the reader: explanations, questions and views to look at.

use raftdeck_types::NodeId;

use crate::words;

/// Views of the console that a lesson can point at.
pub const VIEWS: [&str; 8] = ["cluster", JOB_VIEW, "election", "jobs", "queues", "log", "faults", "keys"];

/// The picture of the cluster that follows the newest job.
pub const JOB_VIEW: &str = "job";

/// The panes of the console's cluster view.
pub const PANES: [&str; 5] = ["nodes", "logs", "links", "events", "groups"];

/// A line of a lesson that addresses the reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LessonLine {
    Title(String),
    /// Why the lesson runs only in the simulator.
    Simulated(String),
    /// Begins a step.
    Step(String),
    Say(String),
    Ask(String),
    /// A possible answer to the question, with its letter.
    Choice(char, String),
    /// The right answer to the question, and why.
    Answer(char, String),
    /// The view, pane and nodes that the console points at.
    Look {
        view: String,
        pane: Option<String>,
        nodes: Vec<NodeId>,
    },
    /// Replays the effects of the step's commands, event by event.
    Replay,
    /// Something that the reader can try.
    Try(String),
}

impl LessonLine {
    /// Parses a line of a scenario; `None` if it is not a valid lesson line.
    #[must_use]
    pub fn parse(line: &str) -> Option<LessonLine> {
        parse_part(&line.split_whitespace().collect::<Vec<_>>())?.ok()
    }
}

/// Length limits in characters: each text has to fit into a few lines of the console.
const TITLE_MAX: usize = 40;
const TEXT_MAX: usize = 300;
const CHOICE_MAX: usize = 70;

/// Parses the words of a line. Returns `None` if the line is not a lesson line.
pub(crate) fn parse_part(words: &[&str]) -> Option<Result<LessonLine, String>> {
    Some(match words {
        ["title", title @ ..] => join_text(title, TITLE_MAX).map(LessonLine::Title),
        ["simulated", why @ ..] => join_text(why, TEXT_MAX).map(LessonLine::Simulated),
        ["step", name @ ..] => join_text(name, TITLE_MAX).map(LessonLine::Step),
        ["say", say @ ..] => join_text(say, TEXT_MAX).map(LessonLine::Say),
        ["ask", question @ ..] => join_text(question, TEXT_MAX).map(LessonLine::Ask),
        ["answer", letter, why @ ..] => {
            parse_letter(letter).and_then(|letter| Ok(LessonLine::Answer(letter, join_text(why, TEXT_MAX)?)))
        }
        ["look", view, args @ ..] => parse_look(view, args),
        ["replay"] => Ok(LessonLine::Replay),
        ["try", what @ ..] => join_text(what, TEXT_MAX).map(LessonLine::Try),
        [letter, choice @ ..] if letter.len() == 2 && letter.ends_with(')') => {
            parse_letter(&letter[..1]).and_then(|letter| Ok(LessonLine::Choice(letter, join_text(choice, CHOICE_MAX)?)))
        }
        _ => return None,
    })
}

fn join_text(words: &[&str], max: usize) -> Result<String, String> {
    let text = words.join(" ");
    match text.chars().count() {
        0 => Err("expected a text".into()),
        length if length > max => Err(format!("the text has {length} characters, the limit is {max}")),
        _ => Ok(text),
    }
}

fn parse_letter(word: &str) -> Result<char, String> {
    let letter = word.chars().next().filter(|letter| word.len() == 1 && letter.is_ascii_lowercase());
    letter.ok_or_else(|| format!("expected a letter such as a, got {word:?}"))
}

/// Parses the arguments of `look`: a view, optionally followed by nodes. The cluster view may have a pane first.
fn parse_look(view: &str, args: &[&str]) -> Result<LessonLine, String> {
    if !VIEWS.contains(&view) {
        return Err(format!("expected a view ({}), got {view:?}", VIEWS.join(", ")));
    }
    let (pane, nodes) = match args {
        [pane, nodes @ ..] if view == VIEWS[0] && PANES.contains(pane) => (Some((*pane).to_owned()), nodes),
        nodes => (None, nodes),
    };
    let nodes = nodes.iter().map(|node| words::node(node)).collect::<Result<_, _>>().map_err(|error| match view {
        "cluster" if pane.is_none() => format!("{error}, or a pane: {}", PANES.join(", ")),
        _ => error,
    })?;
    Ok(LessonLine::Look { view: view.to_owned(), pane, nodes })
}
