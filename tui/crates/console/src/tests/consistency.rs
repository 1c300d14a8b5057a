//! At any time of a recording, the list of events, the statuses of the nodes and their logs show the same moment.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use raftdeck_cluster::{
    history::{recording, simulation::Stop},
    snapshot::status::Status,
    world::{
        events::Stamp,
        fact::{Fact, NodeMsg, Slot, Time},
    },
};
use raftdeck_shared::wire::{self, Role, observation::What};

use super::fixture::{TestConsole, UNIX_MS, committed, role, seen, status};
use crate::{
    io::event_loop,
    model::{
        Model,
        bindings::Direction,
        msg::{Body, Msg},
    },
    style::{
        glyphs::UNICODE,
        theme::{Skin, Theme},
    },
    update::playback,
};

/// The state of a node according to its observations.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Reported {
    role: Option<Role>,
    term: Option<u64>,
    commit: Option<u64>,
    last: Option<u64>,
}

/// Derives each node's state at the shown time from its observations. Also returns those observations' stamps.
fn reported(facts: &[(Time, Fact)], model: &Model) -> (BTreeMap<usize, Reported>, Vec<Stamp>) {
    let shown_ms = model.playback.as_ref().expect("the past is shown").shown_ms();
    let mut boots: BTreeMap<usize, String> = BTreeMap::new();
    let mut seen: BTreeMap<usize, Vec<&wire::Observation>> = BTreeMap::new();
    for (at, fact) in facts {
        match fact {
            Fact::Node(slot, NodeMsg::Snapshot(s)) if boots.get(&slot.0) != Some(&s.boot_id) => {
                boots.insert(slot.0, s.boot_id.clone());
                seen.remove(&slot.0);
            }
            Fact::Node(slot, NodeMsg::Observed(o)) if o.at_ms <= shown_ms => {
                seen.entry(slot.0).or_default().push(o);
            }
            _ => {}
        }
        // Observations that arrive a second later cannot be from before the shown time: one machine has both clocks.
        if at.unix_ms > shown_ms + 1_000 {
            break;
        }
    }
    let mut nodes: BTreeMap<usize, Reported> = BTreeMap::new();
    let mut stamps = Vec::new();
    for (slot, of_node) in seen {
        let node = nodes.entry(slot).or_default();
        for o in of_node {
            stamps.push(Stamp::of(o));
            match &o.what {
                Some(What::RoleChanged(new)) => {
                    node.role = Some(new.role());
                    node.term = Some(o.term);
                }
                Some(What::TermChanged(_)) => node.term = Some(o.term),
                Some(What::Committed(committed)) => node.commit = Some(committed.index),
                Some(What::Appended(new)) => node.last = Some(new.last),
                _ => {}
            }
        }
    }
    (nodes, stamps)
}

/// Asserts that the list of events and the statuses of the nodes are those of the shown time.
fn assert_consistent(facts: &[(Time, Fact)], model: &Model) {
    let playback = model.playback.as_ref().expect("the past is shown");
    let (nodes, stamps) = reported(facts, model);
    let listed = model.shown().filtered_events(true, None);
    let newest = listed.iter().map(|line| line.stamp).max().unwrap_or_default();
    assert!(newest.at_ms <= playback.shown_ms(), "{newest:?} is listed at {}", playback.shown_ms());
    let missing = stamps.iter().find(|stamp| !listed.iter().any(|line| line.stamp == **stamp));
    assert_eq!(missing, None, "happened before {}", playback.shown_ms());
    for (slot, reported) in nodes {
        let node = &model.shown().nodes[slot];
        let Some(status) = node.last_status().filter(|_| node.live()) else { continue };
        let shown = Reported {
            role: reported.role.map(|_| status.role()),
            term: reported.term.map(|_| status.term),
            commit: reported.commit.map(|_| status.commit),
            last: reported.last.map(|_| status.last),
        };
        assert_eq!(shown, reported, "{} at {}", node.name, playback.shown_ms());
    }
}

fn recorded(file: &str) -> (Vec<(Time, Fact)>, Model) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let records = recording::read(&path).unwrap();
    let facts = records.iter().map(|record| (record.at, record.fact.clone())).collect();
    let mut model = Model::new(String::new(), Skin::new(Theme::Dark, UNICODE));
    playback::open_recording(&mut model, records);
    playback::toggle_pause(&mut model);
    (facts, model)
}

#[test]
fn every_step_of_a_recording_shows_one_moment() {
    for file in ["src/tests/three.jsonl", "../../../docs/pictures/demo.jsonl"] {
        let (facts, mut model) = recorded(file);
        playback::seek(&mut model, u64::MAX);
        let mut steps = 0;
        loop {
            let before = model.playback.as_ref().unwrap().at_ms();
            playback::step(&mut model, Direction::Back);
            assert_consistent(&facts, &model);
            steps += 1;
            if model.playback.as_ref().unwrap().at_ms() == before {
                break;
            }
        }
        for stop in [Stop::EVENT, Stop::TURN] {
            playback::seek(&mut model, 0);
            while model.toast.take().is_none() {
                playback::jump(&mut model, Direction::Forward, stop);
                let upto = model.shown().filtered_events(true, None).last().map(|line| line.stamp).unwrap_or_default();
                assert!(upto.at_ms <= model.playback.as_ref().unwrap().shown_ms());
                steps += 1;
            }
        }
        assert!(steps > 100, "{file}: {steps}");
    }
}

