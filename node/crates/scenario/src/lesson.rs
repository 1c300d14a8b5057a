//! A lesson is a scenario that is divided into steps, with explanations, questions and views to look at.
//!
//! A [`LessonLine`] addresses the reader, for example with an explanation or a question.
//!
//! Invariant: a lesson is a valid scenario. Its lesson lines do not affect the cluster.

use std::time::Duration;

use crate::{
    part::LessonLine,
    statement::{Line, ParseError, Scenario, Statement},
};

impl Scenario {
    #[must_use]
    pub fn is_lesson(&self) -> bool {
        self.lines.iter().any(|line| matches!(line.command, Some(Statement::Lesson(LessonLine::Title(_)))))
    }

    /// Returns the scenario with a pause before each step, as if a reader stopped there.
    #[must_use]
    pub fn with_pauses(&self, pause: Duration) -> Scenario {
        let us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        let mut lines = Vec::new();
        for line in &self.lines {
            if matches!(line.command, Some(Statement::Lesson(LessonLine::Step(_)))) {
                lines.push(pause_before(line, us));
            }
            lines.push(line.clone());
        }
        Scenario { lines }
    }

    /// Returns the scenario with a short pause wherever it switches between commands and texts for the reader. Each
    /// text then gets its own timestamp, as it would on real nodes.
    #[must_use]
    pub fn with_text_pauses(&self) -> Scenario {
        let mut lines: Vec<Line> = Vec::new();
        let mut has_started = false;
        let mut was_text = false;
        for line in &self.lines {
            let is_text = match line.command {
                // Lines that neither act nor address the reader count as the same kind as the line before.
                None | Some(Statement::Let(..) | Statement::Expect(_)) => was_text,
                // Texts before the first command, such as the title, need no pause.
                Some(Statement::Lesson(_)) => has_started,
                Some(_) => {
                    has_started = true;
                    false
                }
            };
            if is_text != was_text {
                lines.push(pause_before(line, if is_text { PAUSE_BEFORE_TEXT_US } else { PAUSE_AFTER_TEXT_US }));
            }
            was_text = is_text;
            lines.push(line.clone());
        }
        Scenario { lines }
    }
}

fn pause_before(line: &Line, us: u64) -> Line {
    Line { number: line.number, text: String::new(), command: Some(Statement::Run(us)) }
}
const PAUSE_BEFORE_TEXT_US: u64 = 200_000;
const PAUSE_AFTER_TEXT_US: u64 = 2_000;

/// A scenario with a title, divided into steps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lesson {
    pub title: String,
    /// Set if the lesson only runs in the simulator, with the reason.
    pub simulated: Option<String>,
    /// What to do before the first step.
    pub setup: Vec<Line>,
    pub steps: Vec<Step>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    pub name: String,
    pub lines: Vec<Line>,
}

/// The assumed reading speed, including time to look at what the words describe.
const WORDS_PER_MINUTE: usize = 60;

impl Lesson {
    /// Parses a lesson.
    ///
    /// # Errors
    /// Returns the first line that is invalid or misplaced.
    pub fn parse(text: &str) -> Result<Lesson, ParseError> {
        Lesson::of(Scenario::parse(text)?)
    }

    /// Divides a scenario into steps.
    ///
    /// # Errors
    /// A part of the lesson is missing or misplaced.
    pub fn of(scenario: Scenario) -> Result<Lesson, ParseError> {
        let last = scenario.lines.last().map_or(1, |line| line.number);
        let mut title = None;
        let mut simulated = None;
        let mut setup = Vec::new();
        let mut steps = Vec::<Step>::new();
        let mut question = Question::default();
        for line in scenario.lines {
            let error_at_line = |message: &str| ParseError { line: line.number, message: message.into() };
            let part = match &line.command {
                Some(Statement::Lesson(part)) => Some(part.clone()),
                _ => None,
            };
            if let Some(part) = &part {
                question.check(part).map_err(|message| error_at_line(&message))?;
            }
            match (part, steps.last_mut()) {
                (Some(LessonLine::Title(_)), _) if title.is_some() => {
                    return Err(error_at_line("a lesson has one title"));
                }
                (Some(LessonLine::Title(text)), _) => title = Some(text),
                (Some(LessonLine::Simulated(why)), _) => simulated = Some(why),
                (Some(LessonLine::Step(name)), _) => steps.push(Step { name, lines: Vec::new() }),
                (Some(_), None) => return Err(error_at_line("expected a step first, such as: step The leader dies")),
                (None, None) => setup.push(line),
                (_, Some(step)) => step.lines.push(line),
            }
        }
        let error_at_end = |message: &str| ParseError { line: last, message: message.into() };
        // Check that the last question has an answer, by pretending that another step follows.
        question.check(&LessonLine::Step(String::new())).map_err(|message| error_at_end(&message))?;
        let title = title.ok_or_else(|| error_at_end("expected a title, such as: title The leader dies"))?;
        if steps.is_empty() {
            return Err(error_at_end("expected a step, such as: step The leader dies"));
        }
        Ok(Lesson { title, simulated, setup, steps })
    }

