//! The look of the picture and the logs over simulated runs: nothing covers anything else, and colours and fills tell the truth.

use std::ops::RangeInclusive;

use crossterm::event::KeyCode;
use raftdeck_cluster::world::{
    fact::Slot,
    log::{entries::EntryId, replication::conflicts},
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{self, MessageKind, Role, VoteRefusal, observation::What},
};
use ratatui::{buffer::Buffer, layout::Rect, style::Modifier};

use super::{
    fixture::{TestConsole, UNIX_MS, committed, log, seen, split, status},
    picture::{drawn, in_picture_layout},
    screens::{buffer, text},
};
use crate::{
    io::screenshot,
    model::{Drawn, Hit, Model, msg::Body},
    style::{
        glyphs::ASCII,
        theme::{Fill, Theme},
    },
    update::playback,
    views,
};

/// A small generator, so that a seed gives the same run everywhere.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, range: RangeInclusive<u64>) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        range.start() + (self.0 >> 33) % (range.end() - range.start() + 1)
    }
}

const ACT_MS: u64 = 4_000;
const ACTS: u64 = 6;

/// Returns a run with jobs, elections, crashes, and cuts of every kind.
fn scenario(nodes: u64, dice: &mut Dice) -> String {
    let mut text = format!("cluster {nodes} slow-motion\ntimeout n{}\nrun {ACT_MS}ms\n", dice.roll(1..=nodes));
    for _ in 1..ACTS {
        let one = dice.roll(1..=nodes);
        let other = one % nodes + 1;
        let half = |range: RangeInclusive<u64>| Vec::from_iter(range.map(|id| format!("n{id}"))).join(" ");
        let (act, undo) = match dice.roll(0..=5) {
            _ if nodes == 1 => (String::new(), String::new()),
            0 => (format!("crash n{one}\ntimeout n{other}"), format!("start n{one}")),
            1 => (format!("cut n{one}"), String::new()),
            2 => (format!("cut n{one} -> n{other}"), String::new()),
            3 => (format!("cut {} / {}", half(1..=nodes / 2), half(nodes / 2 + 1..=nodes)), String::new()),
            4 => (format!("timeout n{one} n{other}"), String::new()),
            _ => ("heal".to_owned(), String::new()),
        };
        text += &format!("submit n{other}\n{act}\nrun {ACT_MS}ms\n{undo}\n");
    }
    text
}

#[test]
fn nothing_overlaps_and_all_votes_and_logs_are_true() {
    check_runs(1..=9, 16);
}

#[test]
#[ignore = "more seeds"]
fn nothing_overlaps_with_more_seeds() {
    check_runs(10..=90, 60);
}

fn check_runs(seeds: RangeInclusive<u64>, frames: u64) {
    let [mut partitions, mut votes, mut entries] = [0; 3];
    for seed in seeds {
        let mut dice = Dice(seed);
        let nodes = seed % 9 + 1;
        let mut console = in_picture_layout(&scenario(nodes, &mut dice), seed);
        for frame in 0..frames {
            let step_ms = ACTS * ACT_MS / frames;
            playback::seek(&mut console.model, frame * step_ms + dice.roll(0..=step_ms - 1));
            console.model.toast = None;
            console.model.skin.theme = Theme::ALL[dice.roll(0..=4) as usize];
            let (width, height) = match dice.roll(0..=3) {
                0 | 1 => (80, 24),
                2 => (120, 40),
                _ => (dice.roll(80..=200) as u16, dice.roll(24..=60) as u16),
            };
            let mut screen = Buffer::empty(Rect::new(0, 0, width, height));
            let drawn = views::render(&console.model, screen.area, &mut screen);
            let context = format!("seed {seed}, frame {frame}:\n{}", screenshot::text(&screen));
            assert_eq!(drawn.cards.len() as u64, nodes, "{context}");
            check_overlaps(&drawn, &context);
            votes += check_votes(&console.model, &drawn, &screen, &context);
            check_logs(&console.model, &drawn, &screen, &context);
            partitions += usize::from(context.contains("MINORITY"));
            entries += drawn.entries.len();
        }
    }
    assert!(partitions > 5 && votes > 5 && entries > 500, "{partitions} partitions, {votes} votes, {entries} entries");
}

fn check_overlaps(drawn: &Drawn, context: &str) {
    let cards = drawn.cards.iter().map(|(card, _)| *card);
    let entries = drawn.entries.iter().map(|(entry, ..)| *entry);
    let all = Vec::from_iter(cards.chain(drawn.labels.iter().copied()).chain(entries));
    for (at, one) in all.iter().enumerate() {
        assert!(all[..at].iter().all(|other| !other.intersects(*one)), "{one:?}, {context}");
    }
}

