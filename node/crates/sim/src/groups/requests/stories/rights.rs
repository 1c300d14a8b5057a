//! Changes users and their permissions while one node is cut off and does not learn of the changes.

use futures_util::future::join;
use raftdeck_cross_group::{Cause, Refusal};
use raftdeck_jobs::JobState;
use raftdeck_raft::GroupId;
use raftdeck_shared::wire::BulkRequest;
use raftdeck_types::WallTime;
use raftdeck_users::{Change, Token};

use crate::{
    groups::requests::{
        caller::token_of,
        client::{Client, SETTLE_MS, check, claim_of, grant},
        world::World,
    },
    violation::Violation,
};

const REVOKED: &str = "revoked";
const NARROWED: &str = "narrowed";
const NEW: &str = "new";

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    through_a_stale_node(client).await?;
    at_a_stale_leader(client).await
}

fn cancel_all() -> BulkRequest {
    BulkRequest { action: "cancel".into(), query: "state:available".into(), ..Default::default() }
}

/// Checks that requests sent through a node with outdated users cannot use permissions that have been revoked.
async fn through_a_stale_node(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("guarded");
    let jobs = client.submit_to_each(&queues).await;
    client.add_user(REVOKED, &queues, None).await;
    client.add_user(NARROWED, &queues, None).await;

    let stale = client.any_node().await;
    client.runtime.with_world(move |world| world.cut_off_raft(stale, GroupId::all(world.nodes.groups.len()))).await;
    client.runtime.sleep(SETTLE_MS).await;
    let revocation = match client.random_below(3).await {
        0 => Change::Disable,
        1 => Change::Remove,
        _ => Change::RevokeToken { id: Token { hash: token_of(REVOKED), expires_ms: WallTime::ZERO }.id() },
    };
    client.change_user(REVOKED, revocation, Some(stale)).await;
    client.change_user(NARROWED, grant(&client.queues("other")), Some(stale)).await;

    for user in [REVOKED, NARROWED] {
        let outcome = client.bulk(stale, user, cancel_all()).await;
        check(outcome.is_err(), "a leader refuses what was checked against older rights", (user, outcome))?;
    }
    let outcome = client.claim(stale, REVOKED, claim_of(&queues)).await;
    let is_unauthenticated =
        outcome.as_ref().is_err_and(|error| error.cause == Cause::Refused(Refusal::Unauthenticated));
    check(is_unauthenticated, "a revoked worker is told so", outcome)?;
    client.runtime.with_world(World::heal).await;
    client.runtime.sleep(SETTLE_MS).await;
    client.reached("revocation-through-stale-node").await;
    client.expect(&jobs, JobState::Available, "no revoked user acts").await
}

/// Checks that a leader with outdated users does not refuse a user that was just added.
async fn at_a_stale_leader(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("granted");
    let stale = client.leader(client.group_of(&queues[0])).await;
    client.runtime.with_world(move |world| world.cut_off_raft(stale, [GroupId::FIRST])).await;
    client.runtime.sleep(SETTLE_MS).await;
    client.add_user(NEW, &queues, Some(stale)).await;
    let heal_later = async {
        client.runtime.sleep(300).await;
        client.runtime.with_world(World::heal).await;
    };
    let (outcome, ()) = join(client.bulk(client.leader(GroupId::FIRST).await, NEW, cancel_all()), heal_later).await;
    check(outcome.is_ok(), "a leader that is behind refuses no valid user", outcome)
}
