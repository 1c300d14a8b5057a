//! Before the leader removes itself, checks that the remaining voters can elect a successor.
//!
//! Heartbeats only test the leader's own links, and the other voters may be unable to reach each other.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_diagnosis::links::largest_reach;
use raftdeck_placement::check_majority;
use raftdeck_raft::RoleKind;
use raftdeck_replica::group::{Refused, Replica};
use tokio::time::timeout;

use crate::{context::GroupContext, handle::RequestError};

/// How long to wait for each voter's status. Together with the quorum check that follows, this must stay below the
/// client's timeout for one attempt.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails if none of the remaining voters can reach a majority of them, going by the links in their statuses.
pub(super) async fn check(context: &GroupContext) -> Result<(), RequestError> {
    let read = |replica: &Replica| (replica.raft().role(), replica.raft().membership().voters.clone());
    let (role, mut voters) = context.handle.query(move |replica, _| read(replica)).await?;
    voters.remove(&context.node);
    // Let the replica refuse these cases, since it gives a better error.
    if role != RoleKind::Leader || voters.is_empty() {
        return Ok(());
    }
    let mut requests = Vec::new();
    for &voter in &voters {
        requests.push(timeout(context.scaled(STATUS_TIMEOUT), context.status_of(voter)));
    }
    let replies = join_all(requests).await;
    let statuses = Vec::from_iter(replies.iter().flatten().flatten());
    check_majority(&voters, &largest_reach(&voters, &statuses))
        .map_err(|shortfall| RequestError::Refused(Refused::LosesQuorum(shortfall)))
}
