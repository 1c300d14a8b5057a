//! History, from the journals of five nodes. Times are counted from ten minutes before the console's start.

use std::sync::Arc;

use crossterm::event::KeyCode;
use raftdeck_cluster::{diagnosis::Kind, world::chronicle::lanes::State};
use raftdeck_shared::{
    ids::{NodeId, Term},
    wire::{self, JournalRecord, Role, VoteRefusal, observation::What, operator_request::Request},
};

use super::fixture::{TestConsole, UNIX_MS, cut, election, role, seen, toast, vote};
use crate::model::{msg::Body, view::View};

const START_MS: u64 = UNIX_MS - 600_000;

/// The records of all nodes, each with its node.
#[derive(Default)]
struct Journals(Vec<(u64, JournalRecord)>);

impl Journals {
    fn observe(&mut self, node: u64, ms: u64, term: u64, what: What) {
        let observation = seen(self.0.len() as u64 + 1, node, START_MS + ms, term, what);
        self.0.push((node, JournalRecord { observation: Some(observation), ..Default::default() }));
    }

    fn elect(&mut self, ms: u64, term: u64, winner: u64, voters: &[u64]) {
        self.observe(winner, ms - 3, term, role(Role::Candidate, None));
        for &voter in voters {
            self.observe(voter, ms - 2, term, vote(winner, term, VoteRefusal::None));
            self.follow(voter, ms + 1, term, winner);
        }
        self.observe(winner, ms, term, role(Role::Leader, None));
    }

    fn follow(&mut self, node: u64, ms: u64, term: u64, leader: u64) {
        self.observe(node, ms, term, What::LeaderFound(wire::LeaderFound { leader }));
    }

    fn gap(&mut self, ms: std::ops::Range<u64>, term_after: u64, no_quorum: bool) {
        let gap = wire::LeaderGap {
            group: 1,
            since_ms: START_MS + ms.start,
            until_ms: Some(START_MS + ms.end),
            term_before: term_after - 1,
            term_after,
            transfer: Some(false),
            no_quorum,
            ..Default::default()
        };
        self.0.push((1, JournalRecord { gap: Some(gap), ..Default::default() }));
    }

    fn down(&mut self, node: u64, ms: std::ops::Range<u64>, crashed: bool) {
        let downtime = wire::Downtime { since_ms: START_MS + ms.start, until_ms: START_MS + ms.end, crashed };
        self.0.push((node, JournalRecord { downtime: Some(downtime), ..Default::default() }));
        self.observe(node, ms.end + 1, 0, What::NodeStarted(wire::NodeStarted {}));
    }

    fn problem(&mut self, ms: std::ops::Range<u64>, problem: wire::Problem) {
        let problem = Some(wire::Problem { since_ms: START_MS + ms.start, ..problem });
        let change = Some(wire::ProblemChange { problem, ended: true });
        self.0.push((1, JournalRecord { at_ms: START_MS + ms.end, problem: change, ..Default::default() }));
    }

    fn audit(&mut self, ms: u64, request: Request) {
        let observation =
            wire::Observation { seq: 0, ..seen(0, 1, START_MS + ms, 0, asked(&format!("{ms}"), request)) };
        self.0.push((1, JournalRecord { observation: Some(observation), ..Default::default() }));
    }

    fn load(&self, console: &mut TestConsole) {
        for (node, record) in &self.0 {
            let cluster_id = console.model.live.cluster_id.clone();
            let page =
                wire::JournalPage { cluster_id, node: *node, records: vec![record.clone()], ..Default::default() };
            console.tell(Body::Journal(Arc::new(page)));
        }
    }

    fn console(&self) -> TestConsole {
        let mut console = TestConsole::healthy();
        self.load(&mut console);
        console
    }
}

pub(super) fn asked(id: &str, request: Request) -> What {
    What::Operator(Box::new(wire::OperatorRequest {
        id: id.into(),
        principal: "admin".into(),
        from: "10.0.0.9:5000".into(),
        outcome: "done".into(),
        request: Some(request),
        ..Default::default()
    }))
}

fn episodes(console: &TestConsole) -> Vec<String> {
    let all = console.model.live.chronicle().episodes.iter();
    all.map(|one| format!("{} > {} > {}", one.cause, one.outcome, one.length).trim_end_matches(" > ").to_owned())
        .collect()
}

