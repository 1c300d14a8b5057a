//! The look of the picture and the logs over simulated runs: nothing covers anything else, and colours and fills tell the truth.

use std::ops::RangeInclusive;

use crossterm::event::KeyCode;
use raftdeck_cluster::world::{
    calls::{CallStep, Calls, Outcome, Request},
    fact::{Fact, NodeMsg, Slot},
    log::{
        entries::{EntryId, EntryState},
        repair::previous_index,
    },
};
use raftdeck_shared::{
    ids::{Index, NodeId},
    wire::{self, MessageKind, Role, SentMessage, VoteRefusal, observation::What},
};
use ratatui::{
    buffer::Buffer,
    layout::{Margin, Rect},
    style::{Modifier, Style},
};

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
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn roll(&mut self, range: RangeInclusive<u64>) -> u64 {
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
    let [mut partitions, mut votes, mut entries, mut repairs, mut calls] = [0; 5];
    for seed in seeds {
        let mut dice = Dice(seed);
        let nodes = seed % 9 + 1;
        let mut console = in_picture_layout(&scenario(nodes, &mut dice), seed);
        let step_ms = ACTS * ACT_MS / frames;
        let mut moments = Vec::from_iter((0..frames).map(|frame| frame * step_ms + dice.roll(0..=step_ms - 1)));
        let sent = sent_messages(&console.model);
        let rejections = sent.iter().filter(|message| message.kind() == MessageKind::AppendRejected);
        moments.extend(rejections.take(2).flat_map(|message| [0, 300, 600, 1_000].map(|ms| message.at_ms - 200 + ms)));
        for (frame, moment) in moments.into_iter().enumerate() {
            playback::seek(&mut console.model, moment);
            let told = add_calls(&mut console.model, nodes, &mut dice);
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
            repairs += check_repair(&console.model, &sent, &context);
            calls += check_calls(&told, &drawn, &screen, &context);
            partitions += usize::from(context.contains("MINORITY"));
            entries += drawn.entries.len();
        }
    }
    assert!(partitions > 5 && votes > 5 && entries > 500, "{partitions} partitions, {votes} votes, {entries} entries");
    assert!(repairs > 3 && calls > 30, "{repairs} repairs, {calls} calls");
}

fn sent_messages(model: &Model) -> Vec<SentMessage> {
    let sent = model.history.since(0).into_iter().filter_map(|record| match record.fact {
        Fact::Node(_, NodeMsg::Sent(message)) => Some(message),
        _ => None,
    });
    sent.collect()
}

/// Gives the moment on screen a few calls, since a simulation has no client. Returns what the box of each must say.
fn add_calls(model: &mut Model, nodes: u64, dice: &mut Dice) -> Vec<String> {
    let world = &mut model.playback.as_mut().unwrap().world;
    world.calls = Calls::default();
    let mut told = Vec::new();
    for id in 1..dice.roll(0..=4) {
        let node = dice.roll(1..=nodes);
        world.apply(world.now, &Fact::Call(id, CallStep::Sent(Request::Write(id), Slot(node as usize - 1))));
        let (outcome, words) = match dice.roll(0..=3) {
            0 => (Some(Outcome::Done { x: None, revision: 1 }), "✓ done"),
            1 => (Some(Outcome::Refused(String::new())), "✗ refused"),
            2 => (Some(Outcome::Unknown), "? outcome unknown"),
            _ => (None, "○ waiting for a majority"),
        };
        if let Some(outcome) = outcome {
            world.apply(world.now, &Fact::Call(id, CallStep::Ended(outcome)));
        }
        told.push(format!("write x={id} at n{node} {words}"));
    }
    told
}

/// Checks that the boxes are those of the newest calls. Returns how many there are.
fn check_calls(told: &[String], drawn: &Drawn, screen: &Buffer, context: &str) -> usize {
    let text = |area: &Rect| String::from_iter(area.positions().map(|cell| screen[cell].symbol()));
    let boxes =
        Vec::from_iter(drawn.calls.iter().map(|(area, _)| Vec::from_iter(text(area).split_whitespace()).join(" ")));
    assert!(told.ends_with(&boxes), "{told:?}, {context}");
    boxes.len()
}

