//! Tests the clock of a slow-motion cluster: who may set it, and how keys, captions and lessons affect it.

use std::{collections::BTreeSet, sync::Arc};

use crossterm::event::KeyCode;
use raftdeck_admin::keys::register::Call;
use raftdeck_cluster::world::fact::{NodeMsg, Slot};
use raftdeck_scenario::{action::ActionKind, lesson::Lesson, part::LessonLine};
use raftdeck_shared::wire::{
    ClusterClock, KeyRow, KeysSummary, MessageKind, NodeStarted, NodeStatus, Observation, SentMessage,
    observation::What,
};
use raftdeck_types::Role;

use super::fixture::{TestConsole, status};
use crate::{
    model::{
        lesson::{LessonState, RunnerReport},
        msg::{Body, CommandId, Effect},
        register::Register,
    },
    update::clock,
};

fn with_clock(clock: Option<ClusterClock>) -> TestConsole {
    let mut console = TestConsole::new(5);
    for id in 1..=5 {
        console.snapshot(NodeStatus { message_delay_ms: 400, clock, ..status(id) });
    }
    console.model.is_throwaway = true;
    console.tell(Body::Tick);
    console.draw(80, 24);
    console
}

fn slow_motion() -> TestConsole {
    with_clock(Some(ClusterClock::default()))
}

/// Returns the last speed that these effects set.
fn speed(effects: &[Effect]) -> Option<u32> {
    effects.iter().rev().find_map(|effect| match effect {
        Effect::SetClock(setting) => Some(setting.speed_percent),
        _ => None,
    })
}

fn wait(console: &mut TestConsole, ms: u64) -> Option<u32> {
    console.run_ms += ms;
    speed(&console.tell(Body::Tick))
}

#[test]
fn a_stop_is_renewed_and_a_message_waits_until_it_is_dropped() {
    let mut console = slow_motion();
    let kind = MessageKind::Append.into();
    let message =
        SentMessage { at_ms: console.at().unix_ms, from: 2, to: 1, kind, delay_ms: 400, ..Default::default() };
    console.node(2, NodeMsg::Sent(message));
    wait(&mut console, 100);
    assert_eq!(speed(&console.keys("p")), Some(0));
    for _ in 0..180 {
        assert_eq!(wait(&mut console, 1_000), Some(0));
    }
    assert_eq!(console.model.live.age_ms(message.at_ms), 100);
    console.draw(80, 24);
    assert!(console.keys("id").contains(&Effect::DropMessage { api: "127.0.0.1:7102".into(), message }));
    console.node(2, NodeMsg::Sent(SentMessage { lost: true, ..message }));
    assert!(matches!(console.model.flights()[..], [flight] if flight.is_lost));
    assert_eq!(speed(&console.keys("-p")), Some(50));
    assert_eq!(clock::release(&mut console.model).map(|setting| setting.speed_percent), Some(100));
}

#[test]
fn without_a_clock_or_the_right_to_set_it_only_the_screen_pauses() {
    let mut consoles = [with_clock(None), slow_motion(), slow_motion()];
    consoles[1].model.read_only = true;
    consoles[2].model.user = Some(("olga".into(), vec![Role::Operator]));
    for mut console in consoles {
        console.lose(5);
        assert_eq!(wait(&mut console, 100), None);
        assert_eq!(speed(&console.keys("p-]")), None);
        assert!(console.model.playback.is_some());
    }
}

#[test]
fn a_step_ends_at_the_next_sentence_or_after_a_quiet_time() {
    let mut console = slow_motion();
    assert_eq!(speed(&console.keys("p]")), Some(100));
    assert_eq!(wait(&mut console, 3_000), None);
    restart(&mut console, 5);
    assert_eq!(wait(&mut console, 50), Some(0));
    assert_eq!(speed(&console.keys("]")), Some(100));
    assert_eq!(wait(&mut console, 8_000), Some(0));
}

/// Restarts a node, which causes a new caption.
fn restart(console: &mut TestConsole, node: u64) {
    let what = Some(What::NodeStarted(NodeStarted {}));
    console.observe(Observation { node, seq: 1, at_ms: console.at().unix_ms, what, ..Default::default() });
}

#[test]
fn time_slows_down_for_a_sentence_and_waits_if_the_next_one_is_early() {
    let mut console = slow_motion();
    restart(&mut console, 5);
    assert_eq!(wait(&mut console, 50), Some(12));
    wait(&mut console, 1_000);
    restart(&mut console, 4);
    assert_eq!(wait(&mut console, 50), Some(0));
    assert!(console.draw(80, 24).contains("n5 starts as a follower"));
    assert_eq!(wait(&mut console, 1_200), Some(12));
    assert!(console.draw(80, 24).contains("n4 starts as a follower"));
    assert_eq!(wait(&mut console, 2_200), Some(100));

    console.model.is_throwaway = false;
    restart(&mut console, 3);
    assert_eq!(wait(&mut console, 50), None, "a cluster that may serve workers keeps its speed");
}

#[test]
fn the_stop_of_another_console_holds_until_a_key_ends_it() {
    let mut console = slow_motion();
    let clock = Some(ClusterClock::default().continued(console.at().unix_ms, 0));
    console.status(NodeStatus { clock, ..status(1) });
    restart(&mut console, 5);
    assert_eq!(wait(&mut console, 1_000), None);
    assert_eq!(clock::release(&mut console.model), None);
    assert_eq!(speed(&console.keys("p")), Some(100));
}

