//! Tests that the picture is accurate, that its layout is stable, and that lessons only point at what it shows.

use std::collections::{BTreeMap, BTreeSet};

use raftdeck_admin::scenario::library;
use raftdeck_cluster::{
    diagnosis::Kind,
    world::fact::{Fact, NodeMsg},
};
use raftdeck_scenario::statement::Scenario;
use raftdeck_shared::{
    ids::Index,
    wire::{MessageKind, NodeStatus, Role, SentMessage, VoteRefusal, observation::What},
};
use ratatui::{
    buffer::{Buffer, Cell},
    layout::Rect,
    style::Modifier,
};

use super::{
    fixture::{TestConsole, log, split, status},
    screens::{buffer, snapshot, text},
    simulated::Console,
    simulation,
};
use crate::{
    io,
    model::{
        Drawn, Hit, Model,
        lesson::Text,
        msg::Body,
        view::{Pane, View},
    },
    update::{lesson, playback},
    views,
};

/// Runs a scenario to its end, and shows the stage.
pub(super) fn in_picture_layout(text: &str, seed: u64) -> Console {
    let mut console = Console::new(simulation::of_scenario(Scenario::parse(text).unwrap(), seed, String::new()));
    console.type_keys("LL");
    console.model.toast = None;
    console
}

pub(super) fn drawn(model: &Model, width: u16, height: u16) -> Drawn {
    let mut buffer = Buffer::empty(Rect::new(0, 0, width, height));
    views::render(model, buffer.area, &mut buffer)
}

/// n1 and n2 are cut off from 4 s to 16 s, and n3 cannot send from 20 s on.
const PARTITIONS: &str = "cluster 5 slow\ndelay 300ms\ntimeout n1\nrun 4s\ncut n1 n2 / n3 n4 n5\nsubmit n1\nrun 12s\nheal\n\
    run 4s\ncut n3 -> n1 n2 n4 n5\nrun 8s\n";

fn is_cut_at(ms: u64, message: &SentMessage) -> bool {
    ((4_020..16_000).contains(&ms) && (message.from <= 2) != (message.to <= 2)) || (ms >= 20_020 && message.from == 3)
}

#[test]
fn each_drawn_message_was_sent_and_none_crosses_a_cut() {
    check_drawn_messages(1..=1);
}

#[test]
#[ignore = "more seeds"]
fn each_drawn_message_was_sent_with_more_seeds() {
    check_drawn_messages(2..=3);
}

fn check_drawn_messages(seeds: std::ops::RangeInclusive<u64>) {
    for seed in seeds {
        let mut console = in_picture_layout(PARTITIONS, seed);
        let mut sent = Vec::new();
        let mut votes_cast = BTreeSet::new();
        for record in console.model.history.since(0) {
            match &record.fact {
                Fact::Node(_, NodeMsg::Sent(message)) => sent.push(*message),
                Fact::Node(_, NodeMsg::Observed(o)) if let Some(What::VoteCast(vote)) = o.what => {
                    votes_cast.insert((o.node, vote.candidate, vote.asked_term, vote.refusal));
                }
                _ => {}
            }
        }
        let mut kinds = BTreeSet::new();
        let mut stopped = 0;
        for ms in (0..28_000).step_by(110) {
            playback::seek(&mut console.model, ms);
            let frame = drawn(&console.model, 80, 24);
            for flight in &frame.flights {
                let message = flight.message;
                assert!(sent.contains(&message) && message.at_ms <= ms, "seed {seed} at {ms}: {message:?}");
                if matches!(message.kind(), MessageKind::Vote | MessageKind::PreVote) {
                    assert!(votes_cast.contains(&(message.from, message.to, message.term, message.refusal)));
                }
                if is_cut_at(ms, &message) {
                    assert!(flight.is_lost && flight.progress <= 0.5, "seed {seed} at {ms}: {flight:?}");
                    stopped += 1;
                }
                kinds.insert(message.kind());
            }
        }
        assert!(stopped > 20 && kinds.len() >= 8, "seed {seed}: {stopped} stopped, {kinds:?}");
    }
}

