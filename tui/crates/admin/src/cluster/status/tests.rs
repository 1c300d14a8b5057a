//! Tests the status report (leader, quorum, JSON and tables) against given node replies.

use raftdeck_cluster::snapshot::Node;
use raftdeck_shared::wire::{
    Fault, GroupStatus, Latency, LinkState, Membership, NodeStatus, PeerStatus, QueueStatus, Role,
};

use super::*;

fn status(node: u64, role: Role, term: u64, leader: u64) -> NodeStatus {
    NodeStatus {
        node,
        name: format!("n{node}"),
        pid: 100 + node as u32,
        role: role.into(),
        term,
        leader,
        last: 9,
        commit: 8,
        applied: 7,
        state_hash: 0xab,
        voters: vec![1, 2, 3],
        ..NodeStatus::default()
    }
}

fn snapshot(statuses: [Option<NodeStatus>; 3]) -> Snapshot {
    crate::tests::snapshot(3, &Vec::from_iter(statuses.into_iter().flatten()))
}

#[test]
fn the_node_that_all_follow_is_the_leader() {
    let all = snapshot([
        Some(status(1, Role::Follower, 4, 2)),
        Some(status(2, Role::Leader, 4, 2)),
        Some(status(3, Role::Follower, 4, 2)),
    ]);
    assert_eq!(all.leader().map(|s| s.node), Some(2));
}

#[test]
fn a_stale_leader_does_not_hide_the_new_one() {
    let cut = snapshot([
        Some(status(1, Role::Leader, 4, 1)),
        Some(status(2, Role::Leader, 6, 2)),
        Some(status(3, Role::Follower, 6, 2)),
    ]);
    assert_eq!(cut.leader().map(|s| s.node), Some(2));
}

#[test]
fn a_leader_without_followers_is_not_reported() {
    let cut = snapshot([
        Some(status(1, Role::Leader, 4, 1)),
        Some(status(2, Role::Candidate, 5, 0)),
        Some(status(3, Role::Follower, 5, 0)),
    ]);
    assert!(cut.leader().is_none());
    let report = super::report(&cut);
    assert_eq!((report.leader, report.term), (None, 5));
    let alone = snapshot([Some(status(1, Role::Leader, 4, 1)), None, None]);
    assert!(alone.leader().is_none());
    assert!(!super::report(&alone).quorum.ok);
}

#[test]
fn not_all_voters_are_counted_if_the_followers_cannot_reach_each_other() {
    let linked = |node: u64, role| {
        let link = |peer| if node == 1 || peer == 1 { LinkState::Up } else { LinkState::Down };
        let peer =
            |peer| PeerStatus { node: peer, link: link(peer).into(), heard_ms: Some(9), ..PeerStatus::default() };
        Some(NodeStatus { peers: (1..=3).filter(|peer| *peer != node).map(peer).collect(), ..status(node, role, 4, 1) })
    };
    let text =
        report(&snapshot([linked(1, Role::Leader), linked(2, Role::Follower), linked(3, Role::Follower)])).text(None);
    assert!(text.contains("only 2 of 3 voters") && !text.contains("3 of 3"), "{text}");
}

#[test]
fn an_unreachable_leader_is_not_reported() {
    let dead = snapshot([None, Some(status(2, Role::Follower, 4, 1)), Some(status(3, Role::Follower, 4, 1))]);
    assert_eq!(dead.selected_group().leader, None);
}

#[test]
fn nodes_without_a_known_address_are_reported_by_their_peers() {
    let peer = |node: u64, link: LinkState| PeerStatus { node, link: link.into(), ..PeerStatus::default() };
    let peers = vec![PeerStatus { heard_ms: Some(20), ..peer(1, LinkState::Up) }, peer(3, LinkState::Down)];
    let follower = NodeStatus { peers, ..status(2, Role::Follower, 4, 1) };
    let only_follower = snapshot([None, Some(follower), None]).nodes.swap_remove(1);
    let report = super::report(&Snapshot::new(vec![only_follower], GroupId::FIRST));
    assert_eq!((report.leader.as_deref(), report.quorum.up, report.quorum.ok), (Some("n1"), 2, true));
}

