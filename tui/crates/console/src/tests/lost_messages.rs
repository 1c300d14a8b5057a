//! Lost messages, replies to clients, and removed nodes.

use crossterm::event::KeyCode;
use raftdeck_cluster::world::messages::trace::TraceStep;
use raftdeck_shared::wire::{
    self,
    jobs_changed::Event::{self, Claimed, Due, Submitted},
    observation::What,
};

use super::{
    fixture::{TestConsole, UNIX_MS, election, seen, set_link, status},
    screens::text,
};
use crate::model::{messages, msg::Body};

fn lost(console: &TestConsole) -> Vec<String> {
    let name = |id| console.model.live.name(id);
    let rows = messages::rows(&console.model).into_iter();
    let sentence = |row| match row {
        TraceStep::Lost(lost) => Some(lost.sentence(&name)),
        TraceStep::Heard(_) | TraceStep::Acks(_) => None,
    };
    rows.filter_map(sentence).collect()
}

/// The status of n1, whose cut towards n4 has dropped `count` messages.
fn dropped(count: u64, at_ms: u64) -> wire::NodeStatus {
    let fault = Some(wire::fault_spec::Fault::Cut(wire::CutFault { peer: 4 }));
    let effect = Some(wire::FaultEffect { dropped: count, ..Default::default() });
    let fault = wire::Fault { id: 1, spec: Some(wire::FaultSpec { fault }), effect, ..Default::default() };
    wire::NodeStatus { faults: vec![fault], at_ms: UNIX_MS + at_ms, ..status(1) }
}

#[test]
fn a_vote_request_counts_as_lost_after_a_second_without_an_answer() {
    let mut console = TestConsole::healthy();
    let mut cut = status(2);
    cut.faults = dropped(0, 0).faults;
    console.status(cut);
    console.lose(5);
    for id in 1..=4 {
        let mut raw = status(id);
        set_link(&mut raw, 5, wire::LinkState::Down);
        raw.faults = if id == 2 { dropped(0, 0).faults } else { Vec::new() };
        console.status(raw);
    }
    election().into_iter().filter(|o| o.node != 4).for_each(|o| console.observe(o));
    console.run_ms = 999;
    console.tell(Body::Tick);
    assert_eq!(lost(&console), [] as [&str; 0]);
    assert!(console.model.tick_interval().is_some(), "the console waits for answers");
    console.run_ms = 1_000;
    console.tell(Body::Tick);
    let both = [
        "lost the vote request from n2 to n4 in T7: link cut",
        "lost the vote request from n2 to n5 in T7: n5 is down",
    ];
    assert_eq!(lost(&console), both);
    // Each row can be selected, and Enter goes to its cause.
    console.keys("22");
    let rows = messages::rows(&console.model).len();
    let selected: Vec<_> = (0..rows)
        .map(|_| {
            console.press(KeyCode::Up);
            console.model.browse.message
        })
        .collect();
    assert_eq!(selected.iter().collect::<std::collections::BTreeSet<_>>().len(), rows - 1, "{selected:?}");
    console.press(KeyCode::Down);
    console.press(KeyCode::Enter);
    let cause = console.model.browse.message.expect("a row is selected");
    assert_eq!((cause.node, cause.seq), (2, 1), "n2 became a candidate");
    // The answer of n4 arrives late.
    election().into_iter().filter(|o| o.node == 4).for_each(|o| console.observe(o));
    assert_eq!(lost(&console), both[1..]);
    console.keys("V");
    assert_eq!(lost(&console), [] as [&str; 0], "`V` hides them with the votes");
}

#[test]
fn a_node_that_only_the_console_cannot_reach_may_have_answered() {
    let mut console = TestConsole::healthy();
    console.lose(5);
    election().into_iter().for_each(|o| console.observe(o));
    console.run_ms = 5_000;
    console.tell(Body::Tick);
    assert_eq!(lost(&console), [] as [&str; 0], "n1 to n4 are connected to n5");
}

