//! What the console derives from statuses and observations.

use raftdeck_cluster::{
    snapshot::status::Status,
    world::{
        fact::{NodeMsg, Slot},
        node::Conn,
    },
};
use raftdeck_shared::{
    ids::NodeId,
    wire::{self, observation::What},
};

use super::fixture::{TestConsole, UNIX_MS, committed, election, role, seen, set_link, split, status};

fn events(console: &TestConsole) -> Vec<String> {
    console.model.live.filtered_events(console.model.shows_all_events, None).into_iter().map(|l| l.text).collect()
}

#[test]
fn an_unreachable_node_keeps_its_last_status() {
    let mut console = TestConsole::healthy();
    console.lose(5);
    let node = &console.model.live.nodes[4];
    assert!(!node.live());
    assert_eq!(node.last_status().map(|s| s.commit), Some(1841));
    assert_eq!(events(&console), ["console: lost n5: connection refused"]);
    console.node(5, NodeMsg::Connecting);
    console.lose(5);
    assert_eq!(events(&console).len(), 1, "a further failed attempt adds no event");
    console.snapshot(wire::NodeStatus { boot_id: "boot-5b".into(), ..status(5) });
    assert_eq!(events(&console)[1], "console: n5 is back, as a new process");
}

#[test]
fn a_late_status_of_an_unreachable_node_is_ignored() {
    let mut console = TestConsole::healthy();
    console.lose(5);
    console.status(wire::NodeStatus { commit: 1843, ..status(5) });
    assert!(!console.model.live.nodes[4].live());
    assert_eq!(
        console.model.live.nodes[4].last_status().map(|s| s.commit),
        Some(1841),
        "the last status is from before the connection was lost"
    );
}

#[test]
fn observations_are_listed_once_and_in_causal_order() {
    let mut console = TestConsole::healthy();
    for o in election().into_iter().chain(election()) {
        console.observe(o);
    }
    assert_eq!(
        events(&console),
        [
            "n2 starts an election for term 7: 3 pre-votes",
            "n1 votes for n2 in term 7",
            "n3 votes for n2 in term 7",
            "n4 declines to vote for n2 in term 7: the candidate's log is behind",
            "n2 becomes leader of term 7: 3 votes",
            "n2 commits 1840..1841; job 312 completed",
        ]
    );
}

#[test]
fn commits_of_a_follower_are_not_listed() {
    let mut console = TestConsole::healthy();
    let commit = |seq, term| seen(seq, 2, 0, term, committed(1843 + seq));
    console.observe(commit(1, 7));
    console.observe(commit(2, 8));
    assert_eq!(
        events(&console),
        ["n2 commits entries up to 1844"],
        "the last status of n2 is still that of the leader of term 7"
    );
}

#[test]
fn observations_are_numbered_from_one_after_a_restart() {
    let mut console = TestConsole::healthy();
    let started = |seq| seen(seq, 3, 0, 0, What::NodeStarted(wire::NodeStarted {}));
    console.observe(started(900));
    console.observe(started(1));
    assert_eq!(events(&console).len(), 1);
    console.snapshot(wire::NodeStatus { boot_id: "boot-3b".into(), ..status(3) });
    console.observe(started(1));
    assert_eq!(events(&console), ["n3 started (2 times)"]);
}

#[test]
fn dropped_observations_are_counted() {
    let mut console = TestConsole::healthy();
    console.node(2, NodeMsg::Dropped(40));
    assert_eq!(events(&console), ["-- missed 40 events of n2 --"]);
    assert_eq!(console.model.live.nodes[1].dropped, 40);
}

#[test]
fn a_leader_that_only_the_console_cannot_reach_still_leads() {
    let mut console = TestConsole::healthy();
    console.lose(2);
    assert_eq!(console.model.live.overview().leader, None, "its followers have not reported since");
    console.run_ms += 3_000;
    for id in [1, 3, 4, 5] {
        console.status(status(id));
    }
    assert_eq!(console.model.live.overview().leader, Some(Slot(1)));
    let screen = console.draw(120, 40);
    assert!(
        screen.contains("Leader unreachable") && screen.contains("n2 leads term 7") && screen.contains("not reachable"),
        "{screen}"
    );
}