/// n3 is being removed when n2 fails. Two of the three old voters are left, but only one of the two new ones.
#[test]
fn a_membership_change_needs_both_majorities() {
    let changing = |node| {
        let membership = Membership { voters: vec![1, 2], outgoing: vec![1, 2, 3], ..Membership::default() };
        Some(NodeStatus { membership: Some(membership), ..status(node, Role::Follower, 4, 0) })
    };
    let report = super::report(&snapshot([changing(1), None, changing(3)]));
    assert_eq!((report.quorum.up, report.quorum.needed, report.quorum.ok), (1, 2, false));
    let words = report.text(None);
    assert!(
        words
            .ends_with("no leader (term 4); NO QUORUM: 1 of 2 voters reach each other and store entries, 2 are needed"),
        "{words}"
    );
}

#[test]
fn nodes_without_connections_have_no_quorum() {
    let alone = |node: u64| {
        let cut = |peer| PeerStatus { node: peer, link: LinkState::Cut.into(), ..PeerStatus::default() };
        let peers = (1..=3).filter(|peer| *peer != node).map(cut).collect();
        Some(NodeStatus { peers, faults: vec![Fault::default(); 2], ..status(node, Role::PreCandidate, 4, 0) })
    };
    let report = super::report(&snapshot([1, 2, 3].map(alone)));
    assert_eq!((report.quorum.up, report.quorum.ok, report.faults), (1, false, 6));
    let words = report.text(None);
    assert!(words.ends_with("2 are needed\n6 faults active: see `raftdeck faults`"), "{words}");
}

/// The others have not noticed yet that n1 is cut off, and still follow it.
#[test]
fn the_quorum_is_that_of_the_nodes_which_reach_each_other() {
    let linked = |node: u64, links: [(u64, LinkState); 2]| {
        let peers = links.map(|(peer, link)| PeerStatus { node: peer, link: link.into(), ..PeerStatus::default() });
        let role = if node == 1 { Role::Leader } else { Role::Follower };
        Some(NodeStatus { peers: peers.to_vec(), ..status(node, role, 4, 1) })
    };
    let (up, cut) = (LinkState::Up, LinkState::Cut);
    let nodes = [linked(1, [(2, cut), (3, cut)]), linked(2, [(1, cut), (3, up)]), linked(3, [(1, cut), (2, up)])];
    let quorum = super::report(&snapshot(nodes)).quorum;
    assert_eq!((quorum.up, quorum.ok), (2, true));
}

#[test]
fn a_node_whose_process_has_ended_is_down_although_a_peer_has_not_noticed() {
    let peer = |node: u64| PeerStatus { node, link: LinkState::Up.into(), ..PeerStatus::default() };
    let left = NodeStatus { peers: vec![peer(1), peer(3)], ..status(2, Role::Follower, 4, 1) };
    let mut left = raftdeck_cluster::snapshot::Status::from(left);
    left.close_links(&[NodeId(1), NodeId(3)]);
    let quorum = super::report(&snapshot([None, Some(left.message().clone()), None])).quorum;
    assert_eq!((quorum.up, quorum.ok), (1, false));
}

#[test]
fn a_node_that_is_low_on_disk_space_is_named() {
    let low = raftdeck_shared::wire::DiskSpace { free_bytes: 90_000_000, limit_bytes: 200_000_000 };
    let leader = NodeStatus { disk_space: Some(low), ..status(1, Role::Leader, 4, 1) };
    let snapshot = snapshot([Some(leader), None, None]);
    let words = super::Report { problems: diagnose(&snapshot), ..super::report(&snapshot) }.text(None);
    assert!(words.contains("\nn1: low on disk space: 90 MB free, the limit is 200 MB\n  delete what fills"), "{words}");
}