/// A start, a crash of the leader, a cut with a split vote, a problem and a command.
fn eventful() -> Journals {
    let mut journals = Journals::default();
    (1..=5).for_each(|node| journals.observe(node, node, 0, What::NodeStarted(wire::NodeStarted {})));
    journals.elect(1_301, 4, 4, &[1, 2, 3, 5]);

    journals.down(4, 96_000..114_000, true);
    journals.observe(1, 100_000, 4, What::PeerDisconnected(wire::PeerDisconnected { peer: 4, ..Default::default() }));
    journals.elect(100_420, 5, 3, &[1, 5]);
    journals.gap(100_000..100_420, 5, false);
    journals.follow(4, 114_100, 5, 3);

    let spec = cut(1, 1).spec.unwrap();
    journals.audit(199_990, Request::InjectFault(spec));
    journals.audit(259_990, Request::HealFaults(true));
    for peer in [1, 2, 4, 5] {
        journals.observe(3, 200_000, 5, What::FaultStarted(Box::new(cut(peer, peer))));
        let healed = wire::Fault { end: wire::FaultEnd::Healed.into(), ..cut(peer, peer) };
        journals.observe(3, 260_000, 5, What::FaultEnded(Box::new(healed)));
    }
    for (candidate, voter) in [(1, 2), (5, 4)] {
        journals.observe(candidate, 201_300, 6, role(Role::Candidate, None));
        journals.observe(voter, 201_301, 6, vote(candidate, 6, VoteRefusal::None));
    }
    journals.elect(202_900, 7, 2, &[1, 4, 5]);
    journals.gap(200_000..202_900, 7, false);
    journals.problem(200_500..260_100, Kind::CutOff.problem(3, "cut off"));
    journals.follow(3, 260_020, 7, 2);
    journals.observe(3, 260_030, 7, What::Discarded(wire::EntriesDiscarded { from: 90 }));

    let failing = wire::Problem { queue: "mail".into(), ..Kind::HandlerFailing.problem(1, "every attempt fails") };
    journals.problem(400_000..424_000, failing);
    journals.audit(500_000, Request::PauseQueue("mail".into()));
    journals
}

#[test]
fn each_episode_has_its_cause_its_outcome_and_its_length_however_often_it_is_loaded() {
    let mut console = eventful().console();
    eventful().load(&mut console);
    let expected = [
        "The cluster started > n4 won term 4 after 1.3s",
        "n4 crashed > n3 won term 5 after 420ms > down for 14s",
        "n4 started again > n4 followed n3",
        "admin cut off n3 > a split vote, then n2 won term 7 after 2.9s > lasted 60s",
        "admin healed the cut > n3 dropped its entries from 90",
        "mail: every attempt fails > ended after 24s",
        "admin: pause queue mail > done",
    ];
    assert_eq!(episodes(&console), expected);
}

#[test]
fn a_column_shows_the_worst_state_of_its_time() {
    let console = eventful().console();
    let lane = |node| console.model.live.chronicle().lanes[&NodeId(node)].columns(&(START_MS..START_MS + 400_000), 4);
    let [leads, follows] = [State::Leader, State::Follower].map(|state| move |term| Some(state(Term(term))));
    assert_eq!(lane(3), [follows(4), Some(State::Candidate), Some(State::CutOff), follows(7)]);
    assert_eq!(lane(4), [Some(State::Candidate), Some(State::Down), follows(7), follows(7)]);
    assert_eq!(lane(2)[3], leads(7));
}

#[test]
fn the_end_of_a_follower_does_not_explain_an_election() {
    let mut journals = Journals::default();
    journals.elect(1_000, 6, 1, &[2, 3]);
    journals.down(5, 50_000..70_000, false);
    journals.elect(52_400, 7, 2, &[3, 4]);
    journals.gap(52_000..52_400, 7, false);
    let expected = ["n5 was stopped > down for 20s", "The leader was lost > n2 won term 7 after 400ms"];
    assert_eq!(episodes(&journals.console())[1..3], expected);
}

#[test]
fn a_lost_quorum_belongs_to_the_last_node_that_went_down_and_ends_with_a_return() {
    let mut journals = Journals::default();
    journals.elect(1_000, 6, 1, &[2, 3]);
    journals.down(5, 10_000..200_000, true);
    journals.down(4, 20_000..210_000, true);
    journals.down(3, 30_000..90_000, true);
    journals.elect(90_800, 7, 2, &[1, 3]);
    journals.gap(30_000..90_800, 7, true);
    let expected = [
        "n3 crashed > no quorum for 60s, then n2 won term 7 > down for up to 60s",
        "n3 started again > n2 won term 7 after 800ms",
    ];
    assert_eq!(episodes(&journals.console())[3..5], expected);
}