#[test]
fn a_leader_in_an_old_term_or_without_a_majority_is_stale() {
    let console = split();
    let overview = console.model.live.overview();
    assert_eq!(overview.leader, Some(Slot(1)));
    assert_eq!(overview.stale.into_iter().collect::<Vec<_>>(), [Slot(3)]);
    let mut console = TestConsole::healthy();
    let mut alone = status(2);
    (1..=5).for_each(|p| set_link(&mut alone, p, wire::LinkState::Cut));
    console.status(alone);
    let overview = console.model.live.overview();
    assert_eq!(overview.leader, None);
    assert!(overview.stale.contains(&Slot(1)), "n2 has the highest term, but no connections");
    assert!(overview.network.has_quorum(), "the four others are connected");
}

#[test]
fn a_leader_is_stale_only_once_candidates_have_taken_its_majority() {
    let candidate = |id| wire::NodeStatus { role: wire::Role::Candidate.into(), term: 8, leader: 0, ..status(id) };
    let mut console = TestConsole::healthy();
    for id in [5, 4] {
        console.status(candidate(id));
        let screen = console.draw(120, 40);
        assert!(screen.contains("n2 leads term 7") && !screen.contains("stale leader"), "{screen}");
    }
    console.status(candidate(3));
    let screen = console.draw(120, 40);
    assert!(screen.contains("No leader") && screen.contains("stale leader"), "{screen}");
}

#[test]
fn a_node_that_only_the_console_cannot_reach_counts_towards_the_quorum() {
    let mut console = TestConsole::healthy();
    console.lose(5);
    assert!(console.model.live.overview().up(NodeId(5)), "n1 to n4 are connected to it");
    for id in 1..=4 {
        let mut raw = status(id);
        set_link(&mut raw, 5, wire::LinkState::Down);
        console.status(raw);
    }
    assert!(!console.model.live.overview().up(NodeId(5)));
}

#[test]
fn the_time_without_a_leader_is_calculated_from_the_clocks_of_the_nodes() {
    let mut console = TestConsole::healthy();
    console.run_ms = 1_000;
    // The leader had a majority until n3 received its last heartbeat; n5 alone still receives them. A pre-candidate no longer
    // reports its last heartbeat.
    console.status(wire::NodeStatus { at_ms: UNIX_MS + 61, heard_ms: 1, ..status(3) });
    console.status(wire::NodeStatus { at_ms: UNIX_MS + 800, heard_ms: 1, ..status(5) });
    console.lose(2);
    assert!(console.model.live.leadership.lost.is_some());
    console.status(wire::NodeStatus {
        role: wire::Role::PreCandidate.into(),
        at_ms: UNIX_MS + 900,
        heard_ms: 0,
        ..status(4)
    });
    console.observe(seen(1, 3, UNIX_MS + 1_360, 8, role(wire::Role::Leader, None)));
    // The status of the new leader arrives late.
    console.run_ms = 4_000;
    console.status(wire::NodeStatus { role: wire::Role::Leader.into(), term: 8, at_ms: UNIX_MS + 3_000, ..status(3) });
    assert_eq!(events(&console).last().map(String::as_str), Some("n3 wins term 8 after 1.3s without a leader"));
    assert!(console.model.live.leadership.lost.is_none());
}

/// Nodes send ten statuses a second, but report a broken connection at once.
#[test]
fn the_time_without_a_leader_starts_when_its_connections_break() {
    let mut console = TestConsole::healthy();
    for (seq, node) in [(1, 1), (2, 3)] {
        let lost = wire::PeerDisconnected { peer: 2, error: "connection refused".into() };
        console.observe(seen(seq, node, UNIX_MS + 460, 7, What::PeerDisconnected(lost)));
    }
    console.lose(2);
    console.status(wire::NodeStatus { role: wire::Role::Leader.into(), term: 8, at_ms: UNIX_MS + 500, ..status(3) });
    assert_eq!(events(&console).last().map(String::as_str), Some("n3 wins term 8 after 40ms without a leader"));
}

