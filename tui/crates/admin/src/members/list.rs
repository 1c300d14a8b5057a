//! `raftdeck members`: lists the cluster's members.
//!
//! The leader's list is linearizable, so it includes every change that was reported as done. If there is no leader, we
//! print the members known to the node with the newest log, and say so.

use std::time::Duration;

use clap::Args;
use raftdeck_cluster::{
    health::groups::Group,
    snapshot::{Snapshot, Status},
};
use raftdeck_shared::{
    client::ClientError,
    describe,
    ids::NodeId,
    plain::plain,
    wire::{self, MemberRole, MembersReply, Standing},
};
use serde::Serialize;

use super::read::{name, role};
use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, Partial, Reader, Resource, Row, Value, column, table},
};

const STORAGE_ID_CHARS: usize = 8;

/// How long to wait for an election before falling back to the last known members.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Args)]
pub struct Members {}

#[derive(Debug, Serialize)]
pub struct Report {
    leader: Option<String>,
    term: u64,
    settled: bool,
    members: Vec<Member>,
}

impl Resource for Members {
    const ROLES: Roles = ANYBODY;
    /// A narrow terminal drops the addresses first, since `status` shows them too.
    const COLUMNS: Columns = &[
        column("node", 0),
        column("id", 1),
        column("role", 0),
        column("api", 4),
        column("peer", 5),
        column("storage", 3),
        column("match", 2),
        column("lag", 0),
        column("note", 0),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        let snapshot = reader.snapshot().await?;
        let timeout = if snapshot.selected_group().leader.is_some() { reader.timeout } else { ELECTION_TIMEOUT };
        let reply = match (reader.client.members(timeout).await, snapshot.newest()) {
            (Err(ClientError::NotDone(_) | ClientError::Unknown(_)), Some(status)) => last_known(snapshot, status),
            (reply, _) => reply?,
        };
        let members: Vec<Member> =
            reply.members.iter().map(|member| Member::of(member, &reply, snapshot.selected_group())).collect();
        let leader = members.iter().find(|member| member.leader).map(|member| member.name.clone());
        Ok(Partial::complete(Report { leader, term: reply.term, settled: reply.settled, members }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.members.iter().map(Member::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let table = table(Self::COLUMNS, width, &Self::rows(report));
        let change = if report.settled { "" } else { "; members are changing" };
        match &report.leader {
            Some(leader) => format!("{table}\nleader {leader} (term {}){change}", report.term),
            None => format!("{table}\nno leader (term {}): these are the last known members{change}", report.term),
        }
    }
}

#[derive(Debug, Serialize)]
struct Member {
    id: u64,
    name: String,
    role: &'static str,
    leader: bool,
    peer: String,
    api: String,
    storage: Option<String>,
    r#match: u64,
    lag: u64,
    heard_ms: Option<u64>,
    damaged: bool,
    snapshot: Option<wire::SnapshotProgress>,
    #[serde(skip)]
    notes: String,
}

impl Member {
    fn of(member: &wire::Member, reply: &MembersReply, group: &Group) -> Member {
        Member {
            id: member.node,
            name: name(member),
            role: role(member),
            leader: member.node == reply.leader,
            peer: plain(&member.peer),
            api: plain(&member.api),
            storage: (!member.storage_id.is_empty())
                .then(|| member.storage_id.chars().take(STORAGE_ID_CHARS).collect()),
            r#match: member.match_index,
            lag: reply.last.saturating_sub(member.match_index),
            heard_ms: member.heard_ms,
            damaged: member.damaged,
            snapshot: member.snapshot,
            notes: notes(member, reply.leader, group),
        }
    }

    fn row(&self) -> Row {
        Row::new(&self.id)
            .name("node", &self.name)
            .field("id", self.id)
            .field("role", self.role)
            .field("api", &*self.api)
            .field("peer", &*self.peer)
            .field("storage", self.storage.as_deref())
            .field("match", self.r#match)
            .field("lag", self.lag)
            .field("note", Value::Text(self.notes.clone()))
    }
}

/// Returns the members according to `status`, which comes from the node with the newest log.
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

/// Members answer every heartbeat, so one that has been silent for longer than this is probably down.
const SILENCE_MAX_MS: u64 = 1_500;

/// Returns the remarks for a member's `note` column. `leader` is the leader's id, or 0 if there is none.
fn notes(member: &wire::Member, leader: u64, group: &Group) -> String {
    let is_silent = member.heard_ms.is_none_or(|ago| ago > SILENCE_MAX_MS);
    let mut notes = Vec::new();
    if member.node == leader {
        notes.push("leader".to_owned());
    }
    if is_silent && leader != 0 {
        notes.push("no contact with the leader".to_owned());
    }
    // If we do not reach the member, go by what the leader knows.
    let known_to_leader = (member.damaged || member.promote).then_some(Standing::Resyncing);
    let lacking = group.lacking_standing(NodeId(member.node)).or(known_to_leader);
    notes.extend(lacking.map(|standing| describe::standing(standing).to_owned()));
    if let Some(snapshot) = member.snapshot {
        notes.push(format!("receiving a snapshot: {} of {} bytes", snapshot.stored, snapshot.bytes));
    }
    notes.join(", ")
}
