//! The console with a simulation: steps, breakpoints, violations and screens.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_cluster::{
    history::{
        recording::Writer,
        simulation::{Simulation, SimulationBatch},
    },
    world::fact::Time,
};
use raftdeck_scenario::statement::Scenario;
use raftdeck_sim::SwarmOptions;
use raftdeck_text::tone::Tone;
use tokio::sync::mpsc;

use super::{
    screens::{snapshot, text},
    simulation,
};
use crate::{
    io::{headless::Headless, settings::ConsoleArgs},
    model::{
        Model, Source,
        msg::{Body, Msg},
    },
    update::{playback, update},
};

/// A leader that is cut off accepts a job and cannot commit it; the others elect a new leader.
const CUT: &str = "# A leader that is cut off.
cluster 5
timeout n1
run 100ms
submit n1 2
run 50ms
cut n1 / n2 n3 n4 n5
submit n1
run 1s
crash n5
run 100ms
heal
start n5
run 500ms
expect leader n3
";

/// All nodes lose their disks, which breaks the guarantees of Raft.
const LOST: &str = "cluster 3
timeout n1
run 100ms
submit n1 3
run 20ms
lose n1
lose n2
lose n3
start n1
start n2
start n3
timeout n2
run 2s
";

/// A console that shows a simulation, without a terminal.
pub(super) struct Console {
    pub(super) model: Model,
    batches: mpsc::Receiver<SimulationBatch>,
}

impl Console {
    pub(super) fn new(simulation: Simulation) -> Console {
        let mut batches = crate::io::simulator::start(&simulation).unwrap();
        let mut model = Headless::watching(None, &ConsoleArgs::default()).model;
        let first = batches.blocking_recv().unwrap();
        playback::open_simulation(&mut model, simulation, first);
        Console { model, batches }
    }

    /// Types a text; a line feed is Enter.
    pub(super) fn type_keys(&mut self, text: &str) {
        for key in text.chars() {
            let code = if key == '\n' { KeyCode::Enter } else { KeyCode::Char(key) };
            self.tell(0, Body::Key(KeyEvent::new(code, KeyModifiers::NONE)));
        }
    }

    /// Advances the clock of the console.
    pub(super) fn advance(&mut self, ms: u64) {
        self.tell(ms, Body::Tick);
    }

    /// Sends a message and waits until the simulation has reached the time that the model needs.
    pub(super) fn tell(&mut self, after_ms: u64, body: Body) {
        let Time { run_ms, unix_ms } = self.model.now;
        let at = Time { run_ms: run_ms + after_ms, unix_ms: unix_ms + after_ms };
        update(&mut self.model, Msg { at, body });
        while playback::needs_simulation(&self.model) {
            let Some(batch) = self.batches.blocking_recv() else { return };
            update(&mut self.model, Msg { at, body: Body::SimulationBatch(Box::new(batch)) });
        }
    }
}

fn open(text: &str) -> Console {
    let scenario = Scenario::parse(text).unwrap();
    Console::new(simulation::of_scenario(scenario, 7, "raftdeck sim a.scn --seed 7".into()))
}

/// The shown time and the simulated time, in milliseconds.
fn times(console: &Console) -> (u64, u64) {
    let Source::Simulation(run) = &console.model.source else { panic!("not a simulation") };
    (console.model.shown().now.run_ms, run.upto_ms)
}

fn lines(console: &Console) -> Vec<String> {
    console
        .model
        .shown()
        .filtered_events(console.model.shows_all_events, None)
        .into_iter()
        .map(|line| line.text)
        .collect()
}

fn toast(console: &Console) -> (Tone, &str) {
    console.model.toast.as_ref().map_or((Tone::Plain, ""), |toast| (toast.tone, &toast.text))
}

fn leader(console: &Console) -> Option<u64> {
    let world = console.model.shown();
    world.overview().leader.and_then(|slot| world.node(slot)?.id).map(|id| id.0)
}

#[test]
fn a_simulation_is_paused_at_its_start() {
    let mut console = open(CUT);
    console.advance(60_000);
    assert_eq!(times(&console), (0, 0));
    assert_eq!(lines(&console), ["# A leader that is cut off.", "cluster 5"]);
    assert_eq!(console.model.shown().live(), 5);
}

