//! A cluster with several groups.

use std::sync::Arc;

use crossterm::event::KeyCode;
use raftdeck_shared::{ids::GroupId, wire};

use super::{
    fixture::{self, TestConsole, UNIX_MS, role, seen, set_link, toast},
    screens::{snapshot, text},
};
use crate::update::playback;
use raftdeck_cluster::{
    history::{facts::History, recording},
    world::fact::NodeMsg,
};

/// Returns the status of one of five nodes, of which n5 is down. Each group is on three consecutive nodes, and the
/// first running one leads.
pub(super) fn status(node: u64, selected: u64, groups: u64) -> wire::NodeStatus {
    let group = |id: u64| {
        let replicas: Vec<u64> = (0..3).map(|at| (id + at - 1) % 5 + 1).collect();
        let (leader, voters, commit) = (replicas[usize::from(replicas[0] == 5)], replicas.clone(), 1842 - id);
        let learners = if id == 1 { vec![4, 5] } else { Vec::new() };
        let row = wire::GroupStatus { id, replicas, ..Default::default() };
        match id == 1 || voters.contains(&node) {
            true => {
                wire::GroupStatus { term: 7, leader, in_touch: true, commit, last: commit, voters, learners, ..row }
            }
            false => wire::GroupStatus { damaged: true, ..row },
        }
    };
    let wire::GroupStatus { term, leader, commit, last, voters, damaged, .. } = group(selected);
    let mut raw =
        wire::NodeStatus { group: selected, term, leader, commit, last, voters, damaged, ..fixture::status(node) };
    raw.set_role(if leader == node { wire::Role::Leader } else { wire::Role::Follower });
    (raw.groups, raw.applied, raw.voted_for) = ((1..=groups).map(group).collect(), commit, leader);
    raw.log_tail.retain(|cell| cell.index <= last);
    raw.peers.iter_mut().for_each(|peer| peer.match_index = last);
    set_link(&mut raw, 5, wire::LinkState::Down);
    raw
}

fn console(groups: u64) -> TestConsole {
    let mut console = TestConsole::new(5);
    (1..=5).for_each(|node| console.snapshot(status(node, 1, groups)));
    console.lose(5);
    console
}

fn select(console: &mut TestConsole, group: u64) {
    console.run_ms += 1_000;
    console.keys(&format!(":group g{group}"));
    console.press(KeyCode::Enter);
}

fn in_g3(groups: u64) -> TestConsole {
    let mut console = console(groups);
    select(&mut console, 3);
    (1..=4).for_each(|node| console.snapshot(status(node, 3, groups)));
    console
}

#[test]
fn screens_with_a_node_down() {
    let states = [("six groups", 6, ""), ("a kill", 6, "K"), ("64 groups", 64, "")];
    for (width, height) in [(80, 24), (120, 40)] {
        let screens = states.map(|(name, groups, keys)| {
            let mut console = in_g3(groups);
            console.keys(keys);
            format!("== {name}\n{}", text(&console.model, width, height))
        });
        snapshot(&format!("groups_{width}x{height}"), &screens.concat());
    }
}

#[test]
fn the_groups_are_drawn_at_any_size() {
    let mut console = in_g3(30);
    for key in [KeyCode::BackTab, KeyCode::Down, KeyCode::Char('p'), KeyCode::Char('z')] {
        console.press(key);
        for (width, height) in [(60, 16), (61, 60), (200, 16), (200, 60)] {
            assert!(text(&console.model, width, height).contains("Groups"));
        }
    }
    assert_eq!(console.model.live.group(), GroupId(4));
}

#[test]
fn other_groups_and_deleted_replicas_break_no_invariant() {
    let mut console = in_g3(6);
    // Both messages arrive late and are about g1, which another node leads in the same term.
    console.status(status(1, 1, 6));
    console.observe(seen(9, 1, UNIX_MS, 7, role(wire::Role::Leader, None)));
    console.status(wire::NodeStatus { commit: 0, applied: 0, ..status(4, 3, 6) });
    assert_eq!(console.model.live.checks.broken, [""; 0]);
    console.status(wire::NodeStatus { commit: 5, ..status(3, 3, 6) });
    assert_eq!(console.model.live.checks.broken, ["n3: commit fell from 1839 to 5"]);
}

