//! A producer submits bulks of jobs that span several groups, and retries each call until it gets a reply.

use raftdeck_cross_group::{Host as _, LocalGroup as _, PeerError, fan_out};
use raftdeck_jobs::{JobId, Op, SessionId};
use raftdeck_shared::{
    operations::OperationRequest as _,
    wire::{NewJob, SessionCall, SubmitBulkRequest, Submitted},
};

use crate::{
    groups::requests::{
        client::{Client, check},
        process::Process,
    },
    violation::Violation,
};

const USER: &str = "producer";

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    client.add_user(USER, &[], None).await;

    // Only one group knows this session, so the other groups will refuse their parts of the bulk.
    let session = SessionId::shared(SessionId(0).owner(), 2);
    let queues = client.queues("refused");
    client.commit(client.group_of(&queues[0]), Op::JoinSession(session)).await;
    let bulk = new_bulk(client, &queues, SessionCall { id: session.0, seq: 1 }).await;
    let outcome = submit(client, &bulk).await;
    let is_refused = outcome.as_ref().is_err_and(PeerError::is_refused) && count(client, &queues).await == 0;
    check(is_refused, "a bulk that one group refuses adds no job to the others", outcome)?;

    let session = SessionId::shared(SessionId(0).owner(), 3);
    let open = move |host: Process| async move {
        fan_out::open_session(&host, &host.users.authenticate(USER)?, session).await
    };
    let opened = client.processes.run(client.any_node().await, open).await;
    check(opened.is_ok(), "a session opens in all groups", opened)?;
    for seq in 1..=3 {
        let queues = client.queues(&format!("bulk{seq}"));
        let bulk = new_bulk(client, &queues, SessionCall { id: session.0, seq }).await;
        let reply = client.with_faults(until_done(client, &bulk, &queues)).await?;
        let again = until_done(client, &bulk, &queues).await?;
        check(again == reply, "a bulk that is sent again gets the same jobs", (&reply, again))?;
        let counts = [reply.len(), count(client, &queues).await];
        check(counts == [bulk.jobs.len(); 2], "a bulk that succeeds has added each job once", counts)?;
        for (asked, submitted) in bulk.jobs.iter().zip(reply) {
            let handler = client.job(JobId(submitted.id)).await.map(|job| job.handler.to_string());
            check(
                handler.as_ref() == Some(&asked.handler),
                "the reply to a bulk is in the order of its jobs",
                submitted,
            )?;
        }
    }
    client.reached("bulk-submit-over-groups").await;
    Ok(())
}

/// Builds a bulk that goes round the queues, starting at a random one. Each job's handler encodes its position.
async fn new_bulk(client: &Client, queues: &[String], call: SessionCall) -> SubmitBulkRequest {
    let length = queues.len() + 1 + client.random_below(4).await;
    let in_turn = queues.iter().cycle().skip(client.random_below(queues.len()).await).take(length);
    let job = |(position, queue): (usize, &String)| NewJob {
        queue: queue.clone(),
        handler: format!("h{position}"),
        ..NewJob::default()
    };
    SubmitBulkRequest { jobs: in_turn.enumerate().map(job).collect(), session: Some(call) }
}

async fn submit(client: &Client, bulk: &SubmitBulkRequest) -> Result<Vec<Submitted>, PeerError> {
    let call = bulk.clone().into_call();
    let work = move |host: Process| async move {
        fan_out::execute(&host, &host.users.authenticate(USER)?, call.clone(), &call, 0).await
    };
    let outcome = client.processes.run(client.any_node().await, work).await?;
    Ok(SubmitBulkRequest::reply(outcome).unwrap_or_default().jobs)
}

/// Retries a bulk until it succeeds. The queues must contain no jobs other than this bulk's.
async fn until_done(client: &Client, bulk: &SubmitBulkRequest, queues: &[String]) -> Result<Vec<Submitted>, Violation> {
    let mut may_be_done = count(client, queues).await > 0;
    loop {
        let error = match submit(client, bulk).await {
            Ok(reply) => return Ok(reply),
            Err(error) => error,
        };
        may_be_done |= error.is_unknown();
        check(may_be_done || count(client, queues).await == 0, "a bulk that was not done has added no job", error)?;
        client.runtime.sleep(100).await;
    }
}

async fn count(client: &Client, queues: &[String]) -> usize {
    let mut jobs = 0;
    for queue in queues {
        let id = client.group_of(queue);
        let queue = queue.clone();
        let read = move |host: Process| async move {
            host.group(id)?.read_barrier(0).await?;
            host.group(id)?.read_jobs(move |jobs, _| jobs.queue_counts(&queue).total()).await
        };
        jobs += client.at_leader(id, read).await as usize;
    }
    jobs
}
