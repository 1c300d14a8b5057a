//! The lessons and scenarios embedded in the binary.

use std::path::Path;

use raftdeck_scenario::{lesson::Lesson, statement::Scenario};
use serde::Serialize;

use crate::failure::Failure;

mod embedded {
    include!(concat!(env!("OUT_DIR"), "/embedded.rs"));
}

/// The names of the lessons by topic, in the recommended order. The first topic is the course.
const TOPICS: [(&str, &[&str]); 8] = [
    (
        "The course",
        &[
            "first-election",
            "how-an-entry-is-committed",
            "leader-dies",
            "split-vote",
            "split-brain",
            "no-quorum",
            "log-repair",
            "log-decides",
            "figure-8",
            "three-to-five",
            "catching-up",
            "a-worker-dies",
        ],
    ),
    ("Elections and networks", &["why-pre-vote", "freeze-the-leader", "one-way-cut", "broken-switch", "chain-of-five"]),
    ("Commits and reads", &["old-leaders-promise", "received-is-not-committed", "stale-reads"]),
    (
        "Disks",
        &[
            "slow-disk-of-a-follower",
            "slow-disks-of-a-majority",
            "slow-disk-of-the-leader",
            "pull-the-plug",
            "a-disk-forgets",
            "a-bit-flips",
        ],
    ),
    ("Membership", &["death-during-a-change", "remove-the-leader", "two-and-four-nodes"]),
    ("Jobs", &["sent-twice-done-once", "clocks-lie"]),
    (
        "Coordination through keys",
        &["herd-effect", "election-by-keys", "election-by-flooding", "several-leaders", "master-and-workers"],
    ),
    ("Several Raft groups", &["add-a-server", "lose-a-server", "re-replicate", "move-a-leader"]),
];

/// The lessons under one heading.
#[derive(Clone, Debug)]
pub struct Section {
    pub title: &'static str,
    pub lessons: Vec<Entry>,
}

/// A lesson with its text.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The lesson's position in the list, from 1, or 0 if it was read from a file.
    number: usize,
    pub name: String,
    pub text: String,
    /// The parsed text. A lesson is a scenario that is divided into steps for the reader.
    pub scenario: Scenario,
    pub lesson: Lesson,
}

#[derive(Serialize)]
struct LessonReport<'a> {
    number: usize,
    name: &'a str,
    title: &'a str,
    minutes: usize,
    runs_on: &'static str,
    steps: Vec<&'a String>,
}

impl Entry {
    fn new(number: usize, name: &str, text: String) -> Result<Entry, Failure> {
        let scenario = Scenario::parse(&text).map_err(|error| format!("{name}: {error}"))?;
        let lesson = Lesson::of(scenario.clone()).map_err(|error| format!("{name}: {error}"))?;
        Ok(Entry { number, name: name.to_owned(), text, scenario, lesson })
    }

    /// Reads a lesson from a file.
    pub fn read(file: &Path) -> Result<Entry, Failure> {
        let name = file.display().to_string();
        let text = raftdeck_shared::text_file::read_source(file).map_err(|error| format!("{name}: {error}"))?;
        Entry::new(0, &name, text)
    }

    /// Returns where the lesson can run. That is on real nodes unless it is marked as simulated, and in the simulator
    /// unless it needs real nodes.
    pub fn runs_on(&self) -> &'static str {
        match self.lesson.simulated {
            Some(_) => "simulator",
            None if self.needs_real_nodes() => "real nodes",
            None => "real nodes, simulator",
        }
    }

    pub fn needs_real_nodes(&self) -> bool {
        self.scenario.check_simulated().is_err()
    }

    pub fn report(&self) -> impl Serialize {
        LessonReport {
            number: self.number,
            name: &self.name,
            title: &self.lesson.title,
            minutes: self.lesson.minutes(),
            runs_on: self.runs_on(),
            steps: self.lesson.steps.iter().map(|step| &step.name).collect(),
        }
    }
}

/// Returns all lessons in the recommended order.
pub fn lessons() -> Result<Vec<Entry>, Failure> {
    Ok(sections()?.into_iter().flat_map(|section| section.lessons).collect())
}

/// Returns the course, and then the other lessons by topic.
pub fn sections() -> Result<Vec<Section>, Failure> {
    let mut sections = Vec::new();
    let mut numbers = 1..;
    for (title, names) in TOPICS {
        let mut lessons = Vec::new();
        for (name, number) in names.iter().zip(&mut numbers) {
            let (_, text) = embedded::LESSONS.iter().find(|(file, _)| file == name).expect("each name has its file");
            lessons.push(Entry::new(number, name, (*text).to_owned())?);
        }
        sections.push(Section { title, lessons });
    }
    Ok(sections)
}

/// Finds a lesson by its name, or by a unique prefix of its name.
pub fn find(wanted: &str) -> Result<Entry, Failure> {
    let mut lessons = lessons()?;
    let prefix_matches: Vec<usize> =
        (0..lessons.len()).filter(|index| lessons[*index].name.starts_with(wanted)).collect();
    match (lessons.iter().position(|entry| entry.name == wanted), &prefix_matches[..]) {
        (Some(index), _) | (None, &[index]) => Ok(lessons.swap_remove(index)),
        (None, _) => {
            Err(format!("no lesson {wanted:?}: expected a name such as first-election; `raftdeck learn` lists them")
                .into())
        }
    }
}

/// Returns the names and texts of the built-in scenarios.
pub fn scenarios() -> impl Iterator<Item = (&'static str, &'static str)> {
    embedded::SCENARIOS.iter().copied()
}

/// Returns whether a text is a built-in scenario, with or without its transcript.
pub fn is_built_in(text: &str) -> bool {
    let statements = text.lines().filter(|line| !line.starts_with("  "));
    scenarios().any(|(_, built_in)| built_in.lines().eq(statements.clone()))
}

/// Reads a scenario from a file, or falls back to the built-in scenario with this name.
pub fn read(name: &str) -> Result<String, Failure> {
    let error = match raftdeck_shared::text_file::read_source(name) {
        Ok(text) => return Ok(text),
        Err(error) => error,
    };
    let known = scenarios().find(|(known, _)| *known == name).map(|(_, text)| text.to_owned());
    known.ok_or_else(|| format!("{name}: {error}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_file_is_listed_once() {
        let mut listed = Vec::from_iter(lessons().unwrap().into_iter().map(|entry| entry.name));
        let mut files = Vec::from_iter(embedded::LESSONS.iter().map(|(file, _)| *file));
        listed.sort();
        files.sort_unstable();
        assert_eq!(listed, files);
    }

    #[test]
    fn lessons_write_faults_as_the_shell_does() {
        let other_words = ["crash", "start", "pause", "resume", "hold", "release", "fill", "free", "fail"];
        for (name, text) in embedded::LESSONS {
            let verbs = text.lines().filter_map(|line| line.split(' ').next());
            assert_eq!(Vec::from_iter(verbs.filter(|verb| other_words.contains(verb))), [""; 0], "{name}");
        }
    }
}
