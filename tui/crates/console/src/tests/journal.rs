//! What the console derives from the journals of the nodes. Times are counted from ten minutes before its start.

use std::sync::Arc;

use raftdeck_cluster::diagnosis::Kind;
use raftdeck_shared::wire::{self, JournalRecord, observation::What};

use super::fixture::{TestConsole, UNIX_MS, role, seen};
use crate::model::msg::Body;

const START_MS: u64 = UNIX_MS - 600_000;

fn load(console: &mut TestConsole, node: u64, mut records: Vec<JournalRecord>) {
    records.push(observed(0, What::NodeStarted(wire::NodeStarted {})));
    records.iter_mut().flat_map(|record| &mut record.observation).for_each(|observation| observation.node = node);
    let cluster_id = console.model.live.cluster_id.clone();
    console.tell(Body::Journal(Arc::new(wire::JournalPage { cluster_id, node, records, ..Default::default() })));
}

fn observed(ms: u64, what: What) -> JournalRecord {
    JournalRecord { observation: Some(seen(ms, 0, START_MS + ms, 7, what)), ..Default::default() }
}

fn problem(ms: std::ops::Range<u64>, problem: wire::Problem) -> JournalRecord {
    let change =
        wire::ProblemChange { problem: Some(wire::Problem { since_ms: START_MS + ms.start, ..problem }), ended: true };
    JournalRecord { at_ms: START_MS + ms.end, problem: Some(change), ..Default::default() }
}

fn lost(ms: std::ops::Range<u64>, cause: wire::ProblemCause, peer: u64) -> JournalRecord {
    problem(ms, Kind::Cause(cause).problem(peer, ""))
}

fn elected(ms: u64) -> JournalRecord {
    observed(ms, role(wire::Role::Leader, None))
}

fn gap(ms: std::ops::Range<u64>) -> JournalRecord {
    let gap = wire::LeaderGap {
        group: 1,
        since_ms: START_MS + ms.start,
        until_ms: Some(START_MS + ms.end),
        term_before: 6,
        term_after: 7,
        transfer: Some(false),
        ..Default::default()
    };
    JournalRecord { gap: Some(gap), ..Default::default() }
}

fn gap_with(ms: std::ops::Range<u64>, change: impl FnOnce(&mut wire::LeaderGap)) -> JournalRecord {
    let mut record = gap(ms);
    change(record.gap.as_mut().unwrap());
    record
}

fn down(ms: std::ops::Range<u64>) -> JournalRecord {
    let downtime = wire::Downtime { since_ms: START_MS + ms.start, until_ms: START_MS + ms.end, crashed: true };
    JournalRecord { downtime: Some(downtime), ..Default::default() }
}

fn incidents(console: &TestConsole) -> Vec<String> {
    let all = console.model.live.incidents();
    let lines = all.iter().map(|one| {
        let ms = one.since_ms() - START_MS..one.until_ms().unwrap() - START_MS;
        format!("{} {} {ms:?}", one.finding.object, one.finding.kind.name())
    });
    lines.collect()
}

#[test]
fn a_crash_of_the_leader_is_listed_once_however_often_it_is_loaded() {
    let mut console = TestConsole::healthy();
    for _ in 0..2 {
        load(&mut console, 1, vec![down(0..20_000)]);
        load(&mut console, 2, vec![elected(4_300)]);
        for node in 2..=5 {
            load(
                &mut console,
                node,
                vec![gap(4_000..4_300), lost(4_000 + node..20_100, wire::ProblemCause::ClosedPort, 1)],
            );
        }
    }
    assert_eq!(incidents(&console), ["cluster no_leader 4000..4300", "n1 closed_port 0..20100"]);
    assert_eq!(console.model.live.events.rare().filter(|o| o.at_ms == START_MS + 4_300).count(), 1);
}

#[test]
fn a_partition_of_a_follower_begins_with_its_silence_and_costs_no_leader() {
    let mut console = TestConsole::healthy();
    let cause = wire::ProblemCause::NoAnswer;
    load(&mut console, 3, vec![problem(2_000..30_000, Kind::CutOff.problem(3, "")), lost(16_000..30_500, cause, 2)]);
    load(&mut console, 2, vec![problem(1_000..30_000, Kind::Silent.problem(3, "")), lost(9_000..30_000, cause, 3)]);
    assert_eq!(incidents(&console), ["n3 no_answer 1000..30000"]);
}

#[test]
fn a_node_that_froze_before_the_quorum_was_lost_keeps_its_incident() {
    let mut console = TestConsole::healthy();
    load(&mut console, 2, vec![problem(1_000..24_000, Kind::Silent.problem(1, ""))]);
    let seen_later = lost(12_000..25_000, wire::ProblemCause::NoAnswer, 1);
    let outage = gap_with(10_000..25_000, |gap| gap.no_quorum = true);
    load(&mut console, 3, vec![problem(10_100..25_000, Kind::CutOff.problem(3, "")), seen_later, outage]);
    assert_eq!(incidents(&console), ["cluster no_quorum 10000..25000", "n1 no_answer 1000..25000"]);
}

