//! `learn`: interactive lessons about Raft. A lesson is a scenario with explanations and questions. The language is
//! described in `docs/reference/scenarios.md`.

pub mod handout;

use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    time::{Duration, Instant},
};

use clap::Args;
use futures_util::StreamExt as _;
use raftdeck_admin::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles, Runs, verbs::Verbs},
    connect::Target,
    failure::{Failure, print_to_stderr},
    list::{Columns, Row, column, table},
    out::Out,
    scenario::{
        library::{self, Entry},
        support, throwaway,
    },
    signals::Signals,
};
use raftdeck_cluster::history::simulation::Simulation;
use raftdeck_console::{
    self,
    io::{headless::Headless, settings::ConsoleArgs},
};
use raftdeck_sim::{PlayError, play};
use raftdeck_text::{count, ms};
use serde::Serialize;

use crate::{
    console::{svg_file, write_svg},
    sim::simulation,
    with_console::WithConsole,
};

#[derive(Debug, Args)]
pub struct Learn {
    /// Name of the lesson; omit it to list all lessons
    #[arg(value_name = "NAME")]
    name: Option<String>,
    /// Take the lesson from this file
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    from: Option<PathBuf>,
    /// Print the lesson as text, for a handout
    #[arg(long, conflicts_with = "check")]
    print: bool,
    /// Run the lesson as a test; without a name, test all lessons
    #[arg(long)]
    check: bool,
    /// Run the lesson in the simulator instead of on real nodes
    #[arg(long)]
    sim: bool,
    /// Draw the lesson as an animated SVG picture of 80 by 24 characters; the file must not exist
    #[arg(long, value_name = "FILE", value_parser = svg_file, conflicts_with_all = ["print", "check"])]
    svg: Option<PathBuf>,
}

impl Execute for WithConsole<Learn> {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;
    const RUNS: Runs = Runs::InShellOnly("it opens a console of its own");

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.args, self.for_own_cluster()?, &context.out).await
    }
}

const SEED: u64 = 1;

/// The size of an `--svg` picture, in columns and rows.
const SIZE: (u16, u16) = (80, 24);

/// How long a simulated slow reader pauses before each step.
const READING_PAUSE: Duration = Duration::from_secs(30);

const TABLE: Columns = &[
    column("name", 0).titled("LESSON"),
    column("title", 0),
    column("minutes", 1),
    column("runs_on", 3).titled("RUNS ON"),
];

#[derive(Serialize)]
struct Handout<'a> {
    name: &'a str,
    markdown: &'a str,
}

async fn run(args: &Learn, console_args: &ConsoleArgs, out: &Out) -> Result<Outcome, Failure> {
    let chosen = match (&args.from, &args.name) {
        (Some(file), _) => Some(Entry::read(file)?),
        (None, Some(name)) => Some(library::find(name)?),
        (None, None) => None,
    };
    if let Some(entry) = &chosen {
        crate::scenario::check::parse(&entry.name, &entry.text, &console_args.verbs, out)?;
    }
    if let Some(entry) = &chosen
        && (args.sim || args.svg.is_some())
    {
        entry.scenario.check_simulated().map_err(|error| format!("{}: {}", entry.name, error.message))?;
    }
    match chosen {
        chosen if args.check => {
            let mut signals = Signals::listen().map_err(|error| format!("learn: {error}"))?;
            let mut lessons = chosen.map_or_else(library::lessons, |one| Ok(vec![one]))?;
            lessons.retain(|entry| !(args.sim && entry.needs_real_nodes()));
            signals.or("learn", check(lessons, args.sim, &console_args.verbs, out)).await
        }
        None => list(&library::lessons()?, out),
        Some(entry) if args.print => {
            let mut signals = Signals::listen().map_err(|error| format!("learn: {error}"))?;
            let text = signals.or("learn", handout::markdown(&entry, SEED, &console_args.verbs)).await?;
            Ok(Outcome::new(&Handout { name: &entry.name, markdown: &text }, text.trim_end().to_owned()))
        }
        Some(entry) if let Some(picture) = &args.svg => {
            let svg = Headless::lesson(simulation(&entry), &entry.lesson, SIZE, console_args).await?;
            write_svg(picture, &svg)
        }
        Some(entry) if out.json => list(&[entry], out),
        Some(entry) if args.sim || entry.lesson.simulated.is_some() => simulate(&entry, console_args).await,
        Some(entry) => Outcome::after_handover(run_on_real_nodes(entry, console_args).await),
    }
}

/// Opens the lesson in the console, on a temporary cluster.
async fn run_on_real_nodes(entry: Entry, console_args: &ConsoleArgs) -> Result<(), Failure> {
    raftdeck_console::need_terminal("raftdeck learn NAME --print")?;
    support::check(&entry.scenario).map_err(|error| format!("{}: {error}", entry.name))?;
    let mut signals = Signals::listen().map_err(|error| format!("learn: {error}"))?;
    print_to_stderr("starting the nodes ..");
    let cluster = signals.or("learn", throwaway::start("learn", &entry.scenario)).await?;
    raftdeck_console::learn(&Target::of_directory(&cluster.directory), entry.lesson, console_args).await?;
    if let Some(next) = library::lessons()?.into_iter().skip_while(|other| other.name != entry.name).nth(1) {
        print_to_stderr(&format!("next lesson: raftdeck learn {}", next.name));
    }
    Ok(())
}

