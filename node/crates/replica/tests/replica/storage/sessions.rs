//! Sessions in the state database.

use raftdeck_jobs::{NewJob, Op, Reply, SessionCall, Submit, limits::SESSION_TTL_MS};
use raftdeck_replica::group::{Command, Reply as AnyReply};
use raftdeck_state_machine::Answer;
use raftdeck_types::Stamp;

use crate::home::{Home, append, entries, start, write};

#[test]
fn sessions_survive_a_restart() {
    let home = Home::new();
    let mut node = home.open();
    append(&mut node, &[write(3, entries(1..=4, 3), 1)]);
    let opened = node.machine.apply(1, &Command::of(Stamp(1000), Op::OPEN_SESSION, None)).answers;
    let [Answer { reply: AnyReply::Jobs(Reply::SessionOpened { session }), .. }] = opened[..] else {
        panic!("{opened:?}")
    };
    let submit = |stamp_ms| {
        let jobs = vec![NewJob { handler: "h".into(), ..NewJob::default() }];
        Command::of(stamp_ms, Op::Submit(Submit::of(jobs)), Some(SessionCall { session, seq: 1 }))
    };
    let first = node.machine.apply(2, &submit(Stamp(1001))).answers.remove(0);
    let changes = node.machine.take_changes();
    node.state_store.write(&mut node.state, &changes, &start(2, 3)).unwrap();
    let hash = node.machine.state_hash();
    drop(node);
    let mut node = home.open();
    assert_eq!(node.machine.state_hash(), hash);
    assert_eq!(first.index, 2);
    assert_eq!(node.machine.apply(3, &submit(Stamp(1002))).answers, [first]);
    assert_eq!(node.machine.service().jobs.live_count(), 1);
    // Log time passes: when another session is opened, the first one has expired and is deleted.
    node.machine.apply(4, &Command::of(Stamp(1002 + SESSION_TTL_MS.0), Op::OPEN_SESSION, None));
    let changes = node.machine.take_changes();
    node.state_store.write(&mut node.state, &changes, &start(4, 3)).unwrap();
    let ids: Vec<i64> = node
        .state
        .prepare("select id from sessions")
        .unwrap()
        .query_map([], |r| r.get(0))
        .unwrap()
        .map(Result::unwrap)
        .collect();
    assert_eq!(ids, [4]);
    let hash = node.machine.state_hash();
    drop(node);
    assert_eq!(home.open().machine.state_hash(), hash);
}