#[test]
fn time_stands_while_a_page_of_a_lesson_is_read() {
    let mut console = slow_motion();
    let lesson = Lesson::parse("title One\ncluster 5 slow-motion\nstep One\nsay First.\n").unwrap();
    console.model.lesson = Some(Box::new(LessonState::new(&lesson)));
    for _ in 0..2 {
        assert_eq!(
            speed(&console.tell(Body::Lesson(RunnerReport::LessonLine(LessonLine::Say("Look.".into()))))),
            Some(0)
        );
        assert!(console.model.playback.is_none(), "the page is about the present");
        console.tell(Body::Lesson(RunnerReport::Ready));
        console.keys(" ");
        assert_eq!(
            speed(&console.tell(Body::Lesson(RunnerReport::CommandStarted("crash n2".into(), ActionKind::Kill)))),
            Some(100)
        );
    }
}

#[test]
fn a_small_step_and_a_clicker_run_the_clock_and_stay_in_the_present() {
    let mut console = slow_motion();
    assert_eq!(speed(&console.keys("p.")), Some(100));
    assert_eq!(wait(&mut console, 110), Some(0));
    assert_eq!(speed(&console.press(KeyCode::PageDown)), Some(100));
    assert_eq!(wait(&mut console, 3_000), None);
    restart(&mut console, 5);
    assert_eq!(wait(&mut console, 50), Some(0));
    assert!(console.model.playback.is_none());

    console.press(KeyCode::PageUp);
    assert!(console.model.playback.is_some());
    while console.model.playback.is_some() {
        assert_eq!(speed(&console.press(KeyCode::PageDown)), None);
        console.run_ms += 1;
        assert!(console.run_ms < 3_200, "the clicker does not return to the present");
    }
}

#[test]
fn the_help_has_every_key_of_the_footer_and_those_of_the_clock() {
    let mut console = slow_motion();
    let footer = console.draw(80, 24).lines().last().unwrap().to_owned();
    assert!(footer.starts_with(" p stop time   ] step   K kill   x cut   s submit"), "{footer}");
    console.keys("?");
    let help = console.draw(80, 24);
    for label in ["p", "]", "K r", "x H", "s", "space", "- +", "i", "v", "c", ":"] {
        assert!(help.contains(&format!("│ {label}  ")), "{label}:\n{help}");
    }
    assert!(help.contains("without a majority"), "{help}");
}

#[test]
fn a_throwaway_cluster_does_not_wait_for_a_submit_that_the_stopped_clock_holds() {
    let mut console = slow_motion();
    console.keys("ps");
    assert!(!console.model.pending.is_empty());
    assert!(console.keys("q").contains(&Effect::Quit));
}

#[test]
fn arrows_select_the_neighbour_in_their_direction_and_reach_every_card() {
    const ARROWS: [KeyCode; 4] = [KeyCode::Left, KeyCode::Right, KeyCode::Up, KeyCode::Down];
    for (columns, rows) in [(80, 24), (120, 40), (200, 60)] {
        for nodes in 1..=9 {
            let mut console = TestConsole::new(nodes);
            for id in 1..=nodes {
                console.snapshot(NodeStatus { message_delay_ms: 400, voters: (1..=nodes).collect(), ..status(id) });
            }
            console.draw(columns, rows);
            assert_eq!(console.model.last_frame.cards.len(), nodes as usize);
            let mut after = |from: usize, arrow| {
                console.model.cursor = from;
                console.press(arrow);
                console.model.cursor
            };
            if nodes == 5 {
                assert_eq!([after(3, KeyCode::Right), after(2, KeyCode::Up), after(4, KeyCode::Down)], [2, 1, 3]);
            }
            let mut reached = BTreeSet::from([0]);
            for _ in 0..nodes {
                for from in reached.clone() {
                    reached.extend(ARROWS.map(|arrow| after(from, arrow)));
                }
            }
            assert_eq!(reached.len(), nodes as usize, "{nodes} nodes at {columns}x{rows}");
        }
    }
}

#[test]
fn a_marked_card_keeps_the_cursor() {
    let mut console = slow_motion();
    console.keys(" ");
    assert!(console.draw(80, 24).contains("▶ ■n1 "));
}

#[test]
fn only_the_slow_demo_writes_x_and_shows_its_value() {
    let keys = vec![KeyRow { key: "x".into(), value: "41".into(), ..KeyRow::default() }];
    let summary = Some(Ok(Arc::new(KeysSummary { keys, ..KeysSummary::default() })));
    let mut console = slow_motion();
    console.tell(Body::Keys(Slot(0), summary));
    assert!(!console.keys("wa").iter().any(|effect| matches!(effect, Effect::Register { .. })));
    assert_eq!(console.model.key_poll_interval(), None);
    assert!(!console.draw(80, 24).contains("x=41"));

    console.model.register = Some(Register::default());
    assert!(console.draw(80, 24).contains("x=41"));
    let writes = Vec::from_iter(console.keys("ww").into_iter().filter_map(|effect| match effect {
        Effect::Register { api, call, .. } => Some((api, call)),
        _ => None,
    }));
    assert_eq!(writes, [1, 2].map(|value| ("127.0.0.1:7102".to_owned(), Call::Write(value))));
    assert!(console.draw(80, 24).contains("Write x=2 to n2 (which n1 follows): waiting for a majority."));

    console.tell(Body::Register(CommandId(1), Call::Write(1), Ok(Some("1".into()))));
    let screen = console.draw(80, 24);
    assert!(
        screen.contains("x=2 to n2 (which n1 follows): waiting")
            && screen.contains("x=1 to n2 (which n1 follows): committed")
    );

    console.status(NodeStatus { leader: 0, ..status(1) });
    assert!(!console.keys("w").iter().any(|effect| matches!(effect, Effect::Register { .. })));
    assert!(console.draw(80, 24).contains("Write x=3 to n1: refused, it knows no leader."));

    console.status(status(1));
    console.model.read_only = true;
    assert!(!console.keys("w").iter().any(|effect| matches!(effect, Effect::Register { .. })));
}