/// Checks that a candidate's card has a mark for each vote, and that each vote on its way is on a link. Returns how many there are.
fn check_votes(model: &Model, drawn: &Drawn, screen: &Buffer, context: &str) -> usize {
    let world = model.shown();
    let mut checked = 0;
    for (card, slot) in drawn.cards.iter().filter(|(card, _)| card.height > 1 && card.width >= 16) {
        let Some(candidate) = world.nodes[slot.0].live_status().filter(|status| status.role() == Role::Candidate)
        else {
            continue;
        };
        let marks = card.positions().filter(|cell| screen[*cell].symbol() == "●").count();
        assert_eq!(marks, world.votes(candidate.id()).len(), "{context}");
        checked += marks;
    }
    for flight in model.flights().iter().filter(|flight| !flight.is_lost && flight.progress < 1.0) {
        let message = flight.message;
        let arrives = world.by_id(NodeId(message.to)).is_some_and(|receiver| receiver.live());
        if message.kind() == MessageKind::Vote && message.refusal() == VoteRefusal::None && arrives {
            let is_drawn = drawn.hits.iter().any(|(_, hit)| matches!(hit, Hit::Message(drawn) if *drawn == message));
            assert!(is_drawn, "{message:?}, {context}");
            checked += 1;
        }
    }
    checked
}

fn looks_like(screen: &Buffer, entry: Rect, model: &Model, term: u64, fill: Fill) -> bool {
    let mut expected = Buffer::empty(Rect::new(0, 0, 1, 1));
    expected.set_style(expected.area, model.skin.entry(term, fill));
    model.skin.finish(&mut expected);
    entry.positions().any(|cell| screen[cell].symbol() != " " && screen[cell].style() == expected[(0, 0)].style())
}

fn check_logs(model: &Model, drawn: &Drawn, screen: &Buffer, context: &str) {
    let world = model.shown();
    let leader = world.leader().map(|slot| &world.nodes[slot.0]);
    for (place, slot, EntryId { term, index }) in drawn.entries.iter().copied() {
        let node = &world.nodes[slot.0];
        let status = node.last_status().unwrap();
        assert_eq!(status.tail.term_at(index), Some(term), "{} at {index}, {context}", node.name);
        let fills: &[Fill] = if leader.is_some_and(|leader| conflicts(node, leader, index)) {
            &[Fill::Conflicting]
        } else if index.0 > status.commit {
            &[Fill::Uncommitted]
        } else {
            &[Fill::Committed, Fill::JustCommitted]
        };
        let is_right = fills.iter().any(|fill| looks_like(screen, place, model, term.0, *fill));
        assert!(is_right, "{} at {index} is not {fills:?}, {context}", node.name);
    }
}

#[test]
fn a_partition_puts_the_majority_left_and_the_leaders_face_to_face() {
    let mut console = split();
    console.keys("v");
    for (width, height) in [(80, 24), (120, 40), (200, 60)] {
        let screen = console.draw(width, height);
        let [n1, n2, n3, n4, _] = [0, 1, 2, 3, 4].map(|at| console.model.last_frame.cards[at].0);
        assert!([n1, n2, n3].iter().all(|card| card.right() < n4.x) && n2.y == n4.y, "{screen}");
        let names = screen.lines().nth(2).unwrap();
        assert!(names.find("MAJORITY").unwrap() < names.find("MINORITY").unwrap(), "{screen}");
    }
    console.draw(120, 40);
    console.model.cursor = 1;
    console.press(KeyCode::Right);
    assert_eq!(console.model.cursor, 3, "the arrow crosses the tear");
}

#[test]
fn cards_slide_for_400_ms_unless_the_screen_is_paused() {
    let mut console = in_picture_layout("cluster 5 slow-motion\nlead n1\nrun 2s\ncut n1\nrun 2s\n", 1);
    let cut_ms = console.model.live.partition_layout.changed_run_ms.unwrap();
    let mut seat_at = |after_ms: i64, is_playing: bool| {
        playback::seek(&mut console.model, cut_ms.saturating_add_signed(after_ms));
        console.model.playback.as_mut().unwrap().playing = is_playing;
        drawn(&console.model, 120, 40).cards[0].0.x
    };
    let [before, halfway, after] = [-100, 200, 400].map(|ms| seat_at(ms, true));
    assert!(before < halfway && halfway < after, "{before} {halfway} {after}");
    assert_eq!([seat_at(0, false), seat_at(1_500, true)], [after; 2]);
}

