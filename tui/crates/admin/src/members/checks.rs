//! Asks the leader whether it would accept a membership change.
//!
//! The checks are separate RPCs rather than a dry-run flag, because an older leader would ignore the flag and make the
//! change.

use raftdeck_cluster::snapshot::Snapshot;
use raftdeck_shared::{
    client::{Client, ClientError},
    wire::{
        CheckMemberChangeRequest, CheckPlaceReply, MembersReply, check_member_change_request::Change as MemberChange,
        place_request::Change as PlacementChange,
    },
};
use tonic::Code;

use super::older_leader;
use crate::{connect::CALL_TIMEOUT, failure::Failure};

/// Fails if the leader would refuse the change even with force. If the remaining voters would have no quorum, returns a
/// description of them.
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
    let reply = match client.check_member_change(CheckMemberChangeRequest { change }, CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => {
            older_leader::member_change(snapshot, members, leaving)?
        }
        reply => reply?,
    };
    // Unless the leader promises that the change leaves the settings alone, compare the members' files ourselves.
    if !reply.keeps_settings {
        older_leader::check_files(client, leaving).await?;
    }
    Ok(reply.no_quorum)
}

/// Fails if the leader would refuse a change to the placement table.
pub(super) async fn placement_change(
    client: &Client,
    snapshot: &Snapshot,
    change: PlacementChange,
) -> Result<CheckPlaceReply, Failure> {
    match client.check_place(change, CALL_TIMEOUT).await {
        Err(ClientError::Refused { code: Code::Unimplemented, .. }) => older_leader::placement_change(snapshot, change),
        reply => Ok(reply?),
    }
}
