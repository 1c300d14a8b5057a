//! Random messages, keys and screen sizes: the console never panics.

use std::sync::Arc;

use crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use proptest::prelude::*;
use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        fact::{NodeMsg, Slot},
        node::Node,
        work::jobs::clean_page,
    },
};
use raftdeck_shared::wire::{self, observation::What};
use raftdeck_text::cells::clean;

use super::{
    fixture::{TestConsole, split},
    screens::buffer,
};
use crate::{
    lists,
    model::{
        listing::FeedKind,
        msg::{Body, CommandId},
    },
};

/// Small numbers, which collide, and the largest ones.
fn numbers() -> impl Strategy<Value = u64> {
    prop_oneof![4 => 0..8u64, 2 => 1830..1850u64, 1 => any::<u64>(), 1 => Just(u64::MAX)]
}

fn texts() -> impl Strategy<Value = String> {
    prop_oneof![Just("demo-5".to_owned()), Just("n1".to_owned()), any::<String>()]
}

prop_compose! {
    fn statuses()(
        n in proptest::collection::vec(numbers(), 16),
        text in texts(),
        boot in 0..3u8,
        role in -1..6i32,
        peers in proptest::collection::vec((numbers(), numbers(), any::<Option<u64>>(), -1..5i32), 0..7),
        tail in proptest::collection::vec((numbers(), numbers()), 0..40),
    ) -> wire::NodeStatus {
        wire::NodeStatus {
            node: n[0], name: text.clone(), cluster_id: if text.len() > 6 { text } else { "demo-5".into() },
            boot_id: boot.to_string(), at_ms: n[1], role, term: n[2], voted_for: n[3], leader: n[4], first: n[5],
            last: n[6], commit: n[7], applied: n[8], state_hash: n[9], voters: vec![n[0], n[10], n[11], 1, 2, 3],
            heard_ms: n[12], election_left_ms: n[13], election_timeout_ms: n[14], executing: n[15],
            peers: peers.into_iter().map(|(node, match_index, heard_ms, link)| {
                wire::PeerStatus { node, match_index, heard_ms, link, ..Default::default() }
            }).collect(),
            log_tail: tail.into_iter().map(|(index, term)| wire::LogCell { index, term }).collect(),
            queues: vec![wire::QueueStatus { available: n[1], completed: n[2], discarded: n[3], ..Default::default() }; 2],
            faults: vec![wire::Fault { id: n[0], left_ms: n[1], ..Default::default() }],
            ..Default::default()
        }
    }
}

prop_compose! {
    fn observations()(n in proptest::collection::vec(numbers(), 9), kind in -1..20i32, role in -1..6i32,
        pre in any::<bool>(), cause in texts(), logical in any::<u32>()
    ) -> wire::Observation {
        let why = wire::Cause { reason: role, node: n[4], votes: logical, silent_ms: n[5] };
        let (first, last) = (n[5], n[6]);
        let jobs = wire::JobIds { first, last, count: n[7] };
        let event = match role {
            0 => wire::jobs_changed::Event::Submitted(jobs),
            1 => wire::jobs_changed::Event::Claimed(wire::JobsClaimed { jobs: Some(jobs), worker: cause.clone() }),
            _ => wire::jobs_changed::Event::QueuePaused(cause.clone()),
        };
        let fault = Some(wire::fault_spec::Fault::Cut(wire::CutFault { peer: n[4] }));
        let fault = wire::Fault { id: n[8], spec: Some(wire::FaultSpec { fault }), end: role, ..Default::default() };
        let what = match kind {
            0 => What::RoleChanged(wire::RoleChanged { role, cause: Some(why) }),
            1 => What::TermChanged(wire::TermChanged { cause: Some(why) }),
            2 => What::LeaderFound(wire::LeaderFound { leader: n[4] }),
            3 => What::VoteCast(wire::VoteCast { candidate: n[4], asked_term: n[5], pre, refusal: role, refused_for: n[6] }),
            4 => What::VoteReceived(wire::VoteReceived { voter: n[4], pre, refusal: role, refused_for: n[6] }),
            5 => What::Appended(wire::EntriesAppended { first, last }),
            6 => What::Discarded(wire::EntriesDiscarded { from: first }),
            7 => What::Committed(wire::EntriesCommitted { index: first, on_disk: vec![n[2], n[4]] }),
            8 => What::ReplicationChanged(wire::ReplicationChanged { peer: n[4], replication: role, cause: Some(why) }),
            9 => What::PeerConnected(wire::PeerConnected { peer: n[4] }),
            10 => What::PeerDisconnected(wire::PeerDisconnected { peer: n[4], error: cause }),
            11 => What::FaultStarted(Box::new(fault)),
            12 => What::FaultEnded(Box::new(fault)),
            13 => What::MembershipChanged(Box::default()),
            14 => What::Note(cause),
            _ => What::Job(wire::JobsChanged { index: first, event: Some(event) }),
        };
        let what = (kind >= 0).then_some(what);
        wire::Observation { seq: n[0], at_ms: n[1], logical, node: n[2], term: n[3], group: n[3] % 2, what, ..Default::default() }
    }
}

