//! Commands for members and leadership, with fake nodes.

use raftdeck_shared::{
    client::{LEADER_HEADER, MEMBERS_HEADER},
    wire::{Member, MemberAddress, MemberRole, MembersReply, Membership, Role},
};
use tonic::{Code, Status, metadata::MetadataMap};

use super::{
    call_at, error,
    fake::{Script, fake_leader},
    ok,
};

fn member(node: u64, role: MemberRole) -> Member {
    Member {
        node,
        name: format!("n{node}"),
        role: role.into(),
        match_index: 90 + node,
        peer: "h:1".into(),
        api: "h:2".into(),
        ..Member::default()
    }
}

/// Three voters and a learner; n1 leads.
fn four_members(script: &mut Script) {
    let mut members: Vec<Member> = (1..=3).map(|node| member(node, MemberRole::Voter)).collect();
    members.push(member(4, MemberRole::Learner));
    members[0].storage_id = "ab23456789abcdef".into();
    members[0].heard_ms = Some(0);
    members[1].damaged = true;
    script.members = MembersReply { term: 3, leader: 1, settled: true, last: 100, members, ..MembersReply::default() };
}

/// The error of a follower, which names the leader.
fn not_the_leader(leader: &str, members: &str) -> Status {
    let mut headers = MetadataMap::new();
    headers.insert(LEADER_HEADER, leader.parse().unwrap());
    headers.insert(MEMBERS_HEADER, members.parse().unwrap());
    Status::with_metadata(Code::FailedPrecondition, "n1 is not the leader", headers)
}

#[tokio::test(flavor = "multi_thread")]
async fn members_are_read_from_the_leader_that_a_follower_names() {
    let leader = fake_leader(four_members);
    let api = leader.api.to_string();
    let first = fake_leader(|script| script.refusal = Some(not_the_leader(&api, "127.0.0.1:1")));
    let (code, stdout, stderr) = call_at(&first, &["members", "--json"]).await;
    assert_eq!((code, stderr.as_str()), (0, ""));
    let n1 = concat!(
        r#"{"leader":"n1","term":3,"settled":true,"members":[{"id":1,"name":"n1","role":"voter","leader":true,"peer":"h:1","#,
        r#""api":"h:2","storage":"ab234567","match":91,"lag":9,"heard_ms":0,"damaged":false,"snapshot":null},"#,
    );
    assert!(stdout.starts_with(n1), "{stdout}");
    let (_, table, _) = call_at(&leader, &["members"]).await;
    let expected = [
        "NODE  ID  ROLE     API  PEER  STORAGE   MATCH  LAG  NOTE",
        "n1     1  voter    h:2  h:1   ab234567     91    9  leader",
        "n2     2  voter    h:2  h:1   -            92    8  no contact with the leader, resyncing",
        "n3     3  voter    h:2  h:1   -            93    7  no contact with the leader",
        "n4     4  learner  h:2  h:1   -            94    6  no contact with the leader",
        "leader n1 (term 3)",
    ];
    assert_eq!(table.lines().collect::<Vec<_>>(), expected);
}

/// Regression: without a leader the commands waited for 30 s, even with an unknown node name.
#[tokio::test(flavor = "multi_thread")]
async fn without_a_leader_the_last_known_members_are_used() {
    let fake = fake_leader(|script| {
        script.election = true;
        (script.status.role, script.status.leader) = (Role::Follower.into(), 0);
        script.status.membership = Some(Membership { voters: vec![1, 2], ..Membership::default() });
        script.status.known = vec![MemberAddress {
            node: 2,
            name: "n2".into(),
            peer: "h:1".into(),
            api: "h:2".into(),
            ..Default::default()
        }];
    });
    for command in ["transfer", "remove"] {
        let (code, _, stderr) = call_at(&fake, &[command, "n9"]).await;
        assert_eq!((code, stderr.as_str()), (1, "error: no node \"n9\": the cluster has n1, n2\n"), "{command}");
    }
    let (code, stdout, _) = call_at(&fake, &["members"]).await;
    let last = stdout.lines().last().unwrap();
    assert_eq!((code, last), (0, "no leader (term 3): these are the last known members"));
    let second: Vec<&str> = stdout.lines().nth(2).unwrap().split_whitespace().collect();
    assert_eq!(second[..5], ["n2", "2", "voter", "h:2", "h:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_is_sent_once_and_its_outcome_is_reported() {
    let fake = fake_leader(four_members);
    let others = [2, 4].map(|node| {
        fake_leader(|script| {
            script.status.node = node;
            script.status.voters = vec![1, 2];
            script.status.set_role(Role::Follower);
        })
    });
    for (node, other) in [2, 4].into_iter().zip(&others) {
        let status = &mut fake.script.lock().unwrap().status;
        status.voters = vec![1, 2];
        status.last = 1;
        status.known.push(MemberAddress {
            node,
            name: format!("n{node}"),
            api: other.api.to_string(),
            ..Default::default()
        });
    }
    assert_eq!(call_at(&fake, &["transfer", "n1"]).await, error(1, "n1 is already the leader"));
    assert_eq!(call_at(&fake, &["transfer", "n4"]).await, error(1, "n4 is not a voter: only a voter can lead"));
    assert!(fake.script.lock().unwrap().requests.is_empty());
    assert_eq!(call_at(&fake, &["transfer", "2", "--json"]).await, error(1, "as scripted"));
    fake.script.lock().unwrap().unknown = true;
    let line = format!("the outcome is unknown: {}: connection reset", fake.api);
    assert_eq!(call_at(&fake, &["transfer", "n2"]).await, error(1, &line));
    assert_eq!(fake.script.lock().unwrap().requests, ["transfer 2", "transfer 2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removal_that_loses_the_majority_requires_force() {
    let fake = fake_leader(four_members);
    fake.script.lock().unwrap().no_quorum = Some("1 of 2 voters, and a quorum is 2 (unreachable or behind: n2)".into());
    let line = "removing n3 would leave 1 of 2 voters, and a quorum is 2 (unreachable or behind: n2); --force removes it anyway";
    assert_eq!(call_at(&fake, &["remove", "n3"]).await, error(1, line));
    assert_eq!(call_at(&fake, &["remove", "n3", "--dry-run"]).await, error(1, line));
    assert_eq!(call_at(&fake, &["remove", "n3", "--force", "--dry-run"]).await.0, 0);
    assert!(fake.script.lock().unwrap().requests.is_empty());
    let (code, stdout, _) = call_at(&fake, &["remove", "n3", "--force", "--json"]).await;
    assert!(code == 0 && stdout.starts_with(r#"{"node":"n3","id":3,"led":false,"took_ms":"#), "{stdout}");
    fake.script.lock().unwrap().no_quorum = None;
    // The first request has no effect, so it is sent again.
    fake.script.lock().unwrap().unknown = true;
    assert_eq!(call_at(&fake, &["remove", "n4"]).await.0, 0);
    assert_eq!(fake.script.lock().unwrap().requests, ["remove 3", "remove 4", "remove 4"]);
    let line = "no node \"n4\": the cluster has n1, n2";
    assert_eq!(call_at(&fake, &["remove", "n4"]).await, error(1, line));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_reports_the_first_entry_of_the_log() {
    let fake = fake_leader(four_members);
    assert_eq!(call_at(&fake, &["snapshot", "n1", "--json"]).await, ok(r#"{"node":"n1","first":41,"cut":40}"#));
    assert_eq!(call_at(&fake, &["snapshot", "n1"]).await, ok("n1: compacted 40 entries; log now starts at 41"));
}