/// Checks what the screen says of a repair against the messages, also the later ones. Returns 1 if there is a repair.
fn check_repair(model: &Model, sent: &[SentMessage], context: &str) -> usize {
    let world = model.shown();
    let Some(repair) = world.repair() else { return 0 };
    let request = repair.request;
    assert!(sent.contains(&request) && repair.reply.is_none_or(|reply| sent.contains(&reply)), "{context}");
    let leader_term = world.by_id(repair.leader()).unwrap().log.term_at(Index(repair.previous()));
    assert_eq!(leader_term.map_or(0, |term| term.0), request.log_term, "{context}");
    if context.contains("previous: entry") {
        assert!(
            context.contains(&format!("previous: entry {}, term {}", repair.previous(), request.log_term)),
            "{context}"
        );
    }
    if let Some(rejection) = repair.rejection() {
        assert_ne!(world.follower_term(repair), leader_term, "{context}");
        let is_retry = |later: &&SentMessage| {
            (later.kind(), later.from, later.to, later.term)
                == (MessageKind::Append, request.from, request.to, request.term)
                && later.at_ms > rejection.at_ms
                && previous_index(later) < repair.previous()
        };
        if let Some(retry) = sent.iter().find(is_retry) {
            assert_eq!(world.next_index_after(repair), Some(previous_index(retry) + 1), "{context}");
        }
    }
    1
}

/// Returns the captions that a run has about n1 after its last line, each once.
fn repair_captions(scenario: &str) -> Vec<String> {
    let mut console = in_picture_layout(&format!("cluster 5 slow-motion\n{scenario}\nrun 8s\n"), 1);
    let end_ms = console.model.shown().now.run_ms;
    let mut captions = Vec::new();
    for ms in (end_ms - 8_000..end_ms).step_by(50) {
        playback::seek(&mut console.model, ms);
        let world = console.model.shown();
        captions.extend(world.repair().map(|_| world.caption(&world.overview()).text));
    }
    captions.dedup();
    captions
}

#[test]
fn each_step_of_a_repair_has_its_caption() {
    let diverged = "lead n1\nuntil equal\ncut n1\nsubmit n1 2\nrun 1s\nsubmit n1\nrun 1s\nsubmit n1\nuntil leader not n1\nsubmit {leader}\n\
        run 3s\nlead n2\nlead n3\nrun 3s\nheal";
    let steps = [
        "asks n1 to check",
        "The check fails",
        "will step next index back",
        "has stepped next index back",
        "n1 overwrites",
    ];
    let captions = repair_captions(diverged);
    let mut rest = captions.iter();
    assert!(steps.iter().all(|step| rest.any(|caption| caption.contains(step))), "{captions:#?}");

    let captions = repair_captions("lead n2\nuntil equal\nrun 2s\ncrash n1\nsubmit n2\nrun 3s\nstart n1");
    assert!(
        captions[0].contains("asks n1 to check") && captions.last().unwrap().contains("had missed"),
        "{captions:#?}"
    );
    assert_eq!(repair_captions("lead n2\nuntil equal\nrun 3s\nload 5"), [""; 0]);
}

#[test]
fn a_pre_vote_that_changes_nothing_is_captioned_once_and_has_no_label() {
    let mut console =
        in_picture_layout("cluster 5 slow-motion\nlead n1\nuntil equal\ncut n4 n5 / n1 n2 n3\nrun 40s\n", 1);
    for ms in (20_000..40_000).step_by(300) {
        playback::seek(&mut console.model, ms);
        let screen = text(&console.model, 80, 24);
        assert!(screen.contains("n4 n5 cannot get a majority") && !screen.to_lowercase().contains("vote "), "{screen}");
    }
}

