//! The members of the cluster, as the leader lists them, and changes of them.

use std::time::{Duration, Instant};

use raftdeck_cluster::snapshot::{Snapshot, node_names::find_node};
use raftdeck_shared::{
    client::{Client, ClientError},
    plain::plain,
    wire::{self, MemberRole, MembersReply},
};

use crate::{
    connect::{
        poll::{self, Seen},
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

/// Asks the leader for the members. While there is no leader, a name that no node knows is refused at once.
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

pub fn find<'a>(members: &'a MembersReply, wanted: &str) -> Result<&'a wire::Member, String> {
    find_node(&members.members, wanted, name, |member| Some(member.node))
}

/// Begins a change. If the outcome is unknown and the members show that the change has not begun, asks again: a change that is
/// requested twice begins once.
///
/// An earlier attempt with an unknown outcome may have begun the change. So its error is returned, even if a later attempt is
/// refused: a refusal would mean that nothing was done.
pub async fn begin(
    client: &Client,
    timeout: Duration,
    is_begun: impl Fn(&MembersReply) -> bool,
    ask: impl AsyncFn(Duration) -> Result<wire::ChangeReply, ClientError>,
) -> Result<(), ClientError> {
    let deadline = Instant::now() + timeout;
    let left = || deadline.saturating_duration_since(Instant::now()).min(CALL_TIMEOUT);
    let mut unknown = None;
    loop {
        match ask(left()).await {
            Ok(_) => return Ok(()),
            Err(error @ ClientError::Unknown(_)) => unknown = Some(error),
            Err(error) => return Err(unknown.unwrap_or(error)),
        }
        match client.members(left()).await {
            Ok(members) if is_begun(&members) => return Ok(()),
            Err(error) if left().is_zero() => return Err(unknown.unwrap_or(error)),
            Ok(_) | Err(_) => {}
        }
    }
}

/// Reads the members until `look` has seen what it waits for.
pub async fn until<T>(
    client: &Client,
    timeout: Duration,
    mut look: impl FnMut(&MembersReply) -> Result<Seen<T>, Failure>,
) -> Result<T, Failure> {
    let (deadline, mut last) = (Instant::now() + timeout, None);
    poll::until(timeout, async || {
        let left = deadline.saturating_duration_since(Instant::now());
        let seen = match client.members(left.min(CALL_TIMEOUT)).await {
            Ok(members) => look(&members)?,
            Err(refused @ ClientError::Refused { .. }) => return Err(refused.into()),
            // During an election the members cannot be read; what was seen before says more than that.
            Err(error) => Seen::NotYet(last.clone().unwrap_or_else(|| error.to_string())),
        };
        if let Seen::NotYet(why) = &seen {
            last = Some(why.clone());
        }
        Ok(seen)
    })
    .await
}
