//! The leaders of several groups race to add a schedule with the same name. At most one may succeed.

use std::time::Duration;

use futures_util::future::join_all;
use raftdeck_cross_group::{Host as _, LocalGroup as _, schedule_names::set_unique, timeout};
use raftdeck_jobs::{Name, Op};
use raftdeck_replica::scheduler::Proposal;
use raftdeck_types::LogTime;

use crate::{
    cluster::EPOCH_MS,
    groups::requests::{
        client::{Client, check},
        process::Process,
    },
    load::operator::each_second,
    violation::Violation,
};

const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn run(client: &Client) -> Result<(), Violation> {
    let names = Vec::from_iter((0..6).map(|number| Name::from(format!("nightly-{number}"))));
    let has_ended = race(client, &names[0]).await;
    check(!has_ended.contains(&false), "rivals for a name do not wait for each other", has_ended)?;
    let races = async {
        for name in &names[1..] {
            race(client, name).await;
        }
    };
    client.with_faults(races).await;
    for name in names {
        let mut owners = Vec::new();
        for group in client.queues("scheduled").iter().map(|queue| client.group_of(queue)) {
            let name = name.clone();
            let has_it = move |host: Process| async move {
                host.group(group)?.read_jobs(move |jobs, _| jobs.schedule(&name).is_some()).await
            };
            if client.at_leader(group, has_it).await {
                owners.push(group);
            }
        }
        check(owners.len() <= 1, "one group has a schedule's name", (name, &owners))?;
        if !owners.is_empty() {
            client.reached("schedule-name-won").await;
        }
    }
    Ok(())
}

/// Adds the schedule in all groups concurrently. Returns, for each group, whether its request finished in time.
async fn race(client: &Client, name: &Name) -> Vec<bool> {
    join_all(Vec::from_iter(client.queues("scheduled").into_iter().map(|queue| add(client, queue, name.clone())))).await
}

async fn add(client: &Client, queue: String, name: Name) -> bool {
    let group = client.group_of(&queue);
    let mut set = each_second(&name);
    set.schedule.job.queue = queue.into();
    set.schedule.start_ms = Some(LogTime(2 * EPOCH_MS));
    client.runtime.sleep(client.random_below(100).await as u64).await;
    let work = move |host: Process| async move {
        let proposal = Proposal::of(Op::SetSchedule(set));
        Ok(timeout(&host, TIMEOUT, set_unique(&host, host.group(group)?, &name, &proposal)).await.is_some())
    };
    client.processes.run(client.leader(group).await, work).await.unwrap_or(true)
}
