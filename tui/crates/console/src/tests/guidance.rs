//! Tests how a newcomer finds their way: the bar, the help, toasts, and a demo without confirmations.

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use raftdeck_cluster::world::{
    fact::Slot,
    submit_step::{Step, SubmitOutcome},
};
use raftdeck_shared::{faults::UNTIL_HEALED, wire};

use super::fixture::{TestConsole, acts, cut, run, split, status, toast};
use crate::{
    lists,
    model::{
        msg::{Body, CommandId, Effect},
        section::{SECTIONS, Tab},
        view::View,
    },
};

const VIEW_KEYS: &str = "13456789U!";

#[test]
fn each_view_keeps_its_key_and_is_a_tab_of_one_section() {
    for (key, view) in VIEW_KEYS.chars().zip(View::ALL) {
        let mut console = TestConsole::healthy();
        console.press(KeyCode::Char(key));
        assert_eq!(console.model.tab(), Tab::View(view));
        assert_eq!(SECTIONS.iter().filter(|section| section.tabs.contains(&Tab::View(view))).count(), 1);
        assert!(console.draw(80, 24).contains(" 1 Overview  2 Raft  3 History  4 Jobs  5 Queues, keys "));

        console.keys("v");
        assert_eq!(console.model.tab(), Tab::Picture, "from {view:?}");
        console.keys("1");
        assert!(console.model.is_overview());
        console.keys("2");
        assert_eq!(console.model.tab(), Tab::Picture);
    }
}

#[test]
fn every_view_is_reached_with_the_keys_that_the_bar_shows() {
    let mut console = TestConsole::healthy();
    let mut reached = Vec::new();
    for (key, section) in ('1'..).zip(&SECTIONS) {
        assert!(console.draw(80, 24).contains(&format!(" {key} {}", section.title)));
        console.press(KeyCode::Char(key));
        for tab in section.tabs {
            assert_eq!(console.model.tab(), *tab);
            reached.push(*tab);
            assert_eq!(console.draw(80, 24).contains("V views"), section.tabs.len() > 1, "{tab:?}");
            console.keys("V");
        }
        assert_eq!(console.model.tab(), section.tabs[0]);
    }
    assert!(View::ALL.into_iter().all(|view| reached.contains(&Tab::View(view))));
    for tab in reached {
        console.enter(tab.name());
        assert_eq!(console.model.tab(), tab);
    }
}

#[test]
fn each_section_opens_by_its_title() {
    let mut console = TestConsole::healthy();
    for section in SECTIONS.iter().rev() {
        console.enter(section.title);
        assert_eq!(console.model.tab().section(), section);
    }
}

#[test]
fn each_list_opens_by_name_and_its_help_is_whole_on_a_small_screen() {
    for list in lists::ALL {
        let mut console = TestConsole::healthy();
        console.enter(list.name);
        assert_eq!(console.model.list(), Some(*list));
        console.keys("?");
        let screen = console.draw(80, 24);
        assert!(screen.contains("the text is cut here"), "{screen}");
    }
}

#[test]
fn the_help_of_the_cluster_view_ends_with_its_legend_on_a_small_screen() {
    for (keys, last_line) in [("?", "their jobs may be retried"), ("v?", "without a majority")] {
        let mut console = TestConsole::healthy();
        console.keys(keys);
        let screen = console.draw(80, 24);
        assert!(screen.contains("from the others") && screen.contains(last_line), "{screen}");
    }
}

#[test]
fn the_search_of_the_help_knows_ordinary_words() {
    for (word, name) in [("partition", " cut "), ("crash", " kill "), ("search", " filter "), ("color", " theme ")] {
        let mut console = TestConsole::healthy();
        console.keys(&format!("?{word}"));
        let screen = console.draw(80, 24);
        assert!(screen.lines().nth(3).unwrap().contains(name), "{screen}");
    }
}