#[test]
fn the_past_and_a_recording_show_the_group_that_was_selected() {
    let mut console = in_g3(6);
    let elected =
        Arc::new(wire::Observation { group: 3, ..seen(1, 3, UNIX_MS - 900, 7, role(wire::Role::Leader, None)) });
    (0..2).for_each(|_| console.node(3, NodeMsg::Earlier(Arc::clone(&elected))));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("g3.jsonl");
    recording::Writer::begin(&file, &console.model.live, &console.model.history).unwrap();
    let (_, replayed) = History::of_records(recording::read(&file).unwrap().into_iter());
    assert_eq!((replayed.group(), replayed.listed_groups()), (GroupId(3), console.model.live.listed_groups()));

    select(&mut console, 7);
    assert_eq!(toast(&console), "no group \"g7\": the cluster has g1 to g6");
    console.keys(">");
    for (run_ms, group, leader, events) in [(500, 1, 0, 0), (2_000, 4, 3, 0), (1_500, 3, 2, 1)] {
        playback::seek(&mut console.model, run_ms);
        let world = console.model.shown();
        assert_eq!(
            (world.group().0, world.overview().leader.unwrap().0, world.events.rare().count()),
            (group, leader, events)
        );
    }
    console.keys(">");
    assert_eq!(toast(&console), "only g3 was recorded in detail at this moment; press L first");
}

#[test]
fn only_replicas_that_answer_count_as_behind() {
    let mut console = console(6);
    let mut slow = status(4, 1, 6);
    (slow.groups[1].commit, slow.groups[1].last) = (1828, 1828);
    console.status(slow);
    assert_eq!(console.model.live.listed_groups()[1].behind, Some(12));
    console.lose(4);
    assert_eq!(console.model.live.listed_groups()[1].behind, Some(0));
}

#[test]
fn groups_that_lose_the_same_leader_share_their_events() {
    let mut console = TestConsole::new(5);
    (1..=5).for_each(|node| console.snapshot(status(node, 1, 7)));
    console.lose(2);
    let mut next = status(3, 1, 7);
    for at in [1, 6] {
        console.run_ms += 106;
        (next.groups[at].term, next.groups[at].leader) = (8, 3);
        console.status(next.clone());
    }
    let lines = console.model.live.filtered_events(false, None).into_iter().map(|line| line.text);
    assert_eq!(
        lines.filter(|line| line.contains("groups")).collect::<Vec<_>>(),
        ["2 groups lost their leader n2", "all groups have a leader again after 212ms (slowest: g7)"]
    );
}

#[test]
fn a_mark_does_not_follow_to_another_group_and_a_confirmation_names_its_key() {
    let mut console = console(3);
    let answer = |console: &mut TestConsole, names: [&'static str; 2]| {
        let keys = names.map(|name| wire::KeyRow { whole_key: name.into(), ..Default::default() }).into();
        let table = crate::lists::keys::table(&wire::KeysSummary { keys, ..Default::default() });
        console.answer(&crate::lists::keys::LIST, crate::model::listing::FeedKind::Rows, table);
    };
    console.enter("keys");
    answer(&mut console, ["cfg", "x"]);
    console.keys(" ");
    console.enter("group g2");
    answer(&mut console, ["a", "cfg"]);
    console.keys("D");
    let screen = console.draw(100, 30);
    assert!(screen.contains("keys delete a --group 2"), "{screen}");
}

#[test]
fn a_typed_command_acts_on_the_group_that_is_shown_unless_it_names_one() {
    for (line, meant) in
        [("keys delete a", "keys delete a --group 2"), ("keys delete a --group 1", "keys delete a --group 1")]
    {
        let mut console = console(3);
        console.enter("group g2");
        console.enter(line);
        let screen = console.draw(100, 30);
        assert!(screen.contains(meant), "{screen}");
    }
}