#[test]
fn at_normal_speed_the_logs_are_runs_that_add_up() {
    let mut console = split();
    console.keys("v");
    let screen = console.draw(120, 40);
    for words in ["1839 entries", "n4 differs", "all agree", "from term 6"] {
        assert!(screen.contains(words), "{words}:\n{screen}");
    }
    let (_, runs) = console.model.last_frame.runs.clone().unwrap();
    for (slot, counts) in runs.logs {
        assert_eq!(counts.last(), console.model.live.nodes[slot.0].last_status().unwrap().last);
    }
}

fn check_overlaps(drawn: &Drawn, context: &str) {
    let cards = drawn.cards.iter().map(|(card, _)| *card);
    let entries = drawn.entries.iter().map(|(entry, ..)| *entry);
    for label in drawn.labels.iter().filter(|label| label.width > 1) {
        let around = [label.outer(Margin::new(2, 0)), label.outer(Margin::new(0, 1))];
        assert!(cards.clone().all(|card| around.iter().all(|area| !area.intersects(card))), "{label:?}, {context}");
    }
    let calls = drawn.calls.iter().map(|(call, _)| *call);
    let all = Vec::from_iter(cards.chain(drawn.labels.iter().copied()).chain(entries).chain(calls));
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
    has_style(screen, entry, model, model.skin.entry(term, fill))
}

fn has_style(screen: &Buffer, entry: Rect, model: &Model, style: Style) -> bool {
    let mut expected = Buffer::empty(Rect::new(0, 0, 1, 1));
    expected.set_style(expected.area, style);
    model.skin.finish(&mut expected);
    entry.positions().any(|cell| screen[cell].symbol() != " " && screen[cell].style() == expected[(0, 0)].style())
}

fn check_logs(model: &Model, drawn: &Drawn, screen: &Buffer, context: &str) {
    let world = model.shown();
    let overview = world.overview();
    for (place, slot, entry) in drawn.entries.iter().copied() {
        let EntryId { term, index } = entry;
        let node = &world.nodes[slot.0];
        let status = node.last_status().unwrap();
        assert_eq!(status.tail.term_at(index), Some(term), "{} at {index}, {context}", node.name);
        let fills: &[Fill] = if matches!(world.entry_state(&overview, entry), Some(EntryState::Lost(_))) {
            &[Fill::Lost]
        } else if world.entries.is_housekeeping(entry) {
            assert!(has_style(screen, place, model, model.skin.housekeeping()), "{} at {index}, {context}", node.name);
            continue;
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

/// Returns the term and the fill with which an entry of a node is drawn, in logs that are not folded into runs.
fn entry_in_picture_layout(console: &mut TestConsole, run_ms: u64, slot: usize, index: u64) -> (u64, Fill) {
    console.model.logs_pane_end = Some(Index(1843));
    console.run_ms = run_ms;
    console.tell(Body::Tick);
    let screen = console.draw(120, 40);
    let is_meant = |(_, own, entry): &&(Rect, Slot, EntryId)| (own.0, entry.index.0) == (slot, index);
    let (place, _, entry) = *console.model.last_frame.entries.iter().find(is_meant).expect(&screen);
    let cells = buffer(&console.model, 120, 40);
    let mut fills = [Fill::Uncommitted, Fill::JustCommitted, Fill::Committed, Fill::Lost].into_iter();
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
    assert_eq!(entry_in_picture_layout(&mut console, 12_000, 3, 1840), (6, Fill::Lost));
    let discarded = What::Discarded(wire::EntriesDiscarded { from: 1840 });
    console.observe(seen(1, 4, UNIX_MS + 12_000, 7, discarded));
    console.status(wire::NodeStatus { at_ms: UNIX_MS + 12_001, commit: 1838, log_tail: log(1841, 7), ..status(4) });
    assert_eq!(entry_in_picture_layout(&mut console, 12_750, 3, 1840), (6, Fill::Lost));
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
    for words in ["MAJORITY", "MINORITY", "t1 no-op", "t2 no-op", "X t1 job", "== LEADER", "\\", "/"] {
        assert!(screen.contains(words), "{words}:\n{screen}");
    }
    assert!(buffer(&console.model, 80, 24).content.iter().any(|cell| cell.modifier.contains(Modifier::CROSSED_OUT)));
}