#[test]
fn status_has_exact_json_with_nulls_for_a_node_that_is_down() {
    let mut leader = status(1, Role::Leader, 4, 1);
    let queue = QueueStatus { name: "default".into(), available: 1, running: 2, ..QueueStatus::default() };
    leader.queues = vec![QueueStatus {
        completed: 3,
        cancelled: 4,
        discarded: 5,
        scheduled: 6,
        retryable: 7,
        paused: true,
        ..queue
    }];
    let report = super::report(&snapshot([Some(leader), Some(status(2, Role::Follower, 4, 1)), None]));
    assert_eq!(
        serde_json::to_string(&report).unwrap(),
        concat!(
            r#"{"nodes":[{"id":"n1","name":"n1","api":"127.0.0.1:7101","peer":"127.0.0.1:7201","pid":101,"up":true,"role":"leader","standing":"voter","safe_to_stop":false,"#,
            r#""term":4,"leader":"n1","last":9,"commit":8,"applied":7,"state_hash":"00000000000000ab","version":"","certificate_expires_ms":null,"needs_restart":[],"clock_ahead_ms":0,"memory":null,"disk_space":null,"fsync_p50_ms":null,"fsync_p99_ms":null},"#,
            r#"{"id":"n2","name":"n2","api":"127.0.0.1:7102","peer":"127.0.0.1:7202","pid":102,"up":true,"role":"follower","standing":"voter","safe_to_stop":false,"#,
            r#""term":4,"leader":"n1","last":9,"commit":8,"applied":7,"state_hash":"00000000000000ab","version":"","certificate_expires_ms":null,"needs_restart":[],"clock_ahead_ms":0,"memory":null,"disk_space":null,"fsync_p50_ms":null,"fsync_p99_ms":null},"#,
            r#"{"id":"n3","name":"n3","api":"127.0.0.1:7103","peer":"127.0.0.1:7203","pid":null,"up":false,"role":null,"standing":null,"safe_to_stop":true,"#,
            r#""term":null,"leader":null,"last":null,"commit":null,"applied":null,"state_hash":null,"version":null,"certificate_expires_ms":null,"needs_restart":null,"clock_ahead_ms":null,"memory":null,"disk_space":null,"fsync_p50_ms":null,"fsync_p99_ms":null}],"#,
            r#""leader":"n1","term":4,"quorum":{"needed":2,"up":2,"ok":true},"can_commit":true,"commit_p50_ms":null,"commit_p99_ms":null,"problems":[],"faults":0,"queues":[{"name":"default","#,
            r#""available":1,"running":2,"scheduled":6,"retryable":7,"blocked":0,"suspended":0,"completed":3,"cancelled":4,"discarded":5,"paused":true}]}"#,
        )
    );
}

#[test]
fn status_is_printed_as_a_table() {
    let latency = |p99_us| Some(Latency { p50_us: 800, p99_us });
    let leader =
        NodeStatus { commit_latency: latency(14_020), fsync_latency: latency(1_250), ..status(1, Role::Leader, 4, 1) };
    let words = super::report(&snapshot([Some(leader), Some(status(2, Role::Follower, 4, 1)), None])).text(None);
    assert_eq!(
        words,
        "\
NODE  API             PEER            PID  ROLE      TERM  LEADER  LAST  COMMIT  APPLIED  FSYNC  HASH
n1    127.0.0.1:7101  127.0.0.1:7201  101  leader       4  n1         9       8        7  1.3ms  00000000000000ab
n2    127.0.0.1:7102  127.0.0.1:7202  102  follower     4  n1         9       8        7  -      00000000000000ab
n3    127.0.0.1:7103  127.0.0.1:7203    -  down         -  -          -       -        -  -      -
leader n1 in term 4; quorum: 2 of 3 voters; commit p50 0.8ms p99 14.1ms"
    );
}

/// With large numbers, no line is wider than the terminal. Without a terminal, all columns are printed.
#[test]
fn the_tables_fit_the_terminal() {
    let queue = |name: &str| QueueStatus { name: name.into(), completed: 12_345_678, ..QueueStatus::default() };
    let grown = |node: u64, role: Role| NodeStatus {
        pid: 1_234_567,
        last: 1_234_567,
        commit: 1_234_567,
        applied: 1_234_567,
        queues: vec![queue("default"), queue("a-queue-of-a-long-name")],
        ..status(node, role, 12, 1)
    };
    let report = super::report(&snapshot([Role::Leader, Role::Follower, Role::Follower].map({
        let mut node = 0;
        move |role| {
            node += 1;
            Some(grown(node, role))
        }
    })));
    let full = report.text(None);
    let widest = |words: &str| words.lines().map(|line| line.chars().count()).max();
    assert!(widest(&full) > Some(80), "{full}");
    assert_eq!(report.text(Some(200)), full);
    let narrow = report.text(Some(80));
    assert!(widest(&narrow) <= Some(80), "{narrow}");
    assert!(
        narrow.starts_with(
            "\
NODE  API             ROLE      TERM  LEADER     LAST   COMMIT  APPLIED  FSYNC
"
        ),
        "{narrow}"
    );
    for kept in ["a-queue-of-a-long-name", "(PEER, PID, HASH hidden: terminal too narrow)"] {
        assert!(narrow.contains(kept), "{narrow}");
    }
    assert!(widest(&report.text(Some(64))) <= Some(64), "{}", report.text(Some(64)));
}

