//! Tests the clock of a slow-motion cluster: who may set it, and how keys, captions and lessons affect it.

use std::collections::BTreeSet;

use crossterm::event::KeyCode;
use raftdeck_cluster::world::calls::{Outcome, Request as Call};
use raftdeck_cluster::world::fact::Slot;
use raftdeck_cluster::world::{fact::NodeMsg, log::entries::EntryId};
use raftdeck_scenario::{action::ActionKind, lesson::Lesson, part::LessonLine};
use raftdeck_shared::{
    ids::{Index, Term},
    wire::{
        ClusterClock, EntryPurpose, EntrySummary, Learner, Membership, MembershipChanged, MessageKind, NodeStarted,
        NodeStatus, Observation, SentMessage, observation::What,
    },
};
use raftdeck_types::Role;

use super::fixture::{TestConsole, status, toast};
use crate::{
    model::{
        lesson::{LessonState, RunnerReport},
        msg::{Body, CommandId, Effect},
    },
    update::clock,
};

/// The status of a node of a throwaway cluster in slow motion with faults enabled.
fn slow_status(id: u64) -> NodeStatus {
    NodeStatus { message_delay_ms: 400, clock: Some(ClusterClock::default()), throwaway: true, ..status(id) }
}

fn with_clock(clock: Option<ClusterClock>) -> TestConsole {
    let mut console = TestConsole::new(5);
    for id in 1..=5 {
        console.snapshot(NodeStatus { clock, ..slow_status(id) });
    }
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

    console.set_throwaway(false);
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
    console.model.live.set_local(true);
    let footer = console.draw(80, 24).lines().last().unwrap().to_owned();
    assert!(footer.starts_with(" p stop time  ] step  K kill  x cut  J job  s submit"), "{footer}");
    console.keys("?");
    let help = console.draw(80, 24);
    for label in ["p", "]", "K r", "x H", "J s", "space", "- +", "i", "v", "c", ":"] {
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
    assert!(console.draw(80, 24).contains("▶■n1 "));
}

/// Returns the calls that these effects send, each with its address.
fn register_calls(effects: Vec<Effect>) -> Vec<(String, Call)> {
    let call = |effect| match effect {
        Effect::Register { api, call, .. } => Some((api, call)),
        _ => None,
    };
    effects.into_iter().filter_map(call).collect()
}

fn done(x: &str, revision: i64) -> Outcome {
    Outcome::Done { x: Some(x.into()), revision }
}

/// Returns the text of each call's box.
fn drawn_calls(console: &mut TestConsole) -> Vec<String> {
    console.draw(120, 40);
    let screen = super::screens::buffer(&console.model, 120, 40);
    let text = |area: &ratatui::layout::Rect| String::from_iter(area.positions().map(|cell| screen[cell].symbol()));
    let boxes = console.model.last_frame.calls.iter();
    boxes.map(|(area, _)| Vec::from_iter(text(area).split_whitespace()).join(" ")).collect()
}

#[test]
fn a_read_is_stale_only_if_it_misses_a_write_that_was_done_before_it() {
    let mut console = slow_motion();
    console.keys("wa");
    console.tell(Body::Register(CommandId(1), done("1", 8)));
    console.keys("a");
    for (id, outcome) in [(2, done("0", 7)), (3, Outcome::Refused("no".into())), (4, done("0", 7)), (5, done("1", 8))] {
        console.tell(Body::Register(CommandId(id), outcome));
    }
    let calls = ["local read at n1 ✓ x=0", "read at n1 ✗ refused", "local read at n1 ! x=0, stale", "read at n1 ✓ x=1"];
    assert_eq!(drawn_calls(&mut console)[1..], calls);
}

#[test]
fn a_narrow_caption_tells_of_a_stale_read() {
    let mut console = slow_motion();
    console.keys("w");
    console.tell(Body::Register(CommandId(1), done("1", 8)));
    console.keys("a");
    console.tell(Body::Register(CommandId(2), done("0", 7)));
    let screen = console.draw(80, 24);
    assert!(screen.contains("A local read gave the stale x=0;"), "{screen}");
}

#[test]
fn captions_tell_each_step_of_a_change_of_members() {
    let (four, five) = (vec![1, 2, 3, 4], vec![1, 2, 3, 4, 5]);
    let learners = vec![Learner { node: 5, promote: true, ..Learner::default() }];
    let steps = [
        (Membership { voters: four.clone(), learners, ..Default::default() }, "n5 is a learner"),
        (Membership { voters: five.clone(), outgoing: four, ..Default::default() }, "While n5 joins"),
        (Membership { voters: five, ..Default::default() }, "complete: a commit now needs 3 of 5 voters"),
    ];
    let mut console = slow_motion();
    for ((membership, words), seq) in steps.into_iter().zip(1..) {
        let membership = Some(membership);
        for id in 1..=5 {
            console.status(NodeStatus { membership: membership.clone(), ..slow_status(id) });
        }
        let what = Some(What::MembershipChanged(Box::new(MembershipChanged { index: seq, membership })));
        console.observe(Observation { node: 2, seq, at_ms: console.at().unix_ms, what, ..Default::default() });
        let world = &console.model.live;
        let caption = world.caption(&world.overview()).text;
        assert!(caption.contains(words), "{caption}");
    }
}

#[test]
fn a_leader_counts_the_confirmations_of_a_read() {
    let mut console = slow_motion();
    console.keys("a");
    console.status(NodeStatus { read_confirmed_by: vec![2, 4], ..slow_status(2) });
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = console.draw(width, height);
        assert!(screen.contains("●●○ 2 of 3"), "{screen}");
    }
}

