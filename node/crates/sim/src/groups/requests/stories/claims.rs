//! A worker claims from queues in several groups.

use futures_util::future::join;
use raftdeck_jobs::{Op, SessionId};
use raftdeck_raft::GroupId;
use raftdeck_shared::wire::{ClaimRequest, SessionCall};

use crate::{
    groups::requests::client::{Client, check, claim_of},
    violation::Violation,
};

const USER: &str = "worker";

/// How long a group stays silent: longer than one request's timeout, but shorter than a claim waits for an election.
const SILENCE_MS: u64 = 1_400;

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let queues = client.queues("claimed");
    client.add_user(USER, &[], None).await;
    let claim = ClaimRequest { wait_ms: 5_000, ..claim_of(&queues) };

    // A waiting claim must get a job that is submitted later, to any of its groups.
    let submit_later = async {
        client.runtime.sleep(300).await;
        client.submit(&queues[client.random_below(queues.len()).await], &[]).await
    };
    let (got, job) = join(client.claim(client.any_node().await, USER, claim.clone()), submit_later).await;
    check(got.as_ref().is_ok_and(|got| *got == [job]), "a claim waits in all its groups", got)?;

    // A repeated claim in a session must get the same job, even if that job's group is silent for a while.
    let session = SessionId::shared(SessionId(0).owner(), 1);
    for queue in &queues {
        client.commit(client.group_of(queue), Op::JoinSession(session)).await;
    }
    for seq in 1..=2 {
        client.submit_to_each(&queues).await;
        let claim = ClaimRequest { session: Some(SessionCall { id: session.0, seq }), ..claim.clone() };
        let first = client.claim(client.any_node().await, USER, claim.clone()).await;
        let Ok([job]) = first.as_deref() else { return check(false, "a claim gets an available job", first) };
        if seq == 2 {
            silence(client, GroupId(job.group())).await;
        }
        let again = client.claim(client.any_node().await, USER, claim).await;
        let is_same = again.as_ref().is_ok_and(|again| *again == [*job]);
        check(is_same, "a claim that is sent again gets the same job", (job, again))?;
    }

    client.submit_to_each(&queues).await;
    silence(client, client.group_of(&queues[0])).await;
    let got = client.claim(client.any_node().await, USER, claim_of(&queues)).await;
    check(got.as_ref().is_ok_and(|got| got.len() == 1), "a silent group keeps no claim from the others", got)?;
    client.runtime.with_world(|world| world.silence = None).await;
    client.reached("claim-over-groups").await;
    Ok(())
}

/// Makes a group unreachable for forwarded requests, for [`SILENCE_MS`].
async fn silence(client: &Client, group: GroupId) {
    client.runtime.with_world(move |world| world.silence = Some((group, world.nodes.now_ms() + SILENCE_MS))).await;
}