/// The stream of n3 is 40 ms behind that of n2.
#[test]
fn a_late_observation_is_shown_at_the_time_it_happened() {
    let mut console = TestConsole::healthy();
    let o = |seq, node, at, new: wire::Role| seen(seq, node, UNIX_MS + at, 8, role(new, None));
    console.run_ms = 100;
    console.observe(o(1, 2, 100, wire::Role::Candidate));
    console.run_ms = 120;
    console.observe(o(2, 2, 120, wire::Role::Leader));
    console.keys("p");
    let roles = |console: &TestConsole| {
        [1, 2].map(|at: usize| console.model.shown().nodes[at].last_status().map(|s| (s.role(), s.term)))
    };
    let lines = |console: &TestConsole| {
        console.model.shown().filtered_events(true, None).iter().filter(|l| l.stamp.node != 0).count()
    };
    assert_eq!((roles(&console), lines(&console)), ([Some((Role::Leader, 8)), Some((Role::Follower, 7))], 2));
    console.run_ms = 145;
    console.observe(o(1, 3, 105, wire::Role::Follower));
    assert_eq!(
        (roles(&console), lines(&console)),
        ([Some((Role::Leader, 8)), Some((Role::Follower, 8))], 3),
        "the shown time is still 120 ms"
    );
    console.observe(o(2, 3, 140, wire::Role::Candidate));
    assert_eq!((roles(&console)[1], lines(&console)), (Some((Role::Follower, 8)), 3), "140 ms is after the shown time");
    console.model.shows_all_events = true;
    console.keys("[");
    assert_eq!(roles(&console), [Some((Role::Candidate, 8)), Some((Role::Follower, 8))]);
    console.keys("[");
    assert_eq!(roles(&console), [Some((Role::Candidate, 8)), Some((Role::Follower, 7))]);
    console.keys("]]]");
    assert_eq!(roles(&console), [Some((Role::Leader, 8)), Some((Role::Candidate, 8))]);
}

/// A status names the last observation that it includes. It waits until that one has arrived, and an older status does not
/// revert newer observations.
#[test]
fn a_status_is_shown_with_the_observations_it_includes() {
    let mut console = TestConsole::new(5);
    (1..=5).for_each(|id| console.snapshot(wire::NodeStatus { observation_seq: 10, ..status(id) }));
    let committed = |seq, index| seen(seq, 3, UNIX_MS, 7, committed(index));
    let status_of_n3 =
        |seq, commit, executing| wire::NodeStatus { observation_seq: seq, commit, executing, ..status(3) };
    let shown = |console: &TestConsole| console.model.shown().nodes[2].last_status().map(|s| (s.commit, s.executing));
    console.observe(committed(11, 1842));
    assert_eq!(shown(&console), Some((1842, 1)));
    console.status(status_of_n3(13, 1844, 3));
    assert_eq!(shown(&console), Some((1842, 1)), "two observations have not arrived yet");
    console.observe(committed(12, 1843));
    assert_eq!(shown(&console), Some((1843, 1)));
    console.observe(committed(13, 1844));
    assert_eq!(shown(&console), Some((1844, 3)));
    console.observe(committed(14, 1845));
    console.status(status_of_n3(13, 1844, 4));
    assert_eq!(shown(&console), Some((1845, 4)), "the status is older than the last commit");
    // The missing observations may never arrive: a status waits no longer than until the next one.
    console.status(status_of_n3(20, 1850, 5));
    console.status(status_of_n3(21, 1851, 6));
    assert_eq!(shown(&console), Some((1850, 5)));
    console.node(3, NodeMsg::Dropped(7));
    assert_eq!(shown(&console), Some((1851, 6)));
}

/// n3 restarted while the console was suspended: its newest status does not count for the previous process.
#[test]
fn a_status_is_handled_after_the_first_snapshot_of_its_stream() {
    let mut console = TestConsole::new(5);
    (1..=5).for_each(|id| console.snapshot(wire::NodeStatus { observation_seq: 10, ..status(id) }));
    let restarted = |observation_seq| {
        let raw = wire::NodeStatus { boot_id: "boot-3b".into(), observation_seq, ..status(3) };
        Arc::new(Status::from_wire(raw))
    };
    let at = console.at();
    let msg = |news| Msg { at, body: Body::Node(Slot(2), news) };
    let queue = vec![
        msg(NodeMsg::Retrying { at_run_ms: 0, why: "the connection broke".into(), cause: None }),
        msg(NodeMsg::Connecting),
        msg(NodeMsg::Snapshot(restarted(4))),
    ];
    let statuses = vec![msg(NodeMsg::Status(restarted(6)))];
    for msg in event_loop::merge_in_order(&console.model.live, statuses, queue) {
        console.tell(msg.body);
    }
    console.observe(seen(7, 3, UNIX_MS, 7, committed(1850)));
    assert_eq!(console.model.shown().nodes[2].last_status().map(|s| s.commit), Some(1850));
}

/// The stream of n3 was interrupted for a minute and then delivers an early observation.
#[test]
fn an_observation_that_is_a_minute_late_does_not_move_the_shown_time() {
    let mut console = TestConsole::healthy();
    let o = |seq, node, at| seen(seq, node, UNIX_MS + at, 7, committed(1842 + seq));
    for second in 1..=60 {
        console.run_ms = 1_000 * second;
        console.observe(o(second, 2, 1_000 * second));
    }
    console.run_ms = 60_500;
    console.observe(o(1, 3, 5_500));
    console.keys("p");
    for at_ms in [5_600, 30_000, 60_000] {
        playback::seek(&mut console.model, at_ms);
        assert_eq!(console.model.shown().now.run_ms, at_ms);
    }
}