#[test]
fn a_frozen_leader_is_the_cause_although_it_is_noticed_after_the_election() {
    let mut journals = Journals::default();
    journals.elect(1_000, 6, 1, &[2, 3]);
    journals.elect(52_400, 7, 2, &[3, 4]);
    journals.gap(52_000..52_400, 7, false);
    journals.problem(53_000..67_000, Kind::Cause(wire::ProblemCause::NoAnswer).problem(1, ""));
    let console = journals.console();
    let expected = ["n1: unreachable: connections time out > n2 won term 7 after 400ms > ended after 14s"];
    assert_eq!(episodes(&console)[1..], expected);
    let lane = &console.model.live.chronicle().lanes[&NodeId(1)];
    assert_eq!(lane.columns(&(START_MS + 70_000..START_MS + 80_000), 1), [Some(State::Follower(Term(7)))]);
}

#[test]
fn a_rolling_restart_has_an_episode_for_each_node_and_a_full_stop_has_one() {
    let mut journals = Journals::default();
    journals.elect(1_000, 5, 1, &[2, 3]);
    (2..=3).for_each(|node| journals.down(node, node * 1_000 + 20_000..node * 1_000 + 20_400, false));
    (1..=5).for_each(|node| journals.down(node, 50_000 + node..59_000, false));
    // The leader hands over as it stops.
    journals.elect(50_010, 6, 3, &[2, 4]);
    journals.elect(59_500, 7, 2, &[3, 4]);
    journals.gap(50_020..59_500, 7, true);
    let expected = [
        "n2 was restarted > down for 400ms",
        "n3 was restarted > down for 400ms",
        "5 nodes were stopped > no quorum for 9.4s, then n2 won term 7 > down for 8.9s",
        "The cluster started again > n2 won term 7 after 500ms",
    ];
    assert_eq!(episodes(&journals.console())[1..], expected);
}

#[test]
fn history_says_whose_journals_it_lacks() {
    let mut journals = Journals::default();
    journals.elect(1_000, 7, 2, &[1, 3]);
    let mut console = journals.console();
    console.keys("3");
    assert!(console.draw(80, 24).contains("incomplete: no journal from n4 n5"));
}

#[test]
fn a_node_that_finds_an_old_leader_tells_of_no_election() {
    let mut journals = Journals::default();
    journals.down(5, 10_000..20_000, false);
    journals.follow(5, 20_100, 7, 2);
    assert_eq!(episodes(&journals.console()), ["n5 was stopped > down for 10s", "n5 started again > n5 followed n2"]);
}

#[test]
fn a_request_on_the_stream_and_in_the_audit_log_is_one_change() {
    let mut console = TestConsole::healthy();
    let mut journals = Journals::default();
    for (step, request) in (1..).zip([Request::PauseQueue("mail".into()), Request::ResumeQueue("mail".into())]) {
        console.observe(seen(step, 1, START_MS + 100 * step, 7, asked("stream", request.clone())));
        journals.audit(100 * step + 150, request);
    }
    journals.load(&mut console);
    let changes = Vec::from_iter(console.model.live.changes().map(|change| change.what));
    assert_eq!(changes, ["resume queue mail", "pause queue mail"]);
}

#[test]
fn the_keys_select_zoom_and_filter() {
    let mut console = eventful().console();
    console.keys("3");
    assert!(console.draw(80, 24).contains("▶ 12:02:51  admin: pause queue mail"));
    console.keys("kkk");
    for (width, height) in [(80, 24), (120, 40)] {
        let screen = console.draw(width, height);
        assert!(["Votes: admin cut off n3", "cut off", "★ won"].iter().all(|text| screen.contains(text)), "{screen}");
        assert!(!screen.contains("replay"), "the console was not open then: {screen}");
    }
    console.press(KeyCode::Enter);
    assert!(toast(&console).contains("cannot be replayed") && console.model.view == View::History);
    for key in "++++------".chars() {
        console.press(KeyCode::Char(key));
        let view = console.model.history_view();
        assert!(view.window.contains(&(START_MS + 200_000)) && view.cursor_ms == Some(START_MS + 200_000));
    }
    assert_eq!(console.model.history_view().zoom, 6);
    console.keys("L/crashed");
    assert_eq!(console.model.history_view().episodes.len(), 1);
}

#[test]
fn enter_replays_an_episode_that_the_console_has_seen() {
    let mut console = TestConsole::healthy();
    console.run_ms = 6_000;
    for observation in election() {
        console.observe(wire::Observation { at_ms: observation.at_ms + 10_000, ..observation });
    }
    console.run_ms = 20_000;
    console.status(super::fixture::status(2));
    console.keys("3");
    assert!(console.draw(80, 24).contains("enter replays it"));
    console.keys("m");
    assert!(console.draw(80, 24).contains("Votes for term 7"));
    console.keys("3");
    console.press(KeyCode::Enter);
    let at_ms = console.model.playback.as_ref().unwrap().at_ms();
    assert!(console.model.is_picture_layout() && (5_000..5_404).contains(&at_ms), "{at_ms}");
}