#[test]
fn keys_and_commands_move_the_simulation_to_a_time() {
    let mut console = open(CUT);
    console.type_keys(".");
    assert_eq!(times(&console).0, 100);
    assert!(times(&console).1 < 120, "the simulation runs no further than needed: {:?}", times(&console));
    assert_eq!(leader(&console), Some(1));
    console.type_keys(",");
    assert_eq!((times(&console).0, leader(&console)), (0, None));
    console.type_keys(":until 0.4\n");
    assert_eq!(times(&console).0, 400);
    console.type_keys(":at 00:00:01\n");
    assert_eq!(times(&console).0, 1_000);
    console.type_keys(":at 00:00:00.100\n");
    assert_eq!((times(&console).0, leader(&console)), (100, Some(1)));
    console.type_keys("L");
    assert_eq!((times(&console).0, lines(&console).last().unwrap().contains("over")), (times(&console).1, false));
    console.type_keys("L");
    assert_eq!(times(&console), (1_750, 1_750), "a second `L` runs to the end");
}

#[test]
fn a_step_adds_one_line_to_the_list() {
    let mut console = open(CUT);
    console.type_keys("]]");
    assert_eq!(
        lines(&console).last().unwrap(),
        "n1 checks if it could win an election (pre-vote for term 1): no leader heard for 420 ms"
    );
    let before = lines(&console).len();
    console.model.focus = crate::model::view::Pane::Events;
    console.type_keys("e");
    for more in 1..=4 {
        console.type_keys("]");
        assert_eq!(lines(&console).len(), before + more, "{:?}", lines(&console));
    }
    assert_eq!(lines(&console).last().unwrap(), "n4 would vote for n1 in term 1");
}

#[test]
fn until_stops_at_the_next_event_of_its_kind() {
    let mut console = open(CUT);
    let mut to = |word: &str| {
        console.type_keys(&format!(":until {word}\n"));
        (times(&console).0, lines(&console).last().unwrap().clone(), leader(&console))
    };
    let (at, line, leads) = to("election");
    assert_eq!((at, line.as_str(), leads), (1, "n1 starts an election for term 1: 5 pre-votes", None));
    let (at, line, leads) = to("leader");
    assert_eq!((at, line.as_str()), (2, "n1 becomes leader of term 1: 3 votes"));
    assert_eq!(leads, Some(1), "the status matches the observation");
    let (at, _, leads) = to("commit");
    assert_eq!((at, leads), (3, Some(1)));
    let (at, line, leads) = to("fault");
    assert_eq!((at, line.as_str(), leads), (150, "> cut n1 / n2 n3 n4 n5", Some(1)));
    console.type_keys("[");
    let before = lines(&console).len();
    console.type_keys("[");
    assert!(lines(&console).len() < before, "each step back removes a line");
    let mut to = |word: &str| {
        console.type_keys(&format!(":until {word}\n"));
        (times(&console).0, lines(&console).last().unwrap().clone(), leader(&console))
    };
    to("fault");
    let (at, line, _) = to("leader");
    assert!((400..800).contains(&at) && line.contains("n3 wins term 2"), "{at} {line}");
    assert_eq!(to("fault").1, "> crash n5");
    assert_eq!(to("event").1, "> run 100ms");
    to("fault");
    let over = "the scenario is over: no invariant was broken, and its expectation held";
    assert_eq!(toast(&console), (Tone::Good, &*format!("{over}; no fault came")));
    assert_eq!(times(&console), (1_750, 1_750));
    console.type_keys(":until fault\n");
    assert_eq!(toast(&console).1, format!("{over}; no later fault"));
    console.type_keys("{");
    assert!(times(&console).0 < 1_750, "playback can go back");
    console.type_keys(":until soon\n");
    assert!(toast(&console).1.starts_with("\"soon\" is unknown"));
}

#[test]
fn a_played_simulation_follows_the_clock_to_its_end() {
    let mut console = open(CUT);
    console.type_keys("p");
    for _ in 0..10 {
        console.advance(33);
    }
    assert!((290..=330).contains(&times(&console).0), "{:?}", times(&console));
    assert!(times(&console).1 <= times(&console).0 + 80, "{:?}", times(&console));
    console.type_keys("p");
    let at = times(&console).0;
    console.advance(5_000);
    assert_eq!(times(&console).0, at, "paused");
    console.type_keys("p+++");
    for _ in 0..10 {
        console.advance(33);
    }
    assert_eq!(times(&console), (1_750, 1_750));
    assert!(!console.model.playing());
    assert_eq!(toast(&console).0, Tone::Good);
}

