//! The diagnosis of a whole cluster, its pane, and where its problems lead.

use crossterm::event::KeyCode;
use raftdeck_admin::queues::throttled::Wait;
use raftdeck_cluster::diagnosis::{Finding, Kind, Severity, serialize_findings};
use raftdeck_shared::wire::{self, LinkState, Problem, ProblemCause};
use raftdeck_text::tone::Tone;

use super::{
    fixture::{TestConsole, UNIX_MS, role, seen, set_link, status},
    screens::{buffer, snapshot},
};
use crate::{lists::throttled, model::listing::FeedKind};

const NO_ANSWER: Kind = Kind::Cause(ProblemCause::NoAnswer);

fn problem(kind: Kind, node: u64, detail: &str) -> Problem {
    Problem { since_ms: UNIX_MS - 600_000, ..kind.problem(node, detail) }
}

fn of_queue(kind: Kind, detail: &str) -> Problem {
    Problem { queue: "default".into(), handler: "send_mail".into(), ..problem(kind, 2, detail) }
}

fn reporting(problems: Vec<Problem>) -> TestConsole {
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { problems, ..status(2) });
    console
}

/// The status of a node that cannot connect to some others.
fn apart(id: u64, others: &[u64]) -> wire::NodeStatus {
    let mut raw = status(id);
    for other in others {
        set_link(&mut raw, *other, LinkState::Down);
        raw.problems.push(problem(NO_ANSWER, *other, "no answer"));
    }
    if others.len() >= 3 {
        raw.problems.push(problem(Kind::CutOff, id, "cut off"));
    }
    raw
}

fn outline(console: &TestConsole) -> Vec<String> {
    let line = |finding: &Finding| format!("{} {} +{}", finding.object, finding.kind.name(), finding.effects.len());
    console.model.live.problems().iter().map(line).collect()
}

#[test]
fn a_healthy_first_screen_has_no_colour_of_trouble() {
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { election_left_ms: 400, ..status(1) });
    let alarming = [Tone::Warn, Tone::Bad].map(|tone| console.model.skin.style(tone).fg.unwrap());
    for (width, height) in [(80, 24), (120, 40), (200, 60)] {
        assert!(console.draw(width, height).contains("No problems"));
        for cell in buffer(&console.model, width, height).content.iter().filter(|cell| cell.symbol() != " ") {
            assert!(!alarming.contains(&cell.fg) && !alarming.contains(&cell.bg), "{width}: {cell:?}");
        }
    }
}

#[test]
fn effects_are_under_their_causes_and_raise_their_severity() {
    let mut console = reporting(vec![
        problem(Kind::FollowerBehind, 3, "answers but does not catch up: 912 behind"),
        problem(Kind::SlowDisk, 3, "disk is slow: fsync takes 480 ms"),
        of_queue(Kind::QueueFull, "submits are refused at the limit of 42 waiting"),
        of_queue(Kind::Paused, "the queue is paused\u{1b} (42 waiting)"),
    ]);
    assert_eq!(outline(&console), ["queue default paused +1", "n3 slow_disk +1"]);
    let findings = console.model.live.problems();
    assert_eq!(findings[0].severity(), Severity::Critical);
    assert_eq!(serialize_findings(&findings, serde_json::value::Serializer).unwrap()[3]["effect_of"], 2);
    snapshot("problems", &[console.draw(80, 24), console.draw(120, 40)].concat());
    console.status(status(2));
    assert!(outline(&console).is_empty());
}

#[test]
fn an_isolated_node_does_not_make_the_others_look_down() {
    let mut console = TestConsole::healthy();
    (1..=4).for_each(|id| console.status(apart(id, &[5])));
    console.status(apart(5, &[1, 2, 3, 4]));
    assert_eq!(outline(&console), ["n5 no_answer +5"]);
}

#[test]
fn a_lost_quorum_comes_first_with_the_time_that_the_nodes_know() {
    let mut console = TestConsole::healthy();
    (3..=5).for_each(|id| console.lose(id));
    (1..=2).for_each(|id| console.status(apart(id, &[3, 4, 5])));
    assert_eq!(outline(&console), ["cluster no_quorum +0", "n3 no_answer +0", "n4 no_answer +0", "n5 no_answer +0"]);
    assert_eq!(console.model.live.problems()[0].since_ms, Some(UNIX_MS - 600_000));
}