    /// Returns whether the lesson's cluster runs in slow motion, with a clock that can be stopped.
    #[must_use]
    pub fn is_slow_motion(&self) -> bool {
        let mut commands = self.setup.iter().filter_map(|line| line.command.as_ref());
        commands.any(|command| matches!(command, Statement::Cluster { timing, .. } if timing.is_slow_motion()))
    }

    /// Estimates how many minutes the lesson takes.
    #[must_use]
    pub fn minutes(&self) -> usize {
        let lines = self.steps.iter().flat_map(|step| &step.lines);
        let words: usize = lines.filter(|line| is_text(line)).map(|line| line.text.split_whitespace().count()).sum();
        words.div_ceil(WORDS_PER_MINUTE).max(1)
    }
}

fn is_text(line: &Line) -> bool {
    matches!(line.command, Some(Statement::Lesson(_)))
}

/// Counts the choices of the current question. `None` if no question is waiting for its answer.
#[derive(Debug, Default)]
struct Question(Option<u8>);

impl Question {
    /// Checks that the parts of a question come in the right order.
    fn check(&mut self, part: &LessonLine) -> Result<(), String> {
        let letter = |choice: u8| char::from(b'a' + choice);
        match (part, self.0) {
            (LessonLine::Ask(_), None) => self.0 = Some(0),
            (LessonLine::Choice(found, _), Some(choices)) if *found == letter(choices) => self.0 = Some(choices + 1),
            (LessonLine::Choice(..), Some(choices)) => return Err(format!("expected the choice {})", letter(choices))),
            (LessonLine::Answer(_, _), Some(0 | 1)) => return Err("expected at least two choices, a) and b)".into()),
            (LessonLine::Answer(right, _), Some(choices)) if *right < letter(choices) => self.0 = None,
            (LessonLine::Answer(right, _), Some(_)) => return Err(format!("the question has no choice {right})")),
            (LessonLine::Choice(..) | LessonLine::Answer(..), None) => {
                return Err("expected a question first: ask ..".into());
            }
            (LessonLine::Ask(_) | LessonLine::Step(_), Some(_)) => {
                return Err("the question before has no answer".into());
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LESSON: &str = "title Split brain\ncluster 3 slow\nlead n1\n\nstep A cut\nsay n1 leads in term {term}.\n\
        ask What happens to a job?\na) It is lost\nb) It waits\ncut {leader}\nuntil leader not n1 within 20s\n\
        answer b It is on no majority.\nlook cluster logs n1\nreplay\nstep The end\ntry Kill a node.\n";

    #[test]
    fn a_lesson_has_steps() {
        let lesson = Lesson::parse(LESSON).unwrap();
        assert_eq!((lesson.title.as_str(), lesson.setup.len(), lesson.minutes()), ("Split brain", 3, 1));
        let steps: Vec<_> = lesson.steps.iter().map(|step| (step.name.as_str(), step.lines.len())).collect();
        assert_eq!(steps, [("A cut", 9), ("The end", 1)]);
    }

    #[test]
    fn each_text_of_a_simulated_lesson_has_its_moment() {
        let scenario =
            Scenario::parse("title A\ncluster 3\nstep B\nsay C\ncut n1\nheal\nexpect no leader\nsay D\n").unwrap();
        let runs = |line: &Line| if let Some(Statement::Run(us)) = line.command { us / 1000 } else { 0 };
        let moments: Vec<u64> = scenario.with_text_pauses().lines.iter().map(runs).collect();
        assert_eq!(moments, [0, 0, 200, 0, 0, 2, 0, 0, 0, 200, 0]);
    }

    #[test]
    fn a_lesson_may_run_only_in_the_simulator() {
        let lesson = LESSON.replacen("cluster 3 slow", "simulated It needs small batches.\ncluster 3 slow batch 1", 1);
        assert_eq!(Lesson::parse(&lesson).unwrap().simulated.as_deref(), Some("It needs small batches."));
    }

    #[test]
    fn parts_in_the_wrong_place_are_refused() {
        for (from, to, error) in [
            ("title Split brain\n", "", "line 15: expected a title, such as: title The leader dies"),
            ("step A cut\n", "", "line 5: expected a step first, such as: step The leader dies"),
            ("b) It waits", "c) It waits", "line 9: expected the choice b)"),
            ("b) It waits\n", "", "line 11: expected at least two choices, a) and b)"),
            ("answer b", "answer c", "line 12: the question has no choice c)"),
            ("answer b It is on no majority.\n", "", "line 14: the question before has no answer"),
            ("ask What happens to a job?\n", "", "line 7: expected a question first: ask .."),
            (
                "look cluster logs",
                "look cluster disks",
                "line 13: expected a node such as n1, got \"disks\", or a pane: nodes, logs, links, events, groups",
            ),
            (
                "look cluster",
                "look roof",
                "line 13: expected a view (cluster, job, election, jobs, queues, log, faults, keys), got \"roof\"",
            ),
        ] {
            assert!(LESSON.contains(from), "{from}");
            assert_eq!(Lesson::parse(&LESSON.replacen(from, to, 1)).unwrap_err().to_string(), error);
        }
    }
}
