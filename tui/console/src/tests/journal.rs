//! What the console derives from the journals of the nodes. Times are counted from ten minutes before its start.

use std::sync::Arc;

use raftdeck_shared::wire::{self, JournalRecord, observation::What};

use super::fixture::{TestConsole, UNIX_MS, role, seen};
use crate::model::msg::Body;

const START_MS: u64 = UNIX_MS - 600_000;

fn load(console: &mut TestConsole, node: u64, mut records: Vec<JournalRecord>) {
    records.iter_mut().flat_map(|record| &mut record.observation).for_each(|observation| observation.node = node);
    let cluster_id = console.model.live.cluster_id.clone();
    console.tell(Body::Journal(Arc::new(wire::JournalPage { cluster_id, node, records, ..Default::default() })));
}

fn observed(ms: u64, what: What) -> JournalRecord {
    JournalRecord { observation: Some(seen(ms, 0, START_MS + ms, 7, what)), ..Default::default() }
}

fn lost(ms: u64, peer: u64) -> JournalRecord {
    observed(ms, What::PeerDisconnected(wire::PeerDisconnected { peer, error: "timeout".into() }))
}

fn connected(ms: u64, peer: u64) -> JournalRecord {
    observed(ms, What::PeerConnected(wire::PeerConnected { peer }))
}

fn elected(ms: u64) -> JournalRecord {
    observed(ms, role(wire::Role::Leader, None))
}

fn gap(ms: std::ops::Range<u64>, term_before: u64, led: bool) -> JournalRecord {
    let since_ms = START_MS + ms.start;
    let gap =
        wire::LeaderGap { group: 1, since_ms, until_ms: Some(START_MS + ms.end), led, term_before, term_after: 7 };
    JournalRecord { gap: Some(gap), ..Default::default() }
}

fn down(ms: std::ops::Range<u64>) -> JournalRecord {
    let downtime = wire::Downtime { since_ms: START_MS + ms.start, until_ms: START_MS + ms.end };
    JournalRecord { downtime: Some(downtime), ..Default::default() }
}

/// Returns the name, the time without a leader and the duration of each incident.
fn incidents(console: &TestConsole) -> Vec<(String, u64, Option<u64>)> {
    console.model.live.incidents().iter().map(|one| (one.name(), one.leaderless_ms, one.over_ms)).collect()
}

#[test]
fn a_crash_of_the_leader_is_one_incident_however_often_it_is_loaded() {
    let mut console = TestConsole::healthy();
    for _ in 0..2 {
        load(&mut console, 2, vec![lost(4_000, 1), gap(4_000..4_300, 6, false), elected(4_300), connected(20_100, 1)]);
        load(&mut console, 1, vec![down(0..20_000), gap(20_000..20_200, 6, false)]);
    }
    assert_eq!(incidents(&console), [("n1 lost".into(), 300, Some(16_000))]);
    assert_eq!(console.model.live.events.rare().filter(|o| o.at_ms == START_MS + 4_300).count(), 1);
}

#[test]
fn a_partition_of_a_follower_begins_with_its_silence_and_costs_no_leader() {
    let mut console = TestConsole::healthy();
    load(&mut console, 3, vec![gap(1_000..18_000, 7, false), lost(4_000, 2), connected(18_000, 2)]);
    assert_eq!(incidents(&console), [("n2 cut from n3".into(), 0, Some(17_000))]);
}

#[test]
fn a_quorum_is_lost_when_the_leader_loses_it_and_not_its_first_follower() {
    let mut console = TestConsole::healthy();
    load(&mut console, 3, vec![gap(0..62_010, 6, false)]);
    assert_eq!(incidents(&console), [], "a follower that returns in a later term has seen no election");
    load(&mut console, 2, vec![gap(50_000..62_000, 6, true), elected(62_000)]);
    assert_eq!(incidents(&console), [("leader timed out".into(), 12_000, Some(12_000))]);
}

#[test]
fn the_downtime_of_all_nodes_is_a_time_without_a_leader() {
    let mut console = TestConsole::healthy();
    load(&mut console, 1, vec![down(0..60_000), gap(60_000..61_010, 6, false)]);
    load(&mut console, 2, vec![down(0..60_500), gap(60_500..61_000, 6, false), elected(61_000)]);
    assert_eq!(incidents(&console), [("n1 lost; n2 lost".into(), 61_000, Some(61_000))]);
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
    for label in ["last 24h", "2000│", "50│", "5.0ms│", "00:04"] {
        assert!(screen.contains(label), "{label}:\n{screen}");
    }
}