#[test]
fn learners_and_draining_and_dead_nodes_are_named() {
    let node = |id, role| {
        let groups = vec![GroupStatus { id: 1, voters: vec![1], learners: vec![2, 3], ..GroupStatus::default() }; 2];
        Some(NodeStatus { groups, voters: vec![1], draining: vec![2], dead: vec![3], ..status(id, role, 4, 1) })
    };
    let words = super::report(&snapshot([node(1, Role::Leader), node(2, Role::Follower), None])).text(None);
    let roles: Vec<_> = words.lines().take(4).filter_map(|line| line.split_whitespace().nth(4)).collect();
    assert_eq!(roles, ["ROLE", "leader", "learner", "down"]);
    assert!(words.ends_with("\nn2 is drained\nn3 is marked as dead"), "{words}");
}

#[test]
fn a_cluster_that_cannot_commit_is_an_outage() {
    let outage = |statuses| super::report(&snapshot(statuses)).outage();
    let (leader, follower) = (|| Some(status(1, Role::Leader, 4, 1)), |node| status(node, Role::Follower, 4, 1));
    assert_eq!(outage([leader(), Some(follower(2)), None]), None);
    assert_eq!(outage([None, Some(follower(2)), Some(follower(3))]).unwrap(), "no leader: nothing can be committed");
    let (damaged, empty) =
        (NodeStatus { damaged: true, ..follower(2) }, NodeStatus { last: 0, commit: 0, ..follower(2) });
    for second in [None, Some(damaged), Some(empty)] {
        assert_eq!(outage([leader(), second, None]).unwrap(), "no quorum: nothing can be committed");
    }
}

#[test]
fn conflicting_data_in_another_group_is_a_failure() {
    let with = |problems| {
        let leader = NodeStatus { problems, ..status(1, Role::Leader, 4, 1) };
        snapshot([Some(leader), Some(status(2, Role::Follower, 4, 1)), Some(status(3, Role::Follower, 4, 1))])
    };
    assert_eq!(conflicting_replica(&with(Vec::new())), None);
    for kind in [Kind::SecondCopy, Kind::Diverged] {
        let conflict = conflicting_replica(&with(vec![kind.problem(2, "in group 3")]));
        assert_eq!(conflict.as_deref(), Some("n2: in group 3"));
    }
}

#[test]
fn a_removed_node_is_neither_down_nor_missing_from_a_read() {
    let node = |id, role| {
        let membership = Some(Membership { voters: vec![1, 2], ..Membership::default() });
        Some(NodeStatus { membership, voters: vec![1, 2], ..status(id, role, 4, 1) })
    };
    let snapshot = snapshot([node(1, Role::Leader), node(2, Role::Follower), None]);
    let words = super::report(&snapshot).text(None);
    assert!(!words.contains("down"), "{words}");
    assert!(words.ends_with("2 of 2 voters\nn3 is in the cluster file, but is not a member"), "{words}");
    assert!(snapshot.present().all(Node::answers));
}

#[test]
fn problems_follow_the_queues() {
    let queues = Vec::from_iter((0..30).map(|number| QueueStatus {
        name: format!("queue-{number}"),
        available: 1,
        ..Default::default()
    }));
    let problems = vec![Kind::SlowDisk.problem(1, "disk is slow")];
    let leader = NodeStatus { queues, problems, ..status(1, Role::Leader, 4, 1) };
    let snapshot =
        snapshot([Some(leader), Some(status(2, Role::Follower, 4, 1)), Some(status(3, Role::Follower, 4, 1))]);
    let words = Report { problems: diagnose(&snapshot), ..super::report(&snapshot) }.text(None);
    let (_, after_queues) = words.rsplit_once("queue-").unwrap();
    assert!(after_queues.contains("disk is slow"), "{words}");
}
