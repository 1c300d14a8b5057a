//! The limits of queues, and the jobs that limits and ordering keys hold back.

use std::time::Duration;

use futures_util::future::try_join_all;
use raftdeck_shared::{
    client::Client,
    groups::GroupSet,
    query::Query,
    wire::{LimitsReply, QueueLimits, Rate, Wait},
};
use raftdeck_text::format_duration;
use serde_json::{Value, json};

use crate::{
    connect::CALL_TIMEOUT,
    failure::Failure,
    list::{
        Table,
        object::ObjectId,
        reader::{Missing, Partial, Reader},
        row::{Row, Values, describe_values},
        table::Columns,
    },
};

pub const UNLIMITED: &str = "unlimited";
pub const PPM_PER_PERCENT: f64 = 10_000.0;

const LIMITS: Table<8> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("RUNNING", "running"),
        ("RATE", "rate"),
        ("RUNNING PER KEY", "running-per-key"),
        ("RATE PER KEY", "rate-per-key"),
        ("WAITING", "waiting"),
        ("MAX WAIT", "max-wait"),
        ("MAX DISCARDED", "max-discarded"),
    ],
    short: None,
    optional: &[4, 3],
};

pub const THROTTLED_COLUMNS: Columns = &[("queue", 0), ("key", 1), ("held back", 0), ("next job", 2), ("waits for", 0)];

pub async fn read(reader: &Reader) -> Result<Partial<LimitsReply>, Failure> {
    let all = reader
        .of_all_groups(|client, timeout| async move { client.limits(timeout).await }, LimitsReply::append)
        .await?;
    let has_partitions = all.found.queues.iter().any(|limits| limits.queue.contains('@'));
    if has_partitions && reader.snapshot().await?.group_count() > 1 {
        compare_partitions(reader).await
    } else {
        Ok(all)
    }
}

/// A `limit` that has failed may have reached only some partitions of its queue.
async fn compare_partitions(reader: &Reader) -> Result<Partial<LimitsReply>, Failure> {
    let gather = |all: &mut LimitsReply, next: LimitsReply| {
        all.queues.extend(next.queues);
        all.waits.extend(next.waits);
    };
    let mut read = reader.of_each_group(|client, timeout| async move { client.limits(timeout).await }, gather).await?;
    let group_count = reader.snapshot().await?.group_count();
    let have_all_answered = read.missing.is_empty();
    read.found.queues.sort_by(|a, b| a.queue.cmp(&b.queue));
    for parts in read.found.queues.chunk_by(|a, b| a.queue == b.queue) {
        let lacks_one =
            have_all_answered && parts.len() < GroupSet::of_queue(&parts[0].queue, group_count).iter().count();
        if lacks_one || parts.iter().any(|part| *part != parts[0]) {
            let why = "they have other limits; repeat `raftdeck limit`".to_owned();
            read.missing.push(Missing { source: format!("some partitions of {}", parts[0].queue), why });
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
pub async fn of_partitions(client: &Client, queue: &str, group_count: usize) -> Result<Vec<QueueLimits>, Failure> {
    let of_group = |group| async move {
        let all = client.in_group(group).limits(CALL_TIMEOUT).await?.queues;
        let own = all.into_iter().find(|limits| limits.queue == queue);
        Ok::<_, Failure>(own.unwrap_or_else(|| QueueLimits { queue: queue.to_owned(), ..QueueLimits::default() }))
    };
    try_join_all(GroupSet::of_queue(queue, group_count).iter().map(of_group)).await
}

pub fn limits_json(limits: &QueueLimits) -> Value {
    let rate = |rate: Option<Rate>| rate.map(|rate| json!({ "jobs": rate.jobs, "period_ms": rate.period_ms }));
    json!({
        "queue": limits.queue,
        "running": limits.running,
        "rate": rate(limits.rate),
        "running_per_key": limits.running_per_key,
        "rate_per_key": rate(limits.rate_per_key),
        "waiting": limits.waiting,
        "max_wait_ms": limits.max_wait_ms,
        "max_discarded_ppm": limits.max_discarded_ppm,
    })
}

pub fn limits_row(limits: &QueueLimits) -> Row {
    let mut row = Row::new(&limits.queue).name("queue", &limits.queue).of(ObjectId::Queue(limits.queue.clone()));
    for (name, limit) in
        [("running", limits.running), ("running-per-key", limits.running_per_key), ("waiting", limits.waiting)]
    {
        row = row.field(name, limit).argument(name, limit);
    }
    for (name, rate) in [("rate", limits.rate), ("rate-per-key", limits.rate_per_key)] {
        let rate = rate
            .map(|Rate { jobs, period_ms }| format!("{jobs}/{}", format_duration(Duration::from_millis(period_ms))));
        row = row.field(name, rate.clone()).argument(name, rate);
    }
    let max_wait = limits
        .max_wait_ms
        .map(|ms| if ms == 0 { UNLIMITED.to_owned() } else { format_duration(Duration::from_millis(ms)) });
    let max_discarded = limits.max_discarded_ppm.map(|ppm| format!("{}%", f64::from(ppm) / PPM_PER_PERCENT));
    for (name, value) in [("max-wait", max_wait), ("max-discarded", max_discarded)] {
        row = row.field(name, value.clone()).argument(name, value);
    }
    row
}

pub fn limits(queues: &[QueueLimits], columns: Option<usize>) -> String {
    LIMITS.text(columns, &Vec::from_iter(queues.iter().map(limits_row)))
}

/// Returns the limits under the names of their options.
pub fn limit_values(limits: &QueueLimits) -> Values<7> {
    let row = limits_row(limits);
    ["running", "running-per-key", "waiting", "rate", "rate-per-key", "max-wait", "max-discarded"]
        .map(|name| (name, row.given(name).map(str::to_owned)))
}

pub fn describe_limits(limits: &QueueLimits) -> String {
    describe_values(limit_values(limits), "no limits")
}

pub fn wait_json(Wait { queue, key, waiting, next, behind }: &Wait) -> Value {
    json!({ "queue": queue, "key": key, "waiting": waiting, "next": next, "behind": behind })
}

pub fn wait_row(wait: &Wait) -> Row {
    let behind = match &wait.behind[..] {
        [] => "the rate limit".into(),
        [job] => format!("job {job}"),
        jobs => format!("jobs {}", Vec::from_iter(jobs.iter().map(u64::to_string)).join(", ")),
    };
    Row::new(&format!("{} {}", wait.queue, wait.key))
        .leading_to(Query::default().in_queues([wait.queue.as_str()]).with_key(&wait.key))
        .name("queue", &wait.queue)
        .field("key", &*wait.key)
        .field("held back", wait.waiting)
        .field("next job", wait.next)
        .field("waits for", behind)
}