#[test]
fn messages_dropped_by_a_fault_are_one_row_a_second() {
    let mut console = TestConsole::healthy();
    for (at, count) in [(0, 0), (100, 2), (400, 5), (900, 5), (1_100, 6), (1_300, 6)] {
        console.run_ms = at;
        console.status(dropped(count, at));
    }
    assert_eq!(lost(&console), ["lost 5 messages from n1 to n4: link cut", "lost 1 message from n1 to n4: link cut"]);
    // The count starts at zero in a new process.
    console.snapshot(wire::NodeStatus { boot_id: "boot-1b".into(), ..dropped(0, 5_000) });
    console.run_ms = 5_000;
    console.status(wire::NodeStatus { boot_id: "boot-1b".into(), ..dropped(3, 5_000) });
    assert_eq!(lost(&console).last().map(String::as_str), Some("lost 3 messages from n1 to n4: link cut"));
    console.keys("22");
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains("───── 3 lost: link cut ──────"), "{screen}");
    assert!(screen.contains("lost 3 messages from n1 to n4: link cut"), "the details below the list: {screen}");
}

#[test]
fn replies_to_clients_are_shown_for_the_leader_only() {
    let mut console = TestConsole::healthy();
    // The status names the leader to a console that has not observed the election.
    console.status(status(2));
    let changed = |seq, node, event: Event| {
        seen(seq, node, UNIX_MS + seq, 7, What::Job(wire::JobsChanged { index: seq, event: Some(event) }))
    };
    let job = wire::JobIds { first: 9, last: 9, count: 1 };
    console.observe(changed(20, 2, Submitted(job)));
    console.observe(changed(21, 3, Submitted(job)));
    console.observe(changed(22, 2, Claimed(wire::JobsClaimed { jobs: Some(job), worker: "n4".into() })));
    console.observe(changed(23, 2, Due(2)));
    console.keys("22");
    let screen = text(&console.model, 120, 40);
    let line = |words: &str| screen.lines().filter(|l| l.contains(words)).collect::<Vec<_>>();
    let submitted = line("job 9 submitted");
    assert!(submitted[0].contains("◀") && submitted[0].find('◀') < submitted[0].find("job 9"), "{screen}");
    assert!(!submitted[1].contains('◀') && submitted[1].contains("■"), "n3 is a follower and sends no reply: {screen}");
    assert!(line("job 9 claimed")[0].contains('▶'), "the reply goes to the executor in n4: {screen}");
    assert!(line("2 jobs are now due")[0].contains('■'), "{screen}");
}

#[test]
fn a_removed_node_is_shown_as_gone_and_not_as_down() {
    let mut console = TestConsole::healthy();
    let members = |voters: std::ops::RangeInclusive<u64>| {
        Some(wire::Membership { voters: voters.collect(), ..Default::default() })
    };
    for id in 1..=4 {
        console.status(wire::NodeStatus { membership: members(1..=4), voters: (1..=4).collect(), ..status(id) });
    }
    console.lose(5);
    let events = console.model.live.filtered_events(false, None).into_iter().map(|l| l.text).collect::<Vec<_>>();
    assert_eq!(events, ["console: n5 has left the cluster"]);
    console.run_ms = 60_000;
    console.tell(Body::Tick);
    let screen = text(&console.model, 120, 40);
    let row = screen.lines().find(|l| l.contains(" n5 ")).unwrap_or_default();
    assert!(row.contains("gone") && row.contains("left the cluster") && !row.contains("down"), "{screen}");
    assert!(screen.lines().next().is_some_and(|l| l.contains("● LIVE as of")), "all members are live: {screen}");
    assert!(console.model.tick_interval().is_none(), "the console waits for no node");
    assert_eq!(console.model.live.outages.newest().count(), 0, "a removal is no outage");
    // A member that cannot be reached is down.
    console.lose(4);
    let events = console.model.live.filtered_events(false, None).into_iter().map(|l| l.text).collect::<Vec<_>>();
    assert_eq!(events[1], "console: lost n4: connection refused");
}

/// The node has links to several peers, so the fault must name its own.
#[test]
fn a_fault_on_one_link_names_the_peer() {
    let fault = wire::fault_spec::Fault::Link(wire::LinkFault { peer: 4, delay_ms: 50, ..Default::default() });
    let spec = Some(wire::FaultSpec { fault: Some(fault) });
    let mut console = TestConsole::healthy();
    console.status(wire::NodeStatus { faults: vec![wire::Fault { id: 1, spec, ..Default::default() }], ..status(1) });
    let screen = text(&console.model, 120, 40);
    assert!(screen.contains("n4: delay"), "{screen}");
}