#[test]
fn a_link_that_is_cut_in_one_direction_says_which() {
    let console =
        in_picture_layout("cluster 5 slow-motion\nlead n3\nrun 2s\ncut n3 -> n1\ncut n2 / n4\nrun 100ms\n", 1);
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = text(&console.model, width, height);
        assert!(screen.contains("✗ n3→n1") && screen.contains("✗ cut") && !screen.contains("MINORITY"), "{screen}");
    }
}

/// Returns the term and the fill with which an entry of a node is drawn on the stage.
fn entry_in_picture_layout(console: &mut TestConsole, run_ms: u64, slot: usize, index: u64) -> (u64, Fill) {
    console.run_ms = run_ms;
    console.tell(Body::Tick);
    let screen = console.draw(120, 40);
    let is_meant = |(_, own, entry): &&(Rect, Slot, EntryId)| (own.0, entry.index.0) == (slot, index);
    let (place, _, entry) = *console.model.last_frame.entries.iter().find(is_meant).expect(&screen);
    let cells = buffer(&console.model, 120, 40);
    let mut fills = [Fill::Uncommitted, Fill::JustCommitted, Fill::Committed, Fill::Conflicting].into_iter();
    (entry.term.0, fills.find(|fill| looks_like(&cells, place, &console.model, entry.term.0, *fill)).expect(&screen))
}

#[test]
fn the_leader_is_never_drawn_behind_a_follower_whose_report_is_newer() {
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { at_ms: UNIX_MS + 1, commit: 1844, log_tail: log(1844, 7), ..status(1) });
    let screen = console.draw(80, 24);
    let leader = screen.lines().find(|row| row.contains("LEADER")).unwrap();
    assert!(leader.contains("1844") && !leader.contains('·'), "{screen}");
}

#[test]
fn a_commit_lights_up_for_600_ms() {
    let mut console = TestConsole::healthy();
    console.keys("v");
    assert_eq!(entry_in_picture_layout(&mut console, 1_000, 1, 1842), (7, Fill::Uncommitted));
    console.observe(seen(1, 2, UNIX_MS + 1_000, 7, committed(1842)));
    assert_eq!(entry_in_picture_layout(&mut console, 1_550, 1, 1842), (7, Fill::JustCommitted));
    assert_eq!(entry_in_picture_layout(&mut console, 1_550, 1, 1841), (7, Fill::Committed));
    assert_eq!(entry_in_picture_layout(&mut console, 1_600, 1, 1842), (7, Fill::Committed));
}

#[test]
fn a_conflict_stays_for_800_ms_after_it_is_overwritten() {
    let mut console = split();
    console.keys("v");
    assert_eq!(entry_in_picture_layout(&mut console, 12_000, 3, 1840), (6, Fill::Conflicting));
    let discarded = What::Discarded(wire::EntriesDiscarded { from: 1840 });
    console.observe(seen(1, 4, UNIX_MS + 12_000, 7, discarded));
    console.status(wire::NodeStatus { at_ms: UNIX_MS + 12_001, commit: 1838, log_tail: log(1841, 7), ..status(4) });
    assert_eq!(entry_in_picture_layout(&mut console, 12_750, 3, 1840), (6, Fill::Conflicting));
    assert_eq!(entry_in_picture_layout(&mut console, 12_800, 3, 1840), (7, Fill::Uncommitted));
}

#[test]
fn without_colours_or_unicode_the_stage_still_shows_terms_conflicts_and_sides() {
    let run = "cluster 5 slow-motion\nlead n1\nrun 2s\ncut n1 n2 / n3 n4 n5\nsubmit n1\nuntil leader not n1\nrun 2s\n";
    let mut console = in_picture_layout(run, 1);
    console.model.skin.theme = Theme::Mono;
    console.model.skin.glyphs = ASCII;
    let screen = text(&console.model, 80, 24);
    assert!(screen.is_ascii(), "{screen}");
    for words in ["MAJORITY", "MINORITY", "T1 no-op", "T2 no-op", "X job", "== LEADER", "\\", "/"] {
        assert!(screen.contains(words), "{words}:\n{screen}");
    }
    assert!(buffer(&console.model, 80, 24).content.iter().any(|cell| cell.modifier.contains(Modifier::CROSSED_OUT)));
}