fn keys() -> impl Strategy<Value = Body> {
    let code = prop_oneof![
        6 => proptest::char::range(' ', '~').prop_map(KeyCode::Char),
        4 => proptest::sample::select(vec![
            KeyCode::Enter, KeyCode::Esc, KeyCode::Tab, KeyCode::BackTab, KeyCode::Up, KeyCode::Down, KeyCode::Left,
            KeyCode::Right, KeyCode::Home, KeyCode::End, KeyCode::PageUp, KeyCode::PageDown, KeyCode::Backspace,
            KeyCode::Delete, KeyCode::F(1),
        ]),
        1 => any::<char>().prop_map(KeyCode::Char),
    ];
    (code, 0..8u8).prop_map(|(code, m)| {
        Body::Key(KeyEvent::new(code, KeyModifiers::from_bits_truncate(if m < 5 { 0 } else { m })))
    })
}

fn bodies() -> impl Strategy<Value = Body> {
    let news = prop_oneof![
        1 => Just(NodeMsg::Connecting),
        3 => statuses().prop_map(|s| NodeMsg::Snapshot(Arc::new(Status::from_wire(s)))),
        3 => statuses().prop_map(|s| NodeMsg::Status(Arc::new(Status::from_wire(s)))),
        3 => observations().prop_map(|o| NodeMsg::Observed(Arc::new(o))),
        1 => numbers().prop_map(NodeMsg::Dropped),
        1 => (numbers(), texts()).prop_map(|(at_run_ms, why)| NodeMsg::Retrying { at_run_ms, why, cause: None }),
    ];
    prop_oneof![
        4 => (0..7usize, news).prop_map(|(slot, news)| Body::Node(Slot(slot), news)),
        4 => keys(),
        1 => Just(Body::Tick),
        2 => (0..80u16, 0..24u16).prop_map(|(column, row)| Body::Click(column, row)),
        1 => (-9..9isize).prop_map(Body::Wheel),
        1 => (proptest::collection::vec((numbers(), texts(), -1..9i32), 0..9), numbers()).prop_map(|(jobs, applied)| {
            let job = |(id, text, state): (u64, String, i32)| wire::Job {
                id, state, queue: text.clone(), error: text, submitted_at_ms: id, ..Default::default()
            };
            let jobs = jobs.into_iter().map(job).collect();
            let reply = wire::ListReply { jobs, applied, more: true, ..wire::ListReply::default() };
            Body::Table("jobs", FeedKind::Rows, Default::default(), Ok(Arc::new(lists::jobs::table(Arc::new(clean_page(reply)), applied))))
        }),
        1 => (numbers(), texts()).prop_map(|(n, text)| {
            let step = wire::JobEvent { at_ms: n, index: n, what: text.clone(), note: text.clone(), ..Default::default() };
            let job = wire::Job { id: n, payload: text.into(), history: vec![step; 3], ..Default::default() };
            Body::Table("jobs", FeedKind::Details, Default::default(), Ok(Arc::new(lists::jobs::details_table(job, n))))
        }),
        1 => (0..7usize, proptest::collection::vec(texts(), 0..9)).prop_map(|(slot, lines)| {
            Body::Log(Slot(slot), Ok(lines.iter().map(|l| clean(l)).collect()))
        }),
        1 => texts().prop_map(Body::Paste),
        1 => (numbers(), texts(), any::<bool>()).prop_map(|(id, t, ok)| Body::Done(CommandId(id), if ok { Ok(t) } else { Err(t) })),
    ]
}

fn check_sessions(config: &ProptestConfig) {
    proptest!(config.clone(), |(
        from_split in any::<bool>(),
        view in proptest::sample::select(vec!["1", "2", "3", "4"]),
        session in proptest::collection::vec((bodies(), numbers()), 1..60),
        sizes in proptest::collection::vec((1..250u16, 1..80u16), 1..4)
    )| {
        let mut console = if from_split { split() } else { TestConsole::new(5) };
        console.keys(view);
        for (at, (body, ms)) in session.into_iter().enumerate() {
            console.run_ms = console.run_ms.saturating_add(ms % 1000);
            console.tell(body);
            let live = &console.model.live;
            let overview = live.overview();
            let leads = |(_, node): &(Slot, &Node)| {
                node.live_status().is_some_and(|status| {
                    let is_newest = status.role() == wire::Role::Leader && status.term == overview.term.0;
                    // On the wire, the id 0 means that there is no leader.
                    status.node != 0 && is_newest && overview.network.can_lead(status.id())
                })
            };
            let leader = live.slots().find(leads).map(|(slot, _)| slot);
            prop_assert_eq!(overview.leader, leader, "the overview finds the same leader as a search");
            if at % 8 == 0 {
                let (width, height) = sizes[at % sizes.len()];
                console.draw(width, height);
            }
        }
        for (width, height) in sizes.into_iter().chain([(1, 1), (60, 16), (80, 24), (249, 79)]) {
            buffer(&console.model, width, height);
        }
    });
}

#[test]
fn random_sessions_do_not_panic() {
    check_sessions(&ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::with_cases(16)
    });
}

#[test]
#[ignore = "96 sessions"]
fn random_sessions_do_not_panic_in_a_long_run() {
    check_sessions(&ProptestConfig::with_cases(96));
}

#[test]
fn a_screen_without_cells_is_drawn() {
    buffer(&split().model, 0, 0);
    buffer(&split().model, 80, 0);
}