#[test]
fn a_card_names_a_one_way_cut_at_every_size() {
    for (cut, words) in [("n1 -> n2 n3 n4 n5", "cannot send"), ("n2 n3 n4 n5 -> n1", "hears nobody")] {
        let console = in_picture_layout(&format!("cluster 5 slow\ntimeout n1\nrun 4s\ncut {cut}\nrun 1s\n"), 1);
        for (width, height) in [(80, 24), (100, 30), (120, 40)] {
            let screen = text(&console.model, width, height);
            assert!(screen.contains(words), "{screen}");
        }
    }
}

#[test]
fn each_counted_vote_is_drawn() {
    let mut counted = 0;
    for seed in 1..=3 {
        // The timers of two voters end while the requests are on their way. Later, random timers make rival candidates.
        let scenario = "cluster 5 slow\ndelay 400ms\ntimeout n1\nrun 900ms\ntimeout n2 n3\nrun 3s\ncrash n1\nrun 10s\n";
        let mut console = in_picture_layout(scenario, seed);
        let votes =
            Vec::from_iter(console.model.history.since(0).into_iter().filter_map(|record| match &record.fact {
                Fact::Node(_, NodeMsg::Observed(o)) if let Some(What::VoteReceived(vote)) = o.what => {
                    Some((o.at_ms, o.node, vote))
                }
                _ => None,
            }));
        for (at_ms, candidate, vote) in
            votes.into_iter().filter(|(.., vote)| !vote.pre && vote.refusal() == VoteRefusal::None)
        {
            for before_ms in [350, 200, 50] {
                playback::seek(&mut console.model, at_ms - before_ms);
                let is_drawn = drawn(&console.model, 80, 24).flights.iter().any(|flight| {
                    (flight.message.kind(), flight.message.from, flight.message.to)
                        == (MessageKind::Vote, vote.voter, candidate)
                });
                assert!(is_drawn, "seed {seed}, {vote:?}:\n{}", text(&console.model, 80, 24));
            }
            counted += 1;
        }
    }
    assert!(counted >= 10, "{counted}");
}

#[test]
fn each_drawn_log_is_that_of_its_node_and_a_snapshot_is_one_block() {
    // n1 has an entry that is never committed, and gets a snapshot in its place.
    let scenario = "cluster 3 slow-motion\nlead n1\nuntil equal\ncut n1\nsubmit n1\nuntil leader not n1\nsubmit {leader}\nrun 8s\n\
        compact {leader}\nrun 2s\nheal\nuntil equal\nrun 2s\n";
    for seed in 1..=3 {
        let mut console = in_picture_layout(scenario, seed);
        let screen = text(&console.model, 80, 24);
        assert_eq!(screen.matches("snapshot up to").count(), 2, "{screen}");
        let statuses =
            Vec::from_iter(console.model.history.since(0).into_iter().filter_map(|record| match &record.fact {
                Fact::Node(slot, NodeMsg::Status(status)) => Some((record.at.run_ms, *slot, status.clone())),
                _ => None,
            }));
        // Of the statuses of one moment, the last one is shown.
        let statuses = BTreeMap::from_iter(statuses.into_iter().map(|(ms, slot, status)| ((ms, slot), status)));
        for ((ms, slot), status) in statuses {
            playback::seek(&mut console.model, ms);
            let log = &console.model.shown().nodes[slot.0].log;
            let own =
                (status.first..=status.last).map(|index| (Index(index), status.tail.term_at(Index(index)).unwrap()));
            assert!(log.cells().eq(own), "seed {seed} at {ms}: {log:?} is drawn for {status:?}");
        }
    }
}

