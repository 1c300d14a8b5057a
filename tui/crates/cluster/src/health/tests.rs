//! Each situation gets the same verdict in a cluster with one group and in one with several.

use raftdeck_shared::wire::{self, FaultSpec, GroupStatus, NodeStatus};
use raftdeck_test_support::statuses::{healthy, stop};

use super::{
    groups::State,
    reports::{Report, selected_replica},
    *,
};

/// Gives each node two groups, both copies of its only group.
fn with_two_groups(mut statuses: Vec<NodeStatus>) -> Vec<NodeStatus> {
    for status in &mut statuses {
        status.groups = (1..=2).map(|id| GroupStatus { id, ..selected_replica(status) }).collect();
    }
    statuses
}

fn inject(status: &mut NodeStatus, fault: Fault) {
    status.faults.push(wire::Fault { spec: Some(FaultSpec { fault: Some(fault) }), ..wire::Fault::default() });
}

/// Applies `change` to three healthy nodes, and returns the group's state and leader.
#[track_caller]
fn verdict(change: impl FnOnce(&mut Vec<NodeStatus>)) -> (State, Option<u64>) {
    let mut statuses = healthy(3);
    change(&mut statuses);
    for status in &mut statuses {
        status.membership.get_or_insert(wire::Membership { voters: status.voters.clone(), ..Default::default() });
    }
    let only = Health::of_statuses(&statuses).first().clone();
    let second = Group { id: GroupId(2), ..only.clone() };
    assert_eq!(Health::of_statuses(&with_two_groups(statuses)).groups(), [only.clone(), second]);
    (only.state, only.leader.map(|node| node.0))
}

#[test]
fn a_leader_needs_a_majority_that_stores_its_entries() {
    assert_eq!(verdict(|_| {}), (State::Ok, Some(1)));
    assert_eq!(verdict(|nodes| stop(nodes, 3)), (State::Degraded, Some(1)));
    assert_eq!(verdict(|nodes| stop(nodes, 1)), (State::Electing, None));
    assert_eq!(verdict(|nodes| nodes[0].stalled_nodes = vec![2, 3]), (State::NoQuorum, None));
    assert_eq!(verdict(|nodes| inject(&mut nodes[0], Fault::Pause(wire::PauseFault {}))), (State::Electing, None));
    let cut_off = verdict(|nodes| {
        for peer in [2, 3] {
            inject(&mut nodes[0], Fault::Cut(wire::CutFault { peer }));
        }
    });
    assert_eq!(cut_off, (State::Electing, None));
}

#[test]
fn a_former_leader_cannot_tell_who_stores_entries() {
    let just_healed = verdict(|nodes| {
        (nodes[2].term, nodes[2].leader, nodes[2].stalled_nodes) = (1, 3, vec![1, 2]);
        nodes[2].set_role(wire::Role::Leader);
    });
    assert_eq!(just_healed, (State::Ok, Some(1)));
}

#[test]
fn the_first_candidate_needs_only_a_majority() {
    let state = |role| {
        let mut statuses = healthy(3);
        for status in &mut statuses {
            (status.term, status.leader, status.commit, status.last) = (1, 0, 0, 0);
        }
        statuses[0].set_role(role);
        stop(&mut statuses, 3);
        Health::of_statuses(&statuses).first().state
    };
    assert_eq!([state(wire::Role::Candidate), state(wire::Role::PreCandidate)], [State::Electing, State::NoQuorum]);
}

#[test]
fn a_leader_that_removes_itself_leads_until_it_steps_down() {
    assert_eq!(verdict(|nodes| nodes.iter_mut().for_each(|node| node.voters = vec![2, 3])), (State::Ok, Some(1)));
}

#[test]
fn only_later_reports_vouch_for_a_leader_that_has_gone_silent() {
    for statuses in [healthy(3), with_two_groups(healthy(3))] {
        for (received_ms, leader) in [(500, None), (3_000, Some(NodeId(1)))] {
            let health = Health::of(&Reports {
                current: statuses[1..].iter().map(|status| Report { status, received_ms }).collect(),
                outdated: vec![Report { status: &statuses[0], received_ms: 0 }],
                ..Reports::default()
            });
            assert!(health.groups().iter().all(|group| group.leader == leader), "{health:?}");
        }
    }
}

#[test]
fn without_reports_there_is_one_group_without_a_quorum() {
    let states = Vec::from_iter(Health::default().groups().iter().map(|group| group.state));
    assert_eq!(states, [State::NoQuorum]);
}

#[test]
fn a_predicted_stop_is_what_the_nodes_report_afterwards() {
    for mut statuses in [healthy(5), with_two_groups(healthy(5))] {
        for node in [5, 1, 2] {
            let predicted = Health::of_statuses(&statuses).after(&[Disruption::Stop(NodeId(node))]);
            stop(&mut statuses, node);
            for (predicted, real) in predicted.groups().iter().zip(Health::of_statuses(&statuses).groups()) {
                assert_eq!((predicted.state, predicted.leader), (real.state, real.leader));
                assert_eq!(predicted.missing, real.missing);
            }
        }
    }
}

#[test]
fn a_node_is_needed_if_an_active_fault_can_take_another_vote() {
    let is_needed = |active: Fault| {
        let mut statuses = healthy(3);
        inject(&mut statuses[1], active);
        Health::of_statuses(&statuses).needs(NodeId(1))
    };
    let link = |delay_ms, loss_ppm| Fault::Link(wire::LinkFault { peer: 3, delay_ms, loss_ppm, ..Default::default() });
    assert!(!is_needed(link(50, 1_000)));
    for fault in [link(0, WHOLE_PPM), link(400, 0), Fault::DiskFull(wire::DiskFullFault {})] {
        assert!(is_needed(fault), "{fault:?}");
    }
}