#[test]
fn an_election_is_a_problem_only_if_it_lasts() {
    let mut console = TestConsole::healthy();
    let leaderless = |id| wire::NodeStatus { role: wire::Role::Follower.into(), leader: 0, ..status(id) };
    (1..=5).for_each(|id| console.status(leaderless(id)));
    assert!(outline(&console).is_empty());
    for id in 1..=5 {
        console.status(wire::NodeStatus { problems: vec![problem(Kind::CutOff, id, "")], ..leaderless(id) });
    }
    assert_eq!(outline(&console), ["cluster no_leader +0"]);
}

#[test]
fn enter_leads_to_the_object_of_a_problem() {
    let follow = |problem| {
        let mut console = reporting(vec![problem]);
        console.keys("!");
        console.press(KeyCode::Enter);
        console
    };
    assert_eq!(follow(problem(Kind::SlowDisk, 3, "slow")).cursor(), "n3");
    assert_eq!(follow(of_queue(Kind::Paused, "paused")).cursor(), "default");
    assert_eq!(follow(of_queue(Kind::HandlerFailing, "fails")).model.list().unwrap().name, "errors");
    let stuck = follow(of_queue(Kind::JobStuck, "stuck"));
    assert_eq!(stuck.model.filter().unwrap().text, "state:running queue:default handler:send_mail");
}

#[test]
fn a_hanging_disk_explains_that_its_node_has_no_leader() {
    let console = reporting(vec![problem(Kind::CutOff, 3, "cut off"), problem(Kind::SlowDisk, 3, "disk hangs")]);
    assert_eq!(outline(&console), ["n3 slow_disk +1"]);
}

#[test]
fn the_fix_for_failed_jobs_opens_their_error_groups() {
    for kind in [Kind::HandlerFailing, Kind::JobsDiscarded] {
        let mut console = reporting(vec![of_queue(kind, "fails")]);
        console.keys("!f");
        assert!(console.model.dialog.is_none());
        assert_eq!(console.model.list().unwrap().name, "errors");
        assert_eq!(console.model.filter().unwrap().text, "queue:default handler:send_mail");
    }
}

#[test]
fn held_keys_lead_to_the_jobs_of_exactly_their_queue_and_key() {
    let mut console = reporting(vec![of_queue(Kind::HeldByKeys, "held")]);
    console.keys("!");
    console.press(KeyCode::Enter);
    let wait =
        |queue: &str| Wait::of(wire::Wait { queue: queue.into(), key: "a*, b".into(), ..Default::default() }).row();
    console.answer(
        &throttled::LIST,
        FeedKind::Rows,
        ["default-2", "Default", "default"].into_iter().map(wait).collect(),
    );
    assert_eq!(console.model.listed(&throttled::LIST).len(), 1);
    console.press(KeyCode::Enter);
    assert_eq!(console.model.filter().unwrap().text, r#"queue:default key:"a*, b""#);
}

#[test]
fn a_frozen_node_is_dated_from_when_it_fell_silent() {
    let timed_out = Problem { since_ms: UNIX_MS - 1_000, ..NO_ANSWER.problem(3, "no answer") };
    let console = reporting(vec![problem(Kind::Silent, 3, "does not answer the leader"), timed_out]);
    assert_eq!(outline(&console), ["n3 no_answer +0"]);
    assert_eq!(console.model.live.problems()[0].since_ms, Some(UNIX_MS - 600_000));
}

#[test]
fn empty_nodes_have_no_quorum_without_their_first_leader() {
    let mut console = TestConsole::new(5);
    for id in 1..=5 {
        let last = u64::from(id == 2);
        let first_term = wire::NodeStatus { term: 1, last, durable: last, commit: 0, applied: 0, ..status(id) };
        let mut raw =
            wire::NodeStatus { role: wire::Role::PreCandidate.into(), leader: 0, log_tail: Vec::new(), ..first_term };
        for other in (1..=5).filter(|other| *other != id && (id == 2 || *other == 2)) {
            set_link(&mut raw, other, LinkState::Down);
        }
        console.snapshot(raw);
    }
    assert_eq!(outline(&console), ["cluster no_quorum +0", "n2 awaits_founder +0"]);
    console.observe(seen(1, 1, UNIX_MS, 1, role(wire::Role::PreCandidate, None)));
    console.keys("v");
    let screen = console.draw(80, 24);
    assert!(screen.contains("n1 has an empty log, so it needs the pre-votes of all 5 nodes."), "{screen}");
}

#[test]
fn only_its_own_leader_can_call_a_node_silent() {
    let silent = || vec![problem(Kind::Silent, 3, "does not answer the leader")];
    assert_eq!(outline(&reporting(silent())).len(), 1);
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { problems: silent(), ..status(4) });
    assert_eq!(outline(&console), [""; 0]);
}