#[test]
fn a_violation_is_shown_with_the_command_that_repeats_it() {
    let mut console = open(LOST);
    console.type_keys(":until violation\n");
    assert_eq!(console.model.shown().checks.broken, ["both n1 and n2 lead term 1"], "the console detects it, too");
    console.type_keys("L");
    assert_eq!(toast(&console), (Tone::Bad, "BROKEN: run 2s: two leaders in T1: n1 and n2"));
    let lines = lines(&console);
    let last = lines.last_chunk::<2>().unwrap();
    assert_eq!(last, &["BROKEN: run 2s: two leaders in T1: n1 and n2", "again: raftdeck sim a.scn --seed 7"]);
    let mut console = open("cluster 1\nrun 10ms\nexpect leader n1\nrun 10ms\n");
    console.type_keys("L");
    assert_eq!(toast(&console), (Tone::Bad, "BROKEN: expect leader n1: there is no leader"));
    assert!(console.model.shown().checks.broken[0].starts_with("expect leader n1"));
}

#[test]
fn a_simulation_refuses_faults_of_the_operator() {
    let mut console = open(CUT);
    for key in ["K", "x", "H", "r", "s"] {
        console.type_keys(key);
        assert!(
            toast(&console).1.ends_with("a simulation takes its faults from its scenario"),
            "{key}: {:?}",
            toast(&console)
        );
        assert!(console.model.dialog.is_none(), "{key}");
    }
}

#[test]
fn a_recording_of_a_seed_shows_its_faults() {
    let options = SwarmOptions { seconds: 2, nodes: Some(3), groups: 1, only: None, transcript: false };
    let mut console = Console::new(simulation::of_seed(3, options, String::new()));
    assert!(lines(&console)[0].starts_with("# seed 3: 3 nodes, faults: "));
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("a.jsonl");
    let mut writer = Writer::begin(&file, &console.model.live, &console.model.history).unwrap();
    console.type_keys(":until fault\n");
    assert!(lines(&console).iter().any(|line| line.starts_with("> fault ")));
    console.type_keys(":until end\n");
    assert!(toast(&console).1.starts_with("the seed is over: no invariant was broken"), "{:?}", toast(&console));
    writer.follow(&console.model.history).unwrap();
    let records = raftdeck_cluster::history::recording::read(&file).unwrap();
    let (_, world) = raftdeck_cluster::history::facts::History::of_records(records.into_iter());
    let actions = |world: &raftdeck_cluster::world::World| -> Vec<String> {
        let lines = world.filtered_events(false, None).into_iter().map(|line| line.text);
        lines.filter(|line| line.starts_with("> ")).collect()
    };
    assert_eq!(actions(&world), actions(&console.model.live));
}

#[test]
fn screens() {
    let mut cut = open(CUT);
    cut.type_keys(":until fault\n:until leader\n");
    let mut down = open(CUT);
    down.type_keys(":until fault\n:until fault\n.");
    let mut lost = open(LOST);
    lost.type_keys("L");
    let jobs = "submit n1 10\nrun 100ms\n".repeat(10);
    let scenario = format!("cluster 50\ntimeout n1\nrun 100ms\n{jobs}expect leader n1\n");
    let scenario = Scenario::parse(&scenario).unwrap();
    let mut fifty = Console::new(simulation::of_scenario(scenario, 1, String::new()));
    fifty.type_keys(":until 0.5\n");
    fifty.model.toast = None;
    for (width, height) in [(80, 24), (120, 40)] {
        let states = [
            ("start", &open(CUT)),
            ("the next leader", &cut),
            ("one is down", &down),
            ("broken", &lost),
            ("fifty nodes", &fifty),
        ];
        let screens = states.map(|(state, console)| format!("== {state}\n{}", text(&console.model, width, height)));
        snapshot(&format!("simulated_{width}x{height}"), &screens.concat());
    }
}