#[test]
fn a_plain_failover_in_slow_motion_has_one_candidate() {
    for nodes in [3, 5] {
        let failover = "until equal\nrun 2s\nlet old = {leader}\ncrash {old}\nuntil leader not {old}\nstart {old}\n";
        let console =
            in_picture_layout(&format!("cluster {nodes} slow-motion\nuntil a leader\n{}", failover.repeat(2)), 1);
        for role in [Role::PreCandidate, Role::Candidate] {
            let campaigns = console.model.live.events.rare().filter(|o| o.new_role() == Some(role)).count();
            assert_eq!(campaigns, 3, "{nodes} nodes, {role:?}");
        }
    }
}

#[test]
fn a_split_vote_and_a_missing_first_member_are_named() {
    let split = "cluster 4 slow-motion\nlead n4\nuntil equal\ncrash n4\nrun 2800ms\ntimeout n1 n2\nrun 1500ms\n";
    for (scenario, sentence) in
        [(split, "Split vote: n1 has"), ("cluster 3 slow-motion\ncrash n3\nrun 8s\n", "It waits for n3.")]
    {
        let screen = text(&in_picture_layout(scenario, 1).model, 80, 24);
        assert!(screen.contains(sentence), "{screen}");
    }
}

#[test]
fn the_reason_of_failing_pre_votes_stays_in_the_caption() {
    let scenario = "cluster 3 slow\ntimeout n1\nrun 2s\ncut n3 / n1 n2\nsubmit n1\nrun 1s\ncrash n1\nheal\ncut n2 -> n3\nrun 40s\n";
    let mut console = in_picture_layout(scenario, 1);
    for ms in (20_000..40_000).step_by(1_000) {
        playback::seek(&mut console.model, ms);
        let screen = text(&console.model, 80, 24);
        assert!(screen.contains("the log of n3 is behind its own"), "at {ms}:\n{screen}");
    }
}

#[test]
fn screens() {
    let mut console = in_picture_layout(PARTITIONS, 1);
    let mut screens = String::new();
    for ms in [1_100, 5_000, 15_000, 19_000, 21_000] {
        playback::seek(&mut console.model, ms);
        screens += &text(&console.model, 80, 24);
        screens.push('\n');
    }
    for fate in ["stored on 2 of 5, not committed", "on 2 of 5, will be overwritten", "overwritten, never committed"] {
        assert!(screens.contains(fate), "{fate}:\n{screens}");
    }
    snapshot("picture_80x24", &screens);
}

/// The places of the panes, and the first place of each node.
fn places(model: &Model, width: u16, height: u16) -> BTreeMap<String, Rect> {
    let hits = drawn(model, width, height).hits.into_iter().rev();
    hits.filter(|(_, hit)| matches!(hit, Hit::Pane(_) | Hit::Node(_)))
        .map(|(area, hit)| (format!("{hit:?}"), area))
        .collect()
}

#[test]
fn the_panes_and_cards_of_the_stage_keep_their_places_unless_there_is_a_partition() {
    let mut consoles = [TestConsole::healthy(), TestConsole::healthy(), TestConsole::healthy(), split()];
    consoles[1].lose(2);
    consoles[2].keys("p");
    for console in &mut consoles {
        console.keys("v");
    }
    for (width, height) in [(80, 24), (100, 30), (120, 40), (200, 60)] {
        let [healthy, down, paused, split] = consoles.each_ref().map(|console| places(&console.model, width, height));
        assert_eq!((&down, &paused), (&healthy, &healthy));
        for (name, place) in &healthy {
            assert_eq!(split[name] == *place, name.starts_with("Pane"), "{name} at {width}x{height}");
        }
    }
}

#[test]
fn a_partition_is_one_line_with_its_remedy() {
    let mut console = split();
    let mut isolated = (**console.model.live.nodes[3].last_status().unwrap()).clone();
    isolated.problems = vec![Kind::CutOff.problem(4, "cut off")];
    console.status(isolated);
    // n5 is down as well, and healing does not fix that.
    let kinds = BTreeSet::from_iter(console.model.live.problems().iter().map(|finding| finding.kind));
    assert_eq!(kinds, [Kind::Unreachable, Kind::FaultInjected].into());
    let screen = text(&console.model, 80, 24);
    assert!(screen.lines().any(|line| line.contains("n4  cut off (injected)") && line.contains("H heals")), "{screen}");
}

