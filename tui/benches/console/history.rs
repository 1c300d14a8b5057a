//! Time from a key press in History to its frame, with journals that have as many events of seven days as the console
//! keeps.

use std::time::Instant;

use raftdeck_shared::wire::{self, JournalRecord, Role, observation::What};

use crate::{
    Figure,
    frames::{draw_us, terminal},
    memory::{self, START_MS},
};

const WEEK_MS: u64 = 7 * 86_400_000;
const NODES: u64 = 5;

/// Each has thirteen observations, a downtime and a period without a leader.
const FAILOVERS: u64 = 2_300;

/// Zooms out to seven days, and moves through the episodes and through time.
const KEYS: [&str; 12] = ["-", "-", "-", "up", "up", "pgup", "left", "left", "g", "down", "+", "G"];

/// Returns the records of one crash of the leader, each with its node.
fn failover(term: u64) -> Vec<(u64, JournalRecord)> {
    let at_ms = START_MS - WEEK_MS + term * (WEEK_MS / (FAILOVERS + 2));
    let old = term % NODES + 1;
    let new = old % NODES + 1;
    let role = |role: Role| What::RoleChanged(wire::RoleChanged { role: role.into(), cause: None });
    let mut observations = vec![
        (new, 300, role(Role::Candidate)),
        (new, 310, role(Role::Leader)),
        (old, 20_000, What::NodeStarted(wire::NodeStarted {})),
        (old, 20_100, What::LeaderFound(wire::LeaderFound { leader: new })),
    ];
    for node in (1..=NODES).filter(|node| ![old, new].contains(node)) {
        observations.extend([
            (node, 1, What::PeerDisconnected(wire::PeerDisconnected { peer: old, ..Default::default() })),
            (node, 305, What::VoteCast(wire::VoteCast { candidate: new, asked_term: term, ..Default::default() })),
            (node, 315, What::LeaderFound(wire::LeaderFound { leader: new })),
        ]);
    }
    let observed = |(node, ms, what)| {
        let observation =
            wire::Observation { node, group: 1, term, at_ms: at_ms + ms, what: Some(what), ..Default::default() };
        (node, JournalRecord { observation: Some(observation), ..Default::default() })
    };
    let gap = wire::LeaderGap {
        group: 1,
        since_ms: at_ms,
        until_ms: Some(at_ms + 310),
        term_before: term - 1,
        term_after: term,
        transfer: Some(false),
        ..Default::default()
    };
    let downtime = wire::Downtime { since_ms: at_ms, until_ms: at_ms + 20_000, crashed: true };
    let mut records = Vec::from_iter(observations.into_iter().map(observed));
    records.push((new, JournalRecord { gap: Some(gap), ..Default::default() }));
    records.push((old, JournalRecord { downtime: Some(downtime), ..Default::default() }));
    records
}

pub(crate) fn measure() -> Vec<Figure> {
    let (mut headless, nodes) = memory::headless(NODES);
    let wire::observe_event::Event::Snapshot(status) = nodes[0].snapshot(0) else { unreachable!("it is a status") };
    let all = Vec::from_iter((1..=FAILOVERS).flat_map(failover));
    for node in 1..=NODES {
        let records = all.iter().filter(|(own, _)| *own == node).map(|(_, record)| record.clone()).collect();
        headless.load_journal(wire::JournalPage {
            cluster_id: status.cluster_id.clone(),
            node,
            records,
            ..Default::default()
        });
    }
    let mut terminal = terminal((120, 40));
    let mut press_ms = |key: &str| {
        let start = Instant::now();
        headless.press(key).expect("it is a key");
        start.elapsed().as_secs_f64() * 1e3 + draw_us(&mut terminal, &headless) / 1e3
    };
    let opening_ms = press_ms("3");
    let slowest_ms = KEYS.iter().cycle().take(10 * KEYS.len()).map(|key| press_ms(key)).fold(0.0, f64::max);
    vec![
        Figure {
            what: format!("History with {FAILOVERS} failovers in seven days, first frame"),
            value: opening_ms,
            unit: "ms",
        },
        Figure { what: "History, slowest key press".into(), value: slowest_ms, unit: "ms" },
    ]
}