/// The last statuses of the followers are 400 ms old, but the old leader had a majority until the transfer.
#[test]
fn the_time_without_a_leader_starts_with_a_transfer() {
    let mut console = TestConsole::healthy();
    let cause = wire::Cause { reason: wire::Reason::Transfer.into(), ..Default::default() };
    console.observe(seen(1, 3, UNIX_MS + 400, 8, role(wire::Role::Candidate, Some(cause))));
    console.observe(seen(2, 3, UNIX_MS + 412, 8, role(wire::Role::Leader, None)));
    console.status(wire::NodeStatus { role: wire::Role::Leader.into(), term: 8, at_ms: UNIX_MS + 500, ..status(3) });
    let events = events(&console);
    assert!(events.iter().any(|event| event == "n3 wins term 8 after 12ms without a leader"), "{events:?}");
}

#[test]
fn the_status_of_a_node_of_another_cluster_is_ignored() {
    let mut console = TestConsole::new(3);
    console.snapshot(wire::NodeStatus { cluster_id: "prod".into(), ..status(2) });
    assert_eq!(console.model.live.nodes[1].conn, Conn::Foreign("prod".into()));
    assert!(console.model.live.nodes[1].last_status().is_none());
}

#[test]
fn checks_find_two_leaders_a_lower_commit_and_different_entries() {
    let mut console = TestConsole::healthy();
    assert!(console.model.live.checks.broken.is_empty());
    console.status(wire::NodeStatus { role: wire::Role::Leader.into(), ..status(3) });
    console.status(wire::NodeStatus { commit: 1700, ..status(1) });
    let mut forked = status(4);
    forked.log_tail[60].term = 9;
    forked.commit = 1841;
    console.status(forked);
    assert_eq!(
        console.model.live.checks.broken,
        [
            "both n2 and n3 lead term 7",
            "n1: commit fell from 1841 to 1700",
            "entry 1838: term 6 committed on n1, term 9 on n4",
        ]
    );
}

#[test]
fn a_clock_that_jumps_back_does_not_move_the_console_back() {
    let mut console = TestConsole::healthy();
    console.run_ms = 5_000;
    console.lose(5);
    let now = console.model.live.now;
    console.run_ms = 1_000;
    console.status(wire::NodeStatus { at_ms: UNIX_MS - 3_600_000, commit: 1842, ..status(2) });
    assert_eq!(console.model.live.now, now);
    assert_eq!(console.model.live.nodes[1].last_status().map(|s| s.commit), Some(1842), "the status is accepted");
    console.keys("p,,");
    assert!(console.model.playback.is_some());
}

#[test]
fn only_ages_differ_between_statuses_of_an_idle_node() {
    let from_wire = Status::from_wire;
    let before = from_wire(status(3));
    let mut later = status(3);
    (later.at_ms, later.heard_ms, later.election_left_ms, later.election_timeout_ms) = (UNIX_MS + 1_000, 2, 90, 480);
    later.peers.iter_mut().for_each(|peer| peer.heard_ms = Some(1));
    assert!(from_wire(later.clone()).has_only_aged(&before));
    let changes: [fn(&mut wire::NodeStatus); 5] = [
        |raw| raw.commit += 1,
        |raw| raw.executing += 1,
        |raw| raw.leader = 0,
        |raw| raw.queues[0].available += 1,
        |raw| set_link(raw, 2, wire::LinkState::Down),
    ];
    for change in changes {
        let mut raw = later.clone();
        change(&mut raw);
        assert!(!from_wire(raw).has_only_aged(&before));
    }
}

#[test]
fn a_leader_is_stale_as_soon_as_its_cuts_are_observed() {
    let mut console = TestConsole::healthy();
    for (id, peer) in (1..).zip([1, 3, 4]) {
        let cut = wire::fault_spec::Fault::OneWayCut(wire::OneWayCutFault { peer });
        let fault = wire::Fault { id, spec: Some(wire::FaultSpec { fault: Some(cut) }), ..Default::default() };
        console.observe(seen(id, 2, UNIX_MS + id, 7, What::FaultStarted(Box::new(fault))));
    }
    let overview = console.model.live.overview();
    assert_eq!(overview.leader, None);
    assert!(overview.stale.contains(&Slot(1)) && !overview.network.can_lead(NodeId(2)));
}