#[test]
fn an_election_of_milliseconds_is_replayed_message_by_message() {
    let mut console = in_picture_layout("cluster 5\nlead n1\nload 50\nrun 5s\ncrash n1\nrun 5s\n", 1);
    console.type_keys("vE");
    let mut travelled = Vec::new();
    let mut frames = 0;
    while console.model.playing() {
        console.advance(150);
        frames += 1;
        let flights = drawn(&console.model, 80, 24).flights;
        travelled.extend(flights.iter().filter(|flight| flight.progress < 1.0).map(|flight| flight.message.kind()));
        assert!(frames < 200, "the replay ends within half a minute");
    }
    travelled.dedup();
    let election = [MessageKind::PreVoteRequest, MessageKind::PreVote, MessageKind::VoteRequest, MessageKind::Vote];
    assert!(travelled.starts_with(&election), "{travelled:?}");
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains("wins term 2 with a majority, 3 of 5 votes: n"), "{screen}");
}

#[test]
fn a_click_selects_a_node_and_opens_a_message() {
    let mut console = in_picture_layout(PARTITIONS, 1);
    playback::seek(&mut console.model, 750);
    console.model.last_frame = drawn(&console.model, 80, 24);
    let hits = console.model.last_frame.hits.clone();
    let (card, _) = hits.iter().find(|(_, hit)| matches!(hit, Hit::Node(slot) if slot.0 == 3)).unwrap();
    console.tell(0, Body::Click(card.x, card.y));
    assert_eq!(console.model.cursor, 3);
    let (message, _) = hits.iter().find(|(_, hit)| matches!(hit, Hit::Message(_))).unwrap();
    console.tell(0, Body::Click(message.x, message.y));
    let screen = text(&console.model, 80, 24);
    assert!(screen.contains(" in term 1 (") && screen.contains("RequestVote: vote for me in term 1"), "{screen}");
    let opened = console.model.opened_message;
    console.type_keys("i");
    assert!(console.model.opened_flight().is_some_and(|next| Some(next.message) != opened));
}

/// The words of a lesson's text that name something on the screen: those in capitals, those in quotes, and the timer.
fn pointers(text: &str) -> Vec<&str> {
    let words = text.split(|character: char| !character.is_alphabetic());
    let capitals = words.filter(|word| word.len() > 3 && word.chars().all(char::is_uppercase));
    // A quote that begins with a capital is an answer of the reader.
    let quoted = text.split('"').skip(1).step_by(2).filter(|quote| !quote.starts_with(char::is_uppercase));
    capitals.chain(quoted).chain(text.contains("the bar").then_some("━")).collect()
}

#[tokio::test]
async fn what_the_first_lesson_points_to_is_on_a_small_screen() {
    check_pointers_of_lessons(1).await;
}

#[tokio::test]
#[ignore = "walks through every lesson"]
async fn what_a_lesson_points_to_is_on_a_small_screen() {
    check_pointers_of_lessons(usize::MAX).await;
}

