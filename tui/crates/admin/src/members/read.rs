//! Reads the membership from the leader, begins membership changes, and waits for them to finish.

use std::time::Duration;

use raftdeck_cluster::snapshot::{Snapshot, node_names::find_node};
use raftdeck_shared::{
    client::{Client, ClientError},
    cluster_time,
    plain::plain,
    wire::{self, MemberRole, MembersReply},
};

use crate::{
    connect::{
        poll::{self, PollResult},
        target::CALL_TIMEOUT,
    },
    failure::Failure,
};

pub fn role(member: &wire::Member) -> &'static str {
    match member.role() {
        MemberRole::Unspecified => "unknown",
        MemberRole::Voter => "voter",
        MemberRole::Learner => "learner",
        MemberRole::Outgoing => "outgoing",
    }
}

/// Returns the name of a member, without control characters.
pub fn name(member: &wire::Member) -> String {
    plain(&member.name)
}

/// Asks the leader for the members. If there is no leader, first checks the name `wanted`, so that an unknown name
/// fails without waiting.
pub async fn ask(
    snapshot: &Snapshot,
    client: &Client,
    wanted: &str,
    timeout: Duration,
) -> Result<MembersReply, Failure> {
    if snapshot.selected_group().leader.is_none() {
        snapshot.node(wanted)?;
    }
    Ok(client.members(timeout.min(CALL_TIMEOUT)).await?)
}

/// Finds a member by its name or id.
pub fn find<'a>(members: &'a MembersReply, wanted: &str) -> Result<&'a wire::Member, String> {
    find_node(&members.members, wanted, name, |member| Some(member.node))
}

/// Begins a membership change. If the outcome is unknown and the membership shows no sign of the change, retries. This
/// is safe because the request is idempotent.
///
/// If a retry is refused after an attempt with an unknown outcome, we return the earlier error. That attempt may have
/// begun the change, and a refusal would tell the caller that nothing happened.
pub async fn begin(
    client: &Client,
    timeout: Duration,
    is_begun: impl Fn(&MembersReply) -> bool,
    send_request: impl AsyncFn(Duration) -> Result<wire::ChangeReply, ClientError>,
) -> Result<(), ClientError> {
    let deadline = cluster_time::now() + timeout;
    let time_left = || cluster_time::until(deadline).min(CALL_TIMEOUT);
    let mut unknown_outcome = None;
    loop {
        match send_request(time_left()).await {
            Ok(_) => return Ok(()),
            Err(error @ ClientError::Unknown(_)) => unknown_outcome = Some(error),
            Err(error) => return Err(unknown_outcome.unwrap_or(error)),
        }
        match client.members(time_left()).await {
            Ok(members) if is_begun(&members) => return Ok(()),
            Err(error) if time_left().is_zero() => return Err(unknown_outcome.unwrap_or(error)),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Polls the membership until `check` returns [`PollResult::Done`].
pub async fn until<T>(
    client: &Client,
    timeout: Duration,
    mut check: impl FnMut(&MembersReply) -> Result<PollResult<T>, Failure>,
) -> Result<T, Failure> {
    let deadline = cluster_time::now() + timeout;
    let mut last_reason = None;
    poll::until(timeout, async || {
        let left = cluster_time::until(deadline);
        let state = match client.members(left.min(CALL_TIMEOUT)).await {
            Ok(members) => check(&members)?,
            Err(refused @ ClientError::Refused { .. }) => return Err(refused.into()),
            // The members cannot be read during an election. The last state that we saw is more useful than that error.
            Err(error) => PollResult::NotYet(last_reason.clone().unwrap_or_else(|| error.to_string())),
        };
        if let PollResult::NotYet(why) = &state {
            last_reason = Some(why.clone());
        }
        Ok(state)
    })
    .await
}
