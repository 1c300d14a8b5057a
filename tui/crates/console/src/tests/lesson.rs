//! A lesson beside the views: its pages, the moments that they show, and its keys.

use crossterm::event::KeyCode;
use raftdeck_admin::scenario::library;
use raftdeck_scenario::{action::ActionKind, lesson::Lesson, part::LessonLine, statement::Scenario};

use super::{
    fixture::{TestConsole, status, toast},
    screens::text,
    simulation,
};
use crate::{
    io,
    model::{
        lesson::{LessonState, RunnerReport, RunnerRequest, Text},
        msg::{Body, CommandId, Effect},
    },
};

const LESSON: &str =
    "title The leader dies\ncluster 5 slow\nstep One\nsay First.\nstep Two\nsay Second.\ncrash n2\nsay Third.\n";

fn console() -> TestConsole {
    let mut console = TestConsole::healthy();
    console.model.lesson = Some(Box::new(LessonState::new(&Lesson::parse(LESSON).unwrap())));
    console
}

fn say(console: &mut TestConsole, text: &str) {
    console.tell(Body::Lesson(RunnerReport::LessonLine(LessonLine::Say(text.into()))));
}

fn shown(console: &TestConsole) -> Option<&Text> {
    console.model.lesson.as_ref()?.page().map(|page| &page.text)
}

fn at_ms(console: &TestConsole) -> Option<u64> {
    console.model.playback.as_ref().map(|playback| playback.at_ms())
}

/// Returns a console whose lesson step ran a command at 1 s, and has pages about the moments at 2 s and 4 s.
fn acted() -> TestConsole {
    let mut console = console();
    say(&mut console, "First.");
    console.tell(Body::Lesson(RunnerReport::Ready));
    assert_eq!(console.press(KeyCode::Char(' ')), [Effect::Lesson(RunnerRequest::RunCommands)]);
    console.run_ms = 1_000;
    console.tell(Body::Lesson(RunnerReport::CommandStarted("crash n2".into(), ActionKind::Kill)));
    console.run_ms = 1_500;
    console.tell(Body::Lesson(RunnerReport::CommandStarted("start n2".into(), ActionKind::Start)));
    console.run_ms = 2_000;
    say(&mut console, "Second.");
    console.run_ms = 4_000;
    say(&mut console, "Third.");
    console.tell(Body::Lesson(RunnerReport::Ended));
    // The history goes on.
    console.run_ms = 9_000;
    console.status(status(1));
    console
}

#[test]
fn a_page_shows_the_moment_that_it_is_about() {
    let mut console = acted();
    assert_eq!((shown(&console), at_ms(&console)), (Some(&Text::Say("Second.".into())), Some(2_000)));
    // Time is played up to the next page; the same key once more skips that.
    console.press(KeyCode::Char(' '));
    assert!(console.model.playing());
    console.run_ms = 11_500;
    console.tell(Body::Tick);
    assert_eq!((shown(&console), at_ms(&console)), (Some(&Text::Say("Third.".into())), Some(4_000)));
    console.press(KeyCode::Char('b'));
    assert_eq!(at_ms(&console), Some(2_000));
    console.keys("  ");
    assert_eq!(at_ms(&console), Some(4_000));
    assert_eq!(console.press(KeyCode::Char(' ')), [Effect::Lesson(RunnerRequest::Begin(1))]);
    assert_eq!(at_ms(&console), None);
}

#[test]
fn slow_motion_goes_through_the_events_of_a_page() {
    let mut console = acted();
    console.press(KeyCode::Char('s'));
    assert_eq!(at_ms(&console), Some(1_000));
    assert!(text(&console.model, 80, 24).contains("event by event"));
    console.keys(" ");
    assert_eq!((shown(&console), at_ms(&console)), (Some(&Text::Say("Second.".into())), Some(1_500)));
    console.keys("  ");
    assert_eq!((shown(&console), at_ms(&console)), (Some(&Text::Say("Third.".into())), Some(4_000)));
}

#[test]
fn a_guess_is_compared_with_the_answer() {
    let mut console = console();
    for part in [
        LessonLine::Ask("What now?".into()),
        LessonLine::Choice('a', "Nothing".into()),
        LessonLine::Choice('b', "An election".into()),
        LessonLine::Answer('b', "Nobody else can lead.".into()),
    ] {
        console.tell(Body::Lesson(RunnerReport::LessonLine(part)));
    }
    console.keys("a ");
    assert!(text(&console.model, 80, 24).contains("You chose a); the answer is b). Nobody else can lead."));
}

#[test]
fn a_changed_cluster_is_put_right_and_a_free_reader_has_all_keys() {
    let mut console = console();
    say(&mut console, "First.");
    console.keys("x");
    console.keys("3");
    assert!(text(&console.model, 80, 24).contains("all keys work"));
    console.enter("submit echo hello");
    console.tell(Body::Done(CommandId(1), Ok(String::new())));
    console.press(KeyCode::Esc);
    assert!(text(&console.model, 80, 24).contains("You changed the cluster"));
    console.tell(Body::Lesson(RunnerReport::Failed("n3 is down".into())));
    assert!(text(&console.model, 80, 24).contains("n3 is down"));
    assert_eq!(console.press(KeyCode::Char('r')), [Effect::Lesson(RunnerRequest::Restart(0))]);
    console.press(KeyCode::Esc);
    assert!(toast(&console).contains("again"));
    assert_eq!(console.press(KeyCode::Esc), [Effect::Quit]);
}

/// Invariant: a simulated lesson shows the same pages with the same keys, without a cluster.
#[tokio::test]
async fn a_simulated_lesson_is_read_like_a_real_one() {
    let scenario = "title A cut\ncluster 3 slow\nlead n1\nuntil equal\nstep One\nsay n1 leads in term {term}.\nstep Two\n\
        ask Who leads then?\na) n1\nb) Another node\ncut n1\nuntil leader not n1\nanswer b It is {leader}.\nreplay\n";
    let scenario = Scenario::parse(scenario).unwrap();
    let lesson = Lesson::of(scenario.clone()).unwrap();
    let mut console = TestConsole::healthy();
    let simulation = simulation::of_scenario(scenario, 1, String::new());
    io::lesson::simulate(&mut console.model, simulation, &lesson).await.unwrap();
    assert_eq!(shown(&console), Some(&Text::Say("n1 leads in term 1.".into())));
    console.keys("  ");
    assert!(matches!(shown(&console), Some(Text::Ask(..))), "{:?}", shown(&console));
    console.keys("b  ");
    assert!(matches!(shown(&console), Some(Text::Answer('b', _, Some('b')))), "{:?}", shown(&console));
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains("step 2 of 2: Two") && screen.contains("b) is right. It is n"), "{screen}");
    assert!(!screen.contains("answer b"), "the texts are not events: {screen}");
}

#[tokio::test]
async fn a_page_shows_the_locks_and_watches_of_its_moment() {
    let entry = library::find("herd-effect").unwrap();
    let mut console = TestConsole::healthy();
    let simulation = simulation::of_scenario(entry.scenario.with_text_pauses(), 1, String::new());
    io::lesson::simulate(&mut console.model, simulation, &entry.lesson).await.unwrap();
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains("herd  holds  anna") && screen.contains("1 on n1, 2 on n2, 1 on n3"), "{screen}");
}