#[test]
fn only_a_throwaway_cluster_asks_nothing() {
    // In this cluster, each of the two faults ends the quorum.
    for key in ["K", "x"] {
        for is_throwaway in [false, true] {
            let mut console = split();
            console.set_throwaway(is_throwaway);
            let runs = console.keys(key).iter().any(|effect| matches!(effect, Effect::Run { .. }));
            assert_eq!((runs, console.model.dialog.is_none()), (is_throwaway, is_throwaway), "{key}");
        }
    }
}

#[test]
fn only_the_slow_demo_submits_without_a_form() {
    let mut console = TestConsole::healthy();
    console.set_throwaway(true);
    assert_eq!(acts(console.keys("vs")), []);
    assert!(console.draw(80, 24).contains("Submit a job"));
    console.press(KeyCode::Esc);
    for id in 1..=5 {
        console.status(raftdeck_shared::wire::NodeStatus { message_delay_ms: 400, ..status(id) });
    }
    console.set_throwaway(true);
    console.model.cursor = 0;
    assert_eq!(acts(console.keys("2s")), [run(1, "submit echo hello --node n1")]);
}

#[test]
fn a_closed_form_keeps_its_draft() {
    let mut console = TestConsole::healthy();
    console.keys("sresize");
    console.press(KeyCode::Esc);
    assert!(!console.draw(80, 24).contains("resize"));
    console.keys("s");
    assert!(console.draw(80, 24).contains("resize"));
}

#[test]
fn the_footer_offers_faults_only_if_the_cluster_accepts_them() {
    let mut console = TestConsole::healthy();
    let offers = |console: &mut TestConsole| {
        let screen = console.draw(120, 40);
        ["K kill", "x cut", "H heal", "r restart"].map(|key| screen.lines().last().unwrap().contains(key))
    };
    assert_eq!(offers(&mut console), [true, true, true, false]);
    console.model.live.set_local(true);
    for id in 1..=5 {
        console.status(raftdeck_shared::wire::NodeStatus { faults_enabled: false, ..status(id) });
    }
    assert_eq!(offers(&mut console), [false, false, false, true]);
}

#[test]
fn a_kill_that_failed_does_not_explain_a_dead_node() {
    let mut console = TestConsole::healthy();
    console.keys("Ky");
    console.tell(Body::Done(CommandId(1), Err("no answer".into())));
    console.lose(1);
    let screen = console.draw(120, 40);
    assert!(!screen.contains("you killed it"), "{screen}");
    assert!(!screen.lines().any(|row| row.contains("n1  unreachable") && row.contains("in sync")), "{screen}");
}

#[test]
fn a_held_key_injects_its_fault_once() {
    let mut console = TestConsole::healthy();
    console.set_throwaway(true);
    console.model.marked.insert(Slot(3));
    assert_eq!(acts(console.keys("K")), [run(1, "kill n4")]);
    for pause_ms in [500].into_iter().chain([30; 100]) {
        console.run_ms += pause_ms;
        assert_eq!(acts(console.keys("K")), []);
    }
    console.run_ms += 1_000;
    assert_eq!(acts(console.keys("K")), [run(2, "kill n1")]);
}

#[test]
fn both_layouts_show_the_time_left_of_a_fault_that_ends_by_itself() {
    for layout_keys in ["", "v"] {
        let mut console = TestConsole::healthy();
        console.keys(layout_keys);
        console.status(wire::NodeStatus { faults: vec![wire::Fault { left_ms: 54_000, ..cut(1, 4) }], ..status(1) });
        console.run_ms += 4_000;
        console.tell(Body::Tick);
        let screen = console.draw(80, 24);
        assert!(screen.contains("H heals; 50s left"), "{screen}");

        let lasting = wire::Fault { left_ms: UNTIL_HEALED, ..cut(1, 4) };
        console.status(wire::NodeStatus { faults: vec![lasting], ..status(1) });
        let screen = console.draw(80, 24);
        assert!(screen.contains("H heals") && !screen.contains("s left"), "{screen}");
    }
}

