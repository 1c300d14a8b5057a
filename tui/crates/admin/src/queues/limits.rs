//! `raftdeck limits` lists the queues with limits, and the jobs that limits hold back.

use std::time::Duration;

use clap::Args;
use futures_util::future::try_join_all;
use raftdeck_shared::{
    client::Client,
    groups::GroupSet,
    wire::{self, LimitsReply, QueueLimits},
};
use raftdeck_text::format_duration;
use serde::Serialize;

use super::throttled::{Throttled, Wait};
use crate::{
    command::{Roles, roles},
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{
        Columns, Missing, ObjectId, Partial, Reader, Resource, Row, column,
        row::{Values, describe_values},
        table,
    },
};

pub const UNLIMITED: &str = "unlimited";
/// Parts per million in one percent.
pub const PPM_PER_PERCENT: f64 = 10_000.0;

#[derive(Debug, Args)]
pub struct Limits {}

#[derive(Debug, Serialize)]
pub struct Report {
    queues: Vec<Listed>,
    waits: Vec<Wait>,
    applied: u64,
}

impl Resource for Limits {
    const ROLES: Roles = roles::READERS_OF_JOBS;
    const COLUMNS: Columns = &[
        column("queue", 0),
        column("running", 0),
        column("rate", 0),
        column("running-per-key", 1).titled("RUNNING PER KEY"),
        column("rate-per-key", 2).titled("RATE PER KEY"),
        column("waiting", 0),
        column("max-wait", 0).titled("MAX WAIT"),
        column("max-discarded", 0).titled("MAX DISCARDED"),
    ];
    type Report = Report;

    async fn read(&self, reader: &Reader) -> Result<Partial<Report>, Failure> {
        Ok(read(reader).await?.map(|reply| Report {
            queues: reply.queues.iter().map(Listed::of).collect(),
            waits: reply.waits.into_iter().map(Wait::of).collect(),
            applied: reply.applied,
        }))
    }

    fn rows(report: &Report) -> Vec<Row> {
        report.queues.iter().map(Listed::row).collect()
    }

    fn text(report: &Report, width: Option<usize>) -> String {
        let limits = table(Self::COLUMNS, width, &Self::rows(report));
        if report.waits.is_empty() { limits } else { format!("{limits}\n\n{}", Throttled::text(&report.waits, width)) }
    }
}

/// Reads the limits of all queues, and the jobs that they hold back.
pub async fn read(reader: &Reader) -> Result<Partial<LimitsReply>, Failure> {
    let all = reader
        .read_all_groups(|client, timeout| async move { client.limits(timeout).await }, LimitsReply::append)
        .await?;
    // A queue with `@` in its name is partitioned over several groups, each of which stores its own copy of the limits.
    let has_partitions = all.found.queues.iter().any(|limits| limits.queue.contains('@'));
    if has_partitions && reader.snapshot().await?.group_count() > 1 {
        compare_partitions(reader).await
    } else {
        Ok(all)
    }
}

/// Reads each group separately, and reports partitions whose limits differ. A failed `limit` command may have reached
/// only some of a queue's partitions.
async fn compare_partitions(reader: &Reader) -> Result<Partial<LimitsReply>, Failure> {
    let append = |all: &mut LimitsReply, next: LimitsReply| {
        all.queues.extend(next.queues);
        all.waits.extend(next.waits);
    };
    let mut read =
        reader.read_each_group(|client, timeout| async move { client.limits(timeout).await }, append).await?;
    let group_count = reader.snapshot().await?.group_count();
    let have_all_answered = read.missing.is_empty();
    read.found.queues.sort_by(|a, b| a.queue.cmp(&b.queue));
    for partitions in read.found.queues.chunk_by(|a, b| a.queue == b.queue) {
        // A partition without limits is not listed at all. We can only detect that if every group has answered.
        let is_one_missing = have_all_answered
            && partitions.len() < GroupSet::of_queue(&partitions[0].queue, group_count).iter().count();
        if is_one_missing || partitions.iter().any(|partition| *partition != partitions[0]) {
            let why = "they have other limits; repeat `raftdeck limit`".to_owned();
            read.missing.push(Missing { source: format!("some partitions of {}", partitions[0].queue), why });
        }
    }
    read.found.queues.dedup_by(|a, b| a.queue == b.queue);
    Ok(read)
}

