//! Asks the leader whether it would make a change of members.
//!
//! The checks are RPCs of their own. An older leader would ignore a flag for a dry run, and make the change.

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{Client, ClientError},
    wire::{
        CheckMemberChangeRequest, CheckPlaceReply, MembersReply, check_member_change_request::Change as MemberChange,
        place_request::Change as Placing,
    },
};
use tonic::Code;

use super::older_leader;
use crate::{connect::CALL_TIMEOUT, failure::Failure};

/// Fails if the change would be refused even with force. Describes the voters that it leaves, if those are no quorum.
pub(super) async fn member_change(
    client: &Client,
    snapshot: &Snapshot,
    members: &MembersReply,
    change: Option<MemberChange>,
) -> Result<Option<String>, Failure> {
    let leaving = match change {
        Some(MemberChange::Remove(node)) => Some(node),
        Some(MemberChange::Add(_)) | None => None,
    };
    let verdict = match client.check_member_change(CheckMemberChangeRequest { change }, CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => {
            older_leader::member_change(snapshot, members, leaving)?
        }
        verdict => verdict?,
    };
    if !verdict.keeps_settings {
        older_leader::check_files(client, leaving).await?;
    }
    Ok(verdict.no_quorum)
}

/// Fails if a change of the placement table would be refused.
pub(super) async fn placing(client: &Client, snapshot: &Snapshot, change: Placing) -> Result<CheckPlaceReply, Failure> {
    match client.check_place(change, CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => older_leader::placing(snapshot, change),
        verdict => Ok(verdict?),
    }
}
