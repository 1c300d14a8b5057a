//! The lessons and scenarios embedded in the binary.

use std::path::Path;

use raftdeck_scenario::{lesson::Lesson, statement::Scenario};
use serde::Serialize;

use crate::failure::Failure;

mod embedded {
    include!(concat!(env!("OUT_DIR"), "/embedded.rs"));
}

/// The introductory lessons, in order.
const COURSE: [&str; 9] = [
    "first-election",
    "how-an-entry-is-committed",
    "leader-dies",
    "split-vote",
    "split-brain",
    "no-quorum",
    "log-repair",
    "log-decides",
    "catching-up",
];

/// The numbers of the other lessons, by topic.
const TOPICS: [(&str, &[usize]); 7] = [
    ("Elections and networks", &[7, 14, 15, 16, 17]),
    ("Commits and reads", &[4, 10, 18, 28]),
    ("Disks", &[11, 12, 13, 24, 25, 39]),
    ("Membership", &[20, 21, 22, 23]),
    ("Jobs", &[26, 27, 29]),
    ("Coordination through keys", &[30, 31, 32, 33, 34]),
    ("Several Raft groups", &[35, 36, 37, 38]),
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
    /// The lesson's number in the list, or 0 if it was read from a file.
    pub number: usize,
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

/// Returns all lessons, ordered by the number prefix of their file names.
pub fn lessons() -> Result<Vec<Entry>, Failure> {
    let entry = |(number, (file, text)): (usize, &(&str, &str))| {
        let name = file.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start_matches('-');
        Entry::new(number, name, (*text).to_owned())
    };
    (1..).zip(embedded::LESSONS).map(entry).collect()
}

/// Returns all lessons in the recommended order: the course first, and then the others by topic.
pub fn sections() -> Result<Vec<Section>, Failure> {
    let all = lessons()?;
    let course = COURSE.iter().filter_map(|name| all.iter().find(|entry| entry.name == *name));
    let mut sections = vec![Section { title: "The course: Raft in nine lessons", lessons: course.cloned().collect() }];
    for (title, numbers) in TOPICS {
        let lessons = all.iter().filter(|entry| numbers.contains(&entry.number));
        sections.push(Section { title, lessons: lessons.cloned().collect() });
    }
    Ok(sections)
}

/// Finds a lesson by its name, its number, or a unique prefix of its name.
pub fn find(wanted: &str) -> Result<Entry, Failure> {
    let mut lessons = lessons()?;
    let exact = |entry: &Entry| entry.name == wanted || entry.number.to_string() == wanted;
    let prefix_matches: Vec<usize> =
        (0..lessons.len()).filter(|index| lessons[*index].name.starts_with(wanted)).collect();
    match (lessons.iter().position(exact), &prefix_matches[..]) {
        (Some(index), _) | (None, &[index]) => Ok(lessons.swap_remove(index)),
        (None, _) => Err(format!("no lesson {wanted:?}: `raftdeck learn` lists them").into()),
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