#[test]
fn an_outage_is_what_the_records_of_one_election_have_in_common() {
    let mut console = TestConsole::healthy();
    load(&mut console, 3, vec![gap_with(0..62_010, |gap| gap.no_quorum = true)]);
    assert_eq!(incidents(&console), ["cluster no_quorum 0..62010"]);
    load(&mut console, 2, vec![gap(50_000..62_000)]);
    assert_eq!(incidents(&console), ["cluster no_leader 50000..62000"]);
}

#[test]
fn a_slow_transfer_is_no_outage() {
    let mut console = TestConsole::healthy();
    load(&mut console, 2, vec![gap_with(1_000..3_000, |gap| gap.transfer = Some(true))]);
    assert!(incidents(&console).is_empty());
}

#[test]
fn an_election_after_a_timeout_is_an_outage_although_a_voter_takes_it_for_a_transfer() {
    let mut console = TestConsole::healthy();
    let cause = wire::Cause { reason: wire::Reason::PreVoteWon.into(), ..Default::default() };
    load(&mut console, 2, vec![observed(1_990, role(wire::Role::Candidate, Some(cause))), gap(1_000..2_000)]);
    load(&mut console, 3, vec![gap_with(1_000..2_000, |gap| gap.transfer = Some(true))]);
    assert_eq!(incidents(&console), ["cluster no_leader 1000..2000"]);
}

#[test]
fn the_journal_of_the_last_release_shows_its_outages_but_not_its_transfers() {
    let mut console = TestConsole::healthy();
    let unmarked = |ms, term| gap_with(ms, |gap| (gap.transfer, gap.term_after) = (None, term));
    let opening = gap_with(9_000..9_000, |gap| (gap.until_ms, gap.term_after) = (None, 0));
    load(&mut console, 2, vec![unmarked(1_000..1_020, 7), opening, unmarked(9_000..20_000, 8)]);
    assert_eq!(incidents(&console), ["cluster no_leader 9000..20000"]);
}

#[test]
fn the_problem_of_a_queue_ends_when_the_first_node_knows_it() {
    let mut console = TestConsole::healthy();
    for (node, end_ms) in [(1, 90_000), (2, 40_000), (3, 42_000)] {
        load(
            &mut console,
            node,
            vec![problem(1_000..end_ms, wire::Problem { queue: "mail".into(), ..Kind::NoWorker.problem(node, "") })],
        );
    }
    assert_eq!(incidents(&console), ["queue mail no_worker 1000..40000"]);

    let mut again = problem(
        1_000..95_000,
        wire::Problem { queue: "mail".into(), critical: Some(true), ..Kind::NoWorker.problem(2, "") },
    );
    again.problem.as_mut().unwrap().ended = false;
    load(&mut console, 2, vec![again]);
    assert_eq!(console.model.live.incidents()[0].until_ms(), None, "it has come back with the same start");
}

#[test]
fn an_outage_is_one_incident_with_its_worst_explanation() {
    let of_mail = |kind: Kind, handler: &str| wire::Problem {
        queue: "mail".into(),
        handler: handler.into(),
        ..kind.problem(1, "")
    };
    let mut begun = problem(1_000..20_000, of_mail(Kind::NoWorker, "send"));
    begun.problem.as_mut().unwrap().ended = false;
    let ended = problem(1_000..60_000, of_mail(Kind::Backlog, "send"));
    let mut console = TestConsole::healthy();
    load(&mut console, 1, vec![begun, ended, problem(55_000..90_000, of_mail(Kind::Paused, ""))]);
    assert_eq!(incidents(&console), ["queue mail no_worker 1000..90000"]);
}

#[test]
fn the_event_of_a_refused_token_names_its_user() {
    let refused = wire::Problem { user: "shop".into(), ..Kind::CredentialRefused.problem(1, "requests are refused") };
    let mut console = TestConsole::healthy();
    load(&mut console, 1, vec![problem(1_000..20_000, refused)]);
    let screen = console.draw(120, 40);
    assert!(screen.contains("resolved: user shop: requests are refused"), "{screen}");
}

#[test]
fn what_only_the_console_has_lost_is_no_incident() {
    let mut console = TestConsole::healthy();
    load(&mut console, 1, Vec::new());
    console.lose(5);
    assert!(incidents(&console).is_empty());
    assert!(console.model.live.chronicle().episodes.iter().all(|episode| !episode.cause.contains("n5")));
}

#[test]
fn the_graphs_show_a_day() {
    let mut console = TestConsole::healthy();
    let sample = |minute: u64| {
        let group = wire::GroupFigures { available: minute, finished: minute * minute, ..Default::default() };
        let figures = wire::Figures { groups: vec![group], commit_p99_us: Some(3_000) };
        JournalRecord { at_ms: UNIX_MS - (1_440 - minute) * 60_000, figures: Some(figures), ..Default::default() }
    };
    load(&mut console, 1, (1..1_440).map(sample).collect());
    console.keys("5www");
    let screen = console.draw(120, 40);
    for label in ["last 24h", "  2000 ", "  50 ", " 5.0ms ", "00:04"] {
        assert!(screen.contains(label), "{label}:\n{screen}");
    }
}
