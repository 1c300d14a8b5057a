//! `raftdeck members`.
//!
//! The leader's list is linearizable: it has every change that was reported as done. Without a leader, the members are printed as
//! the node with the newest log knows them, and a line says so.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::snapshot::{Snapshot, Status};
use raftdeck_shared::{
    client::ClientError,
    ids::{GroupId, NodeId},
    plain::plain,
    wire::{self, MemberRole, MembersReply},
};
use serde_json::{Value, json};

use super::read::{name, role};
use crate::{
    command::{ANYBODY, Context, Execute, Impact, Outcome, Roles},
    connect::{CALL_TIMEOUT, InGroup, Target},
    failure::Failure,
    list::{
        Table,
        row::{Row, Value::Text},
    },
    out::Out,
};

/// Letters of a storage id that are printed.
const STORAGE_SHORT: usize = 8;

/// Without a leader, an election gets this long before the members are printed as they were last known.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The addresses are left out first: `status` has them too.
const TABLE: Table<9> = Table {
    columns: [
        ("NODE", "name"),
        ("ID", "id"),
        ("ROLE", "role"),
        ("API", "api"),
        ("PEER", "peer"),
        ("STORAGE", "storage"),
        ("MATCH", "match"),
        ("LAG", "lag"),
        ("NOTE", "note"),
    ],
    short: None,
    optional: &[4, 3, 5, 6, 1],
};

#[derive(Debug, Default, Args)]
pub struct Members {
    #[command(flatten)]
    group: InGroup,
}

impl Execute for Members {
    const ROLES: Roles = ANYBODY;
    const IMPACT: Impact = Impact::ReadOnly;

    async fn run(&self, context: &Context) -> Result<Outcome, Failure> {
        run(&self.group.select(context.target()?).await?, &context.out).await?;
        Ok(Outcome::PRINTED)
    }

    fn in_group(&self, group: GroupId) -> Option<Self> {
        Some(Members { group: self.group.default_to(group)? })
    }
}

/// The members as the node with the newest log knows them.
fn last_known(snapshot: &Snapshot, status: &Status) -> MembersReply {
    let wire::Membership { voters, outgoing, learners, .. } = status.membership.clone().unwrap_or_default();
    let leaving = outgoing.iter().filter(|node| !voters.contains(node)).map(|node| (*node, MemberRole::Outgoing));
    let learners = learners.iter().map(|learner| (learner.node, MemberRole::Learner));
    let all = voters.iter().map(|node| (*node, MemberRole::Voter)).chain(leaving).chain(learners);
    let member = |(node, role): (u64, MemberRole)| {
        let address = status.known.iter().find(|known| known.node == node).cloned().unwrap_or_default();
        let row = snapshot.by_id(NodeId(node));
        wire::Member {
            node,
            name: snapshot.name(NodeId(node)),
            peer: address.peer,
            api: row.map_or(address.api, |row| row.api.clone()),
            role: role.into(),
            match_index: row.and_then(|row| row.status()).map_or(0, |status| status.last),
            ..wire::Member::default()
        }
    };
    MembersReply {
        term: status.term,
        settled: outgoing.is_empty(),
        last: status.last,
        members: all.map(member).collect(),
        ..MembersReply::default()
    }
}

async fn run(target: &Target, out: &Out) -> Result<(), Failure> {
    let snapshot = target.snapshot().await?;
    let timeout = if snapshot.selected_group().leader.is_some() { CALL_TIMEOUT } else { ELECTION_TIMEOUT };
    let reply = match (target.client_of_caller()?.members(timeout).await, snapshot.newest()) {
        (Err(ClientError::NotDone(_) | ClientError::Unknown(_)), Some(status)) => last_known(&snapshot, status),
        (reply, _) => reply?,
    };
    print(&reply, out)
}

fn print(reply: &MembersReply, out: &Out) -> Result<(), Failure> {
    let storage = |m: &wire::Member| {
        (!m.storage_id.is_empty()).then(|| m.storage_id.chars().take(STORAGE_SHORT).collect::<String>())
    };
    let member = |m: &wire::Member| {
        json!({
            "id": m.node,
            "name": name(m),
            "role": role(m),
            "leader": m.node == reply.leader,
            "peer": plain(&m.peer),
            "api": plain(&m.api),
            "storage": storage(m),
            "match": m.match_index,
            "lag": reply.last.saturating_sub(m.match_index),
            "heard_ms": m.heard_ms,
            "damaged": m.damaged,
            "snapshot": m.snapshot.map(|s| json!({ "stored": s.stored, "bytes": s.bytes })),
        })
    };
    let members: Vec<Value> = reply.members.iter().map(member).collect();
    let leader = reply.members.iter().find(|m| m.node == reply.leader).map(name);
    let (term, settled) = (reply.term, reply.settled);
    out.print(&json!({ "leader": leader, "term": term, "settled": settled, "members": members }), || {
        let row = |member: &wire::Member| {
            Row::new(&member.node)
                .name("name", &member.name)
                .field("id", member.node)
                .field("role", role(member))
                .field("api", &*member.api)
                .field("peer", &*member.peer)
                .field("storage", storage(member))
                .field("match", member.match_index)
                .field("lag", reply.last.saturating_sub(member.match_index))
                .field("note", Text(notes(member, reply.leader)))
        };
        let table = TABLE.text(out.columns, &reply.members.iter().map(row).collect::<Vec<_>>());
        let change = if settled { "" } else { "; members are changing" };
        match &leader {
            Some(leader) => format!("{table}\nleader {leader} (term {term}){change}"),
            None => format!("{table}\nno leader (term {term}): these are the last known members{change}"),
        }
    })
}

/// A member that the leader has not heard for longer is probably down: it answers every heartbeat.
const SILENT_MS: u64 = 1_500;

fn notes(member: &wire::Member, leader: u64) -> String {
    let is_silent = member.heard_ms.is_none_or(|ago| ago > SILENT_MS);
    let notes = [
        (member.node == leader).then(|| "leader".to_owned()),
        (is_silent && leader != 0).then(|| "no contact with the leader".to_owned()),
        member.damaged.then(|| "damaged, being repaired".to_owned()),
        member.snapshot.map(|s| format!("receiving a snapshot: {} of {} bytes", s.stored, s.bytes)),
    ];
    notes.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