/// Lists the lessons. The JSON output has only `lessons`, while the text output always has all lessons, by section.
fn list(lessons: &[Entry], out: &Out) -> Result<Outcome, Failure> {
    let row = |entry: &Entry| {
        Row::new(&entry.name)
            .name("name", &entry.name)
            .field("title", &*entry.lesson.title)
            .field("minutes", entry.lesson.minutes().to_string())
            .field("runs_on", entry.runs_on())
    };
    let sections = library::sections()?;
    // The sections are parts of one table, so that their columns line up.
    let rows = Vec::from_iter(sections.iter().flat_map(|section| &section.lessons).map(row));
    let table = table(TABLE, out.columns, &rows);
    let mut table = table.lines();
    let mut lines = Vec::from_iter(table.next());
    for section in &sections {
        lines.extend(["", section.title]);
        lines.extend(table.by_ref().take(section.lessons.len()));
    }
    lines.extend(["", "Start one with: raftdeck learn NAME. The course begins with first-election."]);
    Ok(Outcome::new(&Vec::from_iter(lessons.iter().map(Entry::report)), lines.join("\n")))
}

/// Maximum number of lessons to check concurrently on real clusters. They spend most of their time waiting for timers.
const CLUSTERS_MAX: usize = 4;

#[derive(Serialize)]
struct Tested<'a> {
    name: &'a str,
    ok: bool,
    error: Option<&'a str>,
    ran_on: &'static str,
    took_ms: u64,
}

/// Runs lessons as tests, and prints how each of them ended.
async fn check(lessons: Vec<Entry>, is_simulated: bool, verbs: &Verbs, out: &Out) -> Result<Outcome, Failure> {
    let all = lessons.len();
    let mut failed = 0;
    let tests = lessons.into_iter().map(|entry| async move {
        let start = Instant::now();
        let is_simulated = is_simulated || entry.lesson.simulated.is_some();
        let tested = match is_simulated {
            true => check_in_simulator(&entry).map_err(|error| error.to_string()),
            false => throwaway::test("learn", verbs.clone(), &entry.scenario, |_| {}).await,
        };
        (entry, is_simulated, tested.err(), start.elapsed())
    });
    let mut tests = futures_util::stream::iter(tests).buffer_unordered(CLUSTERS_MAX);
    while let Some((Entry { name, lesson, .. }, was_simulated, error, took)) = tests.next().await {
        failed += usize::from(error.is_some());
        let ran_on = if was_simulated { "simulator" } else { "real nodes" };
        let report = Tested { name: &name, ok: error.is_none(), error: error.as_deref(), ran_on, took_ms: ms(took) };
        out.print(&report, || match (&error, &lesson.simulated) {
            (Some(error), _) => format!("{name}: {error}"),
            (None, Some(why)) => format!("{name}: ok, only in the simulator: {why}"),
            (None, None) => format!("{name}: ok ({:.1} s, {ran_on})", took.as_secs_f64()),
        })?;
    }
    if failed == 0 { Ok(Outcome::PRINTED) } else { Err(format!("{failed} of {} failed", count(all, "lesson")).into()) }
}

/// Runs a lesson in the simulator twice: without pauses, and with the pauses of a slow reader.
fn check_in_simulator(entry: &Entry) -> Result<(), PlayError> {
    for scenario in [&entry.scenario, &entry.scenario.with_pauses(READING_PAUSE)] {
        play(scenario, SEED, |_, _, _| {})?;
    }
    Ok(())
}

fn simulation(entry: &Entry) -> Simulation {
    simulation::of_scenario(entry.scenario.with_text_pauses(), SEED, format!("raftdeck learn {} --sim", entry.name))
}

/// Runs the lesson in the simulator. Shows it in the console if there is a terminal, or else returns a transcript.
async fn simulate(entry: &Entry, console_args: &ConsoleArgs) -> Result<Outcome, Failure> {
    if io::stdout().is_terminal() && io::stdin().is_terminal() {
        return Outcome::after_handover(
            raftdeck_console::learn_simulated(simulation(entry), &entry.lesson, console_args).await,
        );
    }
    let transcript = raftdeck_sim::rewrite(&entry.text, SEED).map_err(|error| format!("{}: {error}", entry.name))?;
    Ok(Outcome::new(&transcript.lines().collect::<Vec<_>>(), transcript.trim_end().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_first_lesson_runs_in_the_simulator() {
        check_lessons(1).await;
    }

    #[tokio::test]
    #[ignore = "plays every lesson with pauses"]
    async fn every_lesson_with_one_group_runs_in_the_simulator() {
        check_lessons(usize::MAX).await;
    }

    /// Writes the handouts of the first lessons, and plays them with and without the pauses of a reader.
    async fn check_lessons(count: usize) {
        for entry in library::lessons().unwrap().into_iter().take(count) {
            if entry.needs_real_nodes() {
                assert!(check_in_simulator(&entry).unwrap_err().to_string().contains("runs only on real nodes"));
                continue;
            }
            handout::markdown(&entry, SEED, &Verbs::default()).await.unwrap();
            check_in_simulator(&entry).unwrap_or_else(|error| panic!("{}: {error}", entry.name));
        }
    }
}