async fn check_pointers_of_lessons(count: usize) {
    let mut missing = Vec::new();
    for entry in library::lessons().unwrap().into_iter().filter(|entry| !entry.needs_real_nodes()).take(count) {
        let mut model = TestConsole::healthy().model;
        let simulation = simulation::of_scenario(entry.scenario.with_text_pauses(), 1, String::new());
        io::lesson::simulate(&mut model, simulation, &entry.lesson).await.unwrap();
        for (at, page) in model.lesson.clone().unwrap().pages.iter().enumerate() {
            lesson::show_page(&mut model, at);
            while model.lesson.as_ref().unwrap().is_replaying() {
                lesson::advance(&mut model);
            }
            let screen = text(&model, 80, 24);
            let (above, _) = screen.rsplit_once(&entry.lesson.title).unwrap();
            let (header, view) = above.split_once('\n').unwrap();
            let (Text::Say(said) | Text::Ask(said, _) | Text::Answer(_, said, _) | Text::Try(said)) = &page.text;
            let mut wanted = Vec::from_iter(pointers(said).into_iter().map(str::to_owned));
            if model.view == View::Cluster {
                wanted.push(if model.focus == Pane::Events { "Events" } else { "Logs" }.to_owned());
                wanted.extend((!model.is_lesson_about_logs()).then(|| "Cluster".to_owned()));
                wanted.extend(model.shown().nodes.iter().map(|node| node.name.clone()));
            }
            wanted.retain(|word| !view.contains(word));
            let is_struck = |cell: &Cell| cell.modifier.contains(Modifier::CROSSED_OUT);
            if said.contains("struck through") && !buffer(&model, 80, 24).content.iter().any(is_struck) {
                wanted.push("struck through".into());
            }
            if !wanted.is_empty() || !["lead", "election"].iter().any(|word| header.contains(word)) {
                missing.push(format!("{}, page {at}: {wanted:?}\n{screen}", entry.name));
            }
        }
    }
    assert!(missing.is_empty(), "{}", missing.join("\n"));
}

const LEADER_IS_CUT_OFF: &str = "cluster 3 slow-motion\nlead n1\nuntil equal\nrun 2s\ncut n1\n";

#[test]
fn a_cut_off_leader_appends_for_as_long_as_it_leads() {
    let scenario = format!("{LEADER_IS_CUT_OFF}until leader not n1\nrun 4s\nsubmit n1\nrun 1s\n");
    let console = in_picture_layout(&scenario, 1);
    let status = console.model.shown().nodes[0].last_status().unwrap();
    assert_eq!((status.role(), status.commit, status.last), (Role::Leader, 1, 2));
}

#[test]
fn the_verdict_is_not_green_while_logs_conflict() {
    let scenario = format!("{LEADER_IS_CUT_OFF}submit n1\nuntil leader not n1\nrun 2s\nheal\nuntil equal\n");
    let mut console = in_picture_layout(&scenario, 1);
    console.type_keys("v");
    let mut conflicts = 0;
    for ms in (8_000..16_000).step_by(100) {
        playback::seek(&mut console.model, ms);
        let screen = text(&console.model, 120, 40);
        if screen.contains("in conflict") {
            conflicts += 1;
            assert!(!screen.contains("No problems"), "at {ms}: {screen}");
        }
    }
    assert!(conflicts > 0);
}

#[test]
fn a_shared_row_has_a_commit_index_only_if_its_nodes_agree() {
    for (lag, is_shown) in [(0, true), (1, false)] {
        let mut console = TestConsole::healthy();
        for id in 1..=5 {
            let commit = 1843 - lag * (id - 1);
            let log_tail = log(1843, 7);
            console.snapshot(NodeStatus { commit, last: 1843, log_tail, message_delay_ms: 400, ..status(id) });
        }
        let screen = console.draw(80, 20);
        let row = screen.lines().find(|row| row.contains("all 5") || row.contains("n3 n4 n5"));
        assert_eq!(row.map(|row| row.contains("184")), Some(is_shown), "{screen}");
    }
}

#[tokio::test]
async fn a_result_with_an_old_token_is_not_shown_as_done() {
    let entry = library::find("a-worker-dies").unwrap();
    let mut model = TestConsole::healthy().model;
    let simulation = simulation::of_scenario(entry.scenario.with_text_pauses(), 1, String::new());
    io::lesson::simulate(&mut model, simulation, &entry.lesson).await.unwrap();
    let last = model.lesson.as_ref().unwrap().pages.len() - 1;
    lesson::show_page(&mut model, last);
    let screen = text(&model, 120, 40);
    let leader = screen.lines().find(|row| row.contains("n1 LEADER")).unwrap();
    assert_eq!([leader.matches("t1 refused").count(), leader.matches("t1 done").count()], [1, 1], "{screen}");
}
