//! Renders a lesson as a Markdown handout, with the answers at the end. The values in the text come from playing the
//! lesson in the simulator, or on real nodes if the lesson requires them.

use std::sync::mpsc;

use raftdeck_admin::{
    command::verbs::Verbs,
    failure::Failure,
    scenario::{library::Entry, throwaway},
};
use raftdeck_scenario::{
    part::LessonLine,
    statement::{Line, Statement},
};
use raftdeck_sim::play;
use raftdeck_text::count;

pub async fn markdown(entry: &Entry, seed: u64, verbs: &Verbs) -> Result<String, Failure> {
    let lesson = &entry.lesson;
    let name = &entry.name;
    let mut page = Page::default();
    let (sender, lines) = mpsc::channel();
    let report = move |line: &Line| drop(sender.send(line.clone()));
    let played = match entry.needs_real_nodes() {
        true => throwaway::test("learn", verbs.clone(), &entry.scenario, report).await,
        false => play(&entry.scenario, seed, |_, line, _| report(line)).map_err(|error| error.to_string()),
    };
    played.map_err(|error| format!("{name}: {error}"))?;
    for line in lines.try_iter() {
        match &line.command {
            Some(Statement::Lesson(part)) => page.part(part),
            Some(Statement::Expect(_) | Statement::Let(..)) | None => {}
            Some(_) => page.command(line.text.split('#').next().unwrap_or_default().trim()),
        }
    }
    page.end_commands();
    let steps = count(lesson.steps.len(), "step");
    let minutes = count(lesson.minutes(), "minute");
    let (place, sim) = if lesson.simulated.is_some() { ("in the simulator", " --sim") } else { ("on real nodes", "") };
    let intro = format!("{steps}, about {minutes}. To see it {place}: `raftdeck learn {name}{sim}`");
    let answers = if page.answers.is_empty() { String::new() } else { format!("\n## Answers\n{}", page.answers) };
    Ok(format!("# {}\n\n{intro}\n{}{answers}", lesson.title, page.text))
}

/// A handout under construction. The answers are collected separately, to be appended at the end.
#[derive(Debug, Default)]
struct Page {
    text: String,
    answers: String,
    steps: usize,
    questions: usize,
    /// Whether the text currently ends inside an open code block of commands.
    in_commands: bool,
}

impl Page {
    /// Appends one of the lesson's statements, such as a step heading, an explanation or a question.
    fn part(&mut self, part: &LessonLine) {
        self.end_commands();
        self.text += &match part {
            LessonLine::Title(_) | LessonLine::Simulated(_) | LessonLine::Look { .. } | LessonLine::Replay => return,
            LessonLine::Step(name) => {
                self.steps += 1;
                format!("\n## {}. {name}\n", self.steps)
            }
            LessonLine::Say(text) => format!("\n{text}\n"),
            LessonLine::Ask(text) => {
                self.questions += 1;
                format!("\n**Question {}.** {text}\n\n", self.questions)
            }
            LessonLine::Choice(letter, text) => format!("- {letter}) {text}\n"),
            LessonLine::Answer(letter, why) => {
                self.answers += &format!("\n{}. **{letter})** {why}\n", self.questions);
                return;
            }
            LessonLine::Try(text) => format!("\n*Try it:* {text}\n"),
        };
    }

    /// Appends a command to the current code block. Setup commands before the first step are left out.
    fn command(&mut self, line: &str) {
        if self.steps > 0 {
            let begin = if self.in_commands { "" } else { "\n```text\n" };
            self.in_commands = true;
            self.text += &format!("{begin}{line}\n");
        }
    }

    fn end_commands(&mut self) {
        if std::mem::take(&mut self.in_commands) {
            self.text += "```\n";
        }
    }
}