/// Reads the limits of one queue from its own group, so that no other group has to answer.
pub async fn of_queue(reader: &Reader, queue: &str) -> Result<QueueLimits, Failure> {
    let groups = GroupSet::of_queue(queue, reader.snapshot().await?.group_count());
    let group = groups.iter().next().expect("a queue has a group");
    let all = reader.client.in_group(group).limits(reader.timeout).await?.queues;
    Ok(all.into_iter().find(|limits| limits.queue == queue).unwrap_or_default())
}

/// Reads the limits of a queue from the leader of each group that has a part of it. The result is never empty.
pub async fn partition_limits(client: &Client, queue: &str, group_count: usize) -> Result<Vec<QueueLimits>, Failure> {
    let read_group = |group| async move {
        let all = client.in_group(group).limits(CALL_TIMEOUT).await?.queues;
        let own = all.into_iter().find(|limits| limits.queue == queue);
        Ok::<_, Failure>(own.unwrap_or_else(|| QueueLimits { queue: queue.to_owned(), ..QueueLimits::default() }))
    };
    try_join_all(GroupSet::of_queue(queue, group_count).iter().map(read_group)).await
}

#[derive(Debug, Serialize)]
pub struct Listed {
    queue: String,
    running: Option<u32>,
    rate: Option<Rate>,
    running_per_key: Option<u32>,
    rate_per_key: Option<Rate>,
    waiting: Option<u32>,
    max_wait_ms: Option<u64>,
    max_discarded_ppm: Option<u32>,
}

#[derive(Clone, Copy, Debug, Serialize)]
struct Rate {
    jobs: u32,
    period_ms: u64,
}

impl Listed {
    pub fn of(limits: &QueueLimits) -> Listed {
        let rate = |wire::Rate { jobs, period_ms }| Rate { jobs, period_ms };
        Listed {
            queue: limits.queue.clone(),
            running: limits.running,
            rate: limits.rate.map(rate),
            running_per_key: limits.running_per_key,
            rate_per_key: limits.rate_per_key.map(rate),
            waiting: limits.waiting,
            max_wait_ms: limits.max_wait_ms,
            max_discarded_ppm: limits.max_discarded_ppm,
        }
    }

    pub fn row(&self) -> Row {
        let mut row = Row::new(&self.queue).name("queue", &self.queue).with_object(ObjectId::Queue(self.queue.clone()));
        for (name, limit) in
            [("running", self.running), ("running-per-key", self.running_per_key), ("waiting", self.waiting)]
        {
            row = row.field(name, limit).argument(name, limit);
        }
        for (name, rate) in [("rate", self.rate), ("rate-per-key", self.rate_per_key)] {
            let rate = rate.map(|Rate { jobs, period_ms }| {
                format!("{jobs}/{}", format_duration(Duration::from_millis(period_ms)))
            });
            row = row.field(name, rate.clone()).argument(name, rate);
        }
        let max_wait = self
            .max_wait_ms
            .map(|ms| if ms == 0 { UNLIMITED.to_owned() } else { format_duration(Duration::from_millis(ms)) });
        let max_discarded = self.max_discarded_ppm.map(|ppm| format!("{}%", f64::from(ppm) / PPM_PER_PERCENT));
        for (name, value) in [("max-wait", max_wait), ("max-discarded", max_discarded)] {
            row = row.field(name, value.clone()).argument(name, value);
        }
        row
    }
}

/// Returns the limits under the names of their options.
pub fn limit_values(limits: &QueueLimits) -> Values<7> {
    let row = Listed::of(limits).row();
    ["running", "running-per-key", "waiting", "rate", "rate-per-key", "max-wait", "max-discarded"]
        .map(|name| (name, row.argument_value(name).map(str::to_owned)))
}

pub fn describe_limits(limits: &QueueLimits) -> String {
    describe_values(limit_values(limits), "no limits")
}