#[test]
fn a_one_way_cut_is_not_drawn_as_a_partition() {
    let mut console = TestConsole::healthy();
    console.keys("v");
    let mut blocked = status(1);
    for peer in &mut blocked.peers {
        peer.set_link(wire::LinkState::Cut);
        let fault = Some(wire::fault_spec::Fault::OneWayCut(wire::OneWayCutFault { peer: peer.node }));
        blocked.faults.push(wire::Fault { spec: Some(wire::FaultSpec { fault }), ..cut(peer.node, peer.node) });
    }
    console.status(blocked);
    console.run_ms += 2_000;
    console.status(status(2));
    let screen = console.draw(80, 24);
    assert!(screen.contains("one-way cut n1 -> n2 n3 n4 n5") && screen.contains("cannot send"), "{screen}");
    assert!(!screen.contains("MINORITY") && !screen.contains("Partition"), "{screen}");
}

#[test]
fn the_remedy_for_an_own_kill_is_a_restart() {
    let mut console = TestConsole::healthy();
    console.keys("Ky");
    console.tell(Body::Done(CommandId(1), Ok("n1 killed".into())));
    console.lose(1);
    assert!(console.draw(120, 40).contains("you killed it"));
    console.model.live.set_local(true);
    assert!(console.draw(80, 24).contains("r restarts it"));
}

#[test]
fn messages_end_with_their_reason() {
    let mut console = TestConsole::healthy();
    console.keys("vpK");
    assert!(toast(&console).contains("press L first"));
    console.keys("L");
    assert_eq!(toast(&console), "");

    console.tell(Body::Submit(CommandId(1), Step::Sent { api: "127.0.0.1:7101".into() }));
    console.tell(Body::Submit(CommandId(1), Step::Ended(SubmitOutcome::Refused("n2 is the leader".into()))));
    assert!(console.draw(80, 24).contains("refused"));
    console.run_ms = 10_000;
    console.tell(Body::Tick);
    assert!(!console.draw(80, 24).contains("refused"));
}

#[test]
fn six_nodes_have_full_cards_and_down_never_moves_up() {
    let mut console = TestConsole::new(6);
    (1..=6).for_each(|id| console.snapshot(wire::NodeStatus { voters: (1..=6).collect(), ..status(id) }));
    console.keys("v");
    let screen = console.draw(80, 24);
    assert!(console.model.last_frame.cards.iter().all(|(card, _)| card.height == 3), "{screen}");
    console.keys("g");
    let mut rows = Vec::new();
    for _ in 0..8 {
        let (card, _) = console.model.last_frame.cards[console.model.cursor];
        rows.push(card.y);
        console.press(KeyCode::Down);
    }
    assert!(rows.is_sorted() && rows[0] < rows[7], "{rows:?}");
}

#[test]
fn escape_and_a_quick_second_key_both_count() {
    let mut console = TestConsole::healthy();
    console.keys("?");
    console.tell(Body::Key(KeyEvent::new(KeyCode::Char('4'), KeyModifiers::ALT)));
    assert_eq!((console.model.dialog, console.model.view), (None, View::Jobs));
}

#[test]
fn a_new_cluster_has_not_lost_its_quorum() {
    let mut console = TestConsole::new(3);
    for id in [1, 2] {
        let role = wire::Role::Follower.into();
        let new =
            wire::NodeStatus { node: id, name: format!("n{id}"), role, voters: vec![1, 2, 3], ..Default::default() };
        console.snapshot(wire::NodeStatus { message_delay_ms: 400, cluster_id: "demo-5".into(), ..new });
    }
    let screen = console.draw(80, 24);
    let header = screen.lines().next().unwrap();
    assert!(header.contains("no leader yet") && !header.contains("LOST"), "{header}");
}