#[test]
fn a_step_ends_when_its_messages_are_in_mid_flight() {
    let mut console = slow_motion();
    console.keys("p]");
    let at_ms = console.at().unix_ms;
    let what = Some(What::TransferStarted(raftdeck_shared::wire::TransferStarted { target: 1, ..Default::default() }));
    console.observe(Observation { node: 2, seq: 1, at_ms, what, ..Default::default() });
    let kind = MessageKind::TimeoutNow.into();
    console.node(2, NodeMsg::Sent(SentMessage { at_ms, from: 2, to: 1, kind, delay_ms: 400, ..Default::default() }));
    assert_eq!(wait(&mut console, 100), None);
    assert_eq!(wait(&mut console, 100), Some(0));
}

#[test]
fn the_console_reconnects_as_soon_as_a_peer_has_found_a_lost_node() {
    let mut console = slow_motion();
    console.lose(5);
    for (seq, peer) in [(1, 4), (2, 5)] {
        let what = Some(What::PeerConnected(raftdeck_shared::wire::PeerConnected { peer }));
        let seen = Observation { node: 1, seq, what, ..Default::default() };
        let effects = console.tell(Body::Node(Slot(0), NodeMsg::Observed(seen.into())));
        assert_eq!(effects.contains(&Effect::Reconnect), peer == 5);
    }
}

#[test]
fn a_demo_has_the_mouse_and_a_second_click_marks_a_card() {
    assert_eq!(TestConsole::healthy().model.mouse, None);
    let mut console = slow_motion();
    assert_eq!(console.model.mouse, Some(true));
    let (card, slot) = console.model.last_frame.cards[3];
    for marked in [vec![], vec![slot], vec![]] {
        console.tell(Body::Click(card.x, card.y));
        assert_eq!(Vec::from_iter(console.model.marked.iter().copied()), marked);
    }
}

#[test]
fn x_is_written_and_read_on_the_selected_node_of_any_cluster_with_a_clock() {
    assert_eq!(register_calls(with_clock(None).keys("wa")), []);
    let mut console = slow_motion();
    console.set_throwaway(false);
    let to_n1 = |call| ("127.0.0.1:7101".to_owned(), call);
    assert_eq!(register_calls(console.keys("ww")), [Call::Write(1), Call::Write(2)].map(to_n1));
    console.tell(Body::Register(CommandId(1), done("1", 1)));
    assert_eq!(drawn_calls(&mut console), ["write x=1 at n1 ✓ done", "write x=2 at n1 ○ waiting for a majority"]);

    // Only the node knows whether it can reach a leader.
    console.status(NodeStatus { leader: 0, ..slow_status(1) });
    let calls = [Call::Write(3), Call::LocalRead, Call::Read];
    assert_eq!(register_calls(console.keys("wa")), calls.map(to_n1));

    console.model.read_only = true;
    assert_eq!(register_calls(console.keys("w")), []);
}

#[test]
fn the_values_of_x_come_from_the_nodes() {
    let mut console = slow_motion();
    let write = |index, x: Option<&str>| EntrySummary {
        index,
        term: 7,
        purpose: EntryPurpose::Keys.into(),
        x: x.map(str::to_owned),
        ..EntrySummary::default()
    };
    let entries = vec![write(1841, None), write(1842, Some("4\x1b1")), write(1843, Some("42"))];
    console.status(NodeStatus { entries, ..slow_status(2) });
    console.status(NodeStatus { x: Some("40".into()), ..slow_status(1) });
    let name = |index| console.model.live.entries.value(EntryId { term: Term(7), index: Index(index) }).unwrap();
    assert_eq!([name(1841), name(1843)], ["write", "x=42"]);
    assert!(!name(1842).contains('\x1b'));
    assert!(console.draw(80, 24).contains("x=40"));
    assert_eq!(register_calls(console.keys("w"))[0].1, Call::Write(43));
}

#[test]
fn a_lesson_shows_the_answer_to_a_write_and_can_be_restarted() {
    let mut console = slow_motion();
    let lesson = Lesson::parse("title One\ncluster 5 slow-motion\nstep One\nsay First.\n").unwrap();
    console.model.lesson = Some(Box::new(LessonState::new(&lesson)));
    console.tell(Body::Lesson(RunnerReport::LessonLine(LessonLine::Say("Look.".into()))));
    console.tell(Body::Lesson(RunnerReport::Ready));
    assert_eq!(register_calls(console.keys("xw")).len(), 1);
    console.tell(Body::Register(CommandId(1), done("1", 1)));
    assert!(console.draw(80, 24).contains("write x=1 at n1: done"));
    assert!(console.model.lesson.unwrap().is_altered);
}

#[test]
fn a_request_that_waits_for_the_stopped_clock_says_so() {
    let mut console = slow_motion();
    console.keys("pw");
    assert!(console.draw(80, 24).contains("time is stopped; p lets it run"));

    console.enter("submit echo hello");
    console.keys("yv");
    wait(&mut console, 1_000);
    assert_eq!(toast(&console), "submit echo waits while time is stopped; p lets it run");
    console.model.toast = None;
    wait(&mut console, 1_000);
    assert_eq!(console.model.toast, None);
}

#[test]
fn a_preview_that_waits_for_the_stopped_clock_can_let_it_run() {
    let mut console = slow_motion();
    console.keys("p");
    console.enter("remove n5");
    assert!(console.draw(80, 24).contains("the preview waits while time is stopped; p lets it run"));
    assert_eq!(speed(&console.keys("p")), Some(100));
    assert!(console.model.dialog.is_some());
}
