//! `queues`: lists the queues of all groups, with job counts by state and recent handler statistics.

use std::collections::BTreeMap;

use clap::Args;
use futures_util::future::join_all;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    groups::GroupSet,
    ids::GroupId,
    plain::plain,
    query::Query,
    wire::{HandlerFigures, NodeStatus, QueueStatus, StatusRequest},
};
use raftdeck_text::{format_span_ms, tone::Tone};
use serde::{Serialize, Serializer};

use crate::{
    command::{ANYBODY, Roles},
    failure::Failure,
    list::{Columns, Missing, ObjectId, Partial, Reader, Resource, Row, Value, column, table},
};

/// The columns of the second table, which shows recent statistics per queue and handler.
const HANDLERS: Columns = &[
    column("queue", 0),
    column("handler", 0),
    column("oldest waits", 0).short("OLDEST"),
    column("jobs/s", 1),
    column("failed", 0),
    column("wait p50", 3).short("WAIT50"),
    column("wait p99", 0).short("WAIT99"),
    column("run p50", 2).short("RUN50"),
    column("run p99", 0).short("RUN99"),
];

#[derive(Debug, Args)]
pub struct Queues {}

impl Resource for Queues {
    const ROLES: Roles = ANYBODY;
    /// On a narrow terminal, the columns of finished jobs are left out first.
    const COLUMNS: Columns = &[
        column("queue", 0),
        column("available", 0).short("AVAIL"),
        column("running", 0).short("RUN"),
        column("scheduled", 1).short("SCHED"),
        column("retryable", 0).short("RETRY"),
        column("completed", 3).short("DONE"),
        column("cancelled", 4).short("CANC"),
        column("discarded", 2).short("DISC"),
        column("paused", 0),
    ];
    const JSON_FIELD: Option<&str> = Some("queues");
    type Report = Vec<Queue>;

    async fn read(&self, reader: &Reader) -> Result<Partial<Vec<Queue>>, Failure> {
        read(reader, usize::MAX).await
    }

    fn rows(queues: &Self::Report) -> Vec<Row> {
        queues.iter().map(Queue::table_row).collect()
    }

    fn text(queues: &Self::Report, width: Option<usize>) -> String {
        let counts = counts_table(queues, width);
        let mut handlers = Vec::new();
        for queue in queues {
            handlers
                .extend(queue.handlers().map(|(group, stats)| queue.handler(group, stats).row(queue.label(&[group]))));
        }
        if handlers.is_empty() { counts } else { format!("{counts}\n\n{}", table(HANDLERS, width, &handlers)) }
    }
}

/// A queue, combined from all groups. A partitioned queue has a partition in each of several groups.
#[derive(Clone, Debug, Default)]
pub struct Queue {
    pub name: String,
    /// The queue's status in each group that holds one of its partitions.
    partitions: BTreeMap<GroupId, QueueStatus>,
    /// Whether the cluster has several groups. If so, the output names them.
    has_groups: bool,
    /// Whether some partition is missing from its group's list, which means that it is unused and not paused.
    has_unused_partition: bool,
    /// When the status was taken, by the reporting node's clock.
    at_ms: u64,
}

/// Reads the queues of all groups: each group's busiest queues, plus at most `pages_max` pages of its full list.
pub async fn read(reader: &Reader, pages_max: usize) -> Result<Partial<Vec<Queue>>, Failure> {
    let count = reader.snapshot().await?.group_count();
    let groups = Vec::from_iter(GroupSet::all(count).iter());
    let reads = Vec::from_iter(groups.iter().map(|group| read_group(reader, *group, pages_max)));
    let mut queues: BTreeMap<String, Queue> = BTreeMap::new();
    let mut missing = Vec::new();
    let mut complete_groups = Vec::new();
    for (group, read) in groups.iter().zip(join_all(reads).await) {
        let status = match read {
            Ok(status) => status,
            Err(why) if count == 1 => return Err(why),
            Err(why) => {
                missing.push(Missing::new(group, why.message()));
                continue;
            }
        };
        // If the group has more queues than we read, report its list as incomplete.
        if status.other_queue_count > 0 {
            missing.push(Missing::new(&format!("a part of {group}"), "`raftdeck queues` lists all"));
        } else {
            complete_groups.push(*group);
        }
        for partition in status.queues {
            let new = || Queue {
                name: partition.name.clone(),
                has_groups: count > 1,
                at_ms: status.at_ms,
                ..Queue::default()
            };
            queues.entry(partition.name.clone()).or_insert_with(new).partitions.insert(*group, partition);
        }
    }
    // A group does not list a partition that has never been used. If its list is complete, we can conclude that the
    // partition is not paused.
    for queue in queues.values_mut() {
        let mut queue_groups = GroupSet::of_queue(&queue.name, count).iter();
        queue.has_unused_partition =
            queue_groups.any(|group| complete_groups.contains(&group) && !queue.partitions.contains_key(&group));
    }
    Ok(Partial { found: queues.into_values().collect(), missing })
}

/// Returns a group's status with further pages of queues appended. A queue may appear twice.
async fn read_group(reader: &Reader, group: GroupId, pages_max: usize) -> Result<NodeStatus, Failure> {
    let to = (&*reader.snapshot().await?.server(group)?.api, Some(group));
    let ask = |queues_after| {
        reader.admin(
            to,
            StatusRequest { queues_after },
            |mut admin, request| async move { admin.status(request).await },
        )
    };
    // Start with an unpaged status, since only that includes paused queues that never had a job.
    let mut status = ask(None).await?;
    let mut after = String::new();
    let mut pages = 0;
    while status.other_queue_count > 0 && pages < pages_max {
        let page = ask(Some(after.clone())).await?.queues;
        match page.last() {
            Some(last) => after.clone_from(&last.name),
            None => status.other_queue_count = 0,
        }
        status.queues.extend(page);
        pages += 1;
    }
    Ok(status)
}

impl Queue {
    /// Builds a queue from one node's status. Pass the status's `group` if the output should name it.
    pub fn of_status(status: &QueueStatus, group: Option<GroupId>, at_ms: u64) -> Queue {
        let partitions = [(group.unwrap_or(GroupId::FIRST), status.clone())].into();
        Queue { name: status.name.clone(), partitions, has_groups: group.is_some(), has_unused_partition: false, at_ms }
    }

    /// Adds up the counts of the queue's partitions. The queue counts as paused only if all its partitions are.
    pub fn sum(&self) -> QueueStatus {
        let count =
            |state| self.partitions.values().fold(0, |sum: u64, partition| sum.saturating_add(partition.count(state)));
        let is_running = self.has_unused_partition || self.partitions.values().any(|partition| !partition.paused);
        QueueStatus::new(self.name.clone(), self.has_paused_partition() && !is_running, count)
    }

    /// Returns true if any partition is paused. A failed `pause` or `resume` may have reached only some groups.
    pub(crate) fn has_paused_partition(&self) -> bool {
        self.partitions.values().any(|partition| partition.paused)
    }

    /// Returns the handler statistics of each partition separately, because percentiles cannot be summed.
    pub fn handlers(&self) -> impl Iterator<Item = (GroupId, &HandlerFigures)> {
        self.partitions.iter().flat_map(|(group, partition)| partition.handlers.iter().map(|stats| (*group, stats)))
    }

    pub fn row(&self) -> Row {
        let all = self.sum();
        let count = |state| all.count(state);
        let handlers = || self.handlers().map(|(_, stats)| stats);
        let groups = self.has_groups.then(|| Vec::from_iter(self.partitions.keys().map(GroupId::to_string)).join(","));
        let mut row = Row::new(&self.name)
            .with_object(ObjectId::Queue(self.name.clone()))
            .leading_to(Query::default().in_queues([self.name.as_str()]))
            .paused(all.paused)
            .name("queue", &self.name)
            .field("group", groups);
        for (title, state, tone) in [
            ("available", JobState::Available, Tone::Title),
            ("running", JobState::Running, Tone::Focus),
            ("scheduled", JobState::Scheduled, Tone::Plain),
            ("retryable", JobState::Retryable, Tone::Warn),
            ("blocked", JobState::Blocked, Tone::Plain),
            ("suspended", JobState::Suspended, Tone::Warn),
            ("completed", JobState::Completed, Tone::Good),
            ("cancelled", JobState::Cancelled, Tone::Plain),
            ("discarded", JobState::Discarded, Tone::Bad),
        ] {
            // Most queues have no blocked or suspended jobs, so we omit those counts when they are zero.
            let is_shown = count(state) > 0 || !matches!(state, JobState::Blocked | JobState::Suspended);
            row = row.toned(title, is_shown.then_some(count(state)), if count(state) == 0 { Tone::Dim } else { tone });
        }

        row.field("oldest", handlers().filter_map(|stats| stats.waiting_since_ms).min().map(Value::Age))
            .field("jobs/s", handlers().map(|stats| stats.completed_per_s(self.at_ms)).sum::<f64>().round() as u64)
            .toned(
                "paused",
                self.has_paused_partition().then_some(if all.paused { "paused" } else { "partly" }),
                Tone::Bad,
            )
            .field("handlers", Vec::from_iter(handlers().map(|stats| self.describe(stats))).join("\n"))
            .argument("handler", Some(Vec::from_iter(handlers().map(|stats| &*stats.handler)).join(" ")))
    }

    /// Formats one handler's statistics as a line of text.
    fn describe(&self, stats: &HandlerFigures) -> String {
        let percentiles = |p50, p99| format!("{} (p99 {})", format_span_ms(p50), format_span_ms(p99));
        let wait = percentiles(stats.wait_p50_ms, stats.wait_p99_ms);
        let run = percentiles(stats.run_p50_ms, stats.run_p99_ms);
        format!(
            "{}: {}/s, {} errors, wait {wait}, run {run}",
            stats.handler,
            stats.completed_per_s(self.at_ms),
            stats.failed
        )
    }

    /// Returns the queue's name with the given groups, such as `mail (g2,g3)`. More than four groups are shown as a
    /// count.
    fn label(&self, groups: &[GroupId]) -> String {
        match groups.len() {
            _ if !self.has_groups => self.name.clone(),
            ..=4 => format!("{} ({})", self.name, Vec::from_iter(groups.iter().map(GroupId::to_string)).join(",")),
            many => format!("{} ({many} groups)", self.name),
        }
    }

    /// Returns the row for the command line, which has no group column and appends the groups to the name instead.
    fn table_row(&self) -> Row {
        let mut row = self.row();
        row.set("queue", self.label(&Vec::from_iter(self.partitions.keys().copied())));
        if row.is_paused {
            row.set("paused", "yes".to_owned());
        }
        row
    }

    fn handler(&self, group: GroupId, stats: &HandlerFigures) -> Handler {
        Handler {
            handler: stats.handler.clone(),
            oldest_waits_ms: stats.waiting_since_ms.map(|since_ms| self.at_ms.saturating_sub(since_ms)),
            completed_per_s: stats.completed_per_s(self.at_ms),
            completed: stats.completed,
            failed: stats.failed,
            wait_p50_ms: stats.wait_p50_ms,
            wait_p99_ms: stats.wait_p99_ms,
            run_p50_ms: stats.run_p50_ms,
            run_p99_ms: stats.run_p99_ms,
            group: self.has_groups.then_some(group.0),
        }
    }
}

impl Serialize for Queue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Listed {
            #[serde(flatten)]
            counts: Counts,
            handlers: Vec<Handler>,
            #[serde(skip_serializing_if = "Option::is_none")]
            groups: Option<Vec<u64>>,
        }
        let handlers = self.handlers().map(|(group, stats)| self.handler(group, stats)).collect();
        let groups = self.has_groups.then(|| self.partitions.keys().map(|group| group.0).collect());
        Listed { counts: Counts::of(&self.sum()), handlers, groups }.serialize(serializer)
    }
}

#[derive(Serialize)]
struct Handler {
    handler: String,
    oldest_waits_ms: Option<u64>,
    completed_per_s: f64,
    completed: u64,
    failed: u64,
    wait_p50_ms: u64,
    wait_p99_ms: u64,
    run_p50_ms: u64,
    run_p99_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<u64>,
}

impl Handler {
    fn row(&self, queue: String) -> Row {
        Row::default()
            .field("queue", queue)
            .field("handler", &*self.handler)
            .field("oldest waits", self.oldest_waits_ms.map(format_span_ms))
            .field("jobs/s", format!("{:?}", self.completed_per_s))
            .field("failed", self.failed)
            .field("wait p50", format_span_ms(self.wait_p50_ms))
            .field("wait p99", format_span_ms(self.wait_p99_ms))
            .field("run p50", format_span_ms(self.run_p50_ms))
            .field("run p99", format_span_ms(self.run_p99_ms))
    }
}

#[derive(Serialize)]
pub(crate) struct Counts {
    name: String,
    available: u64,
    running: u64,
    scheduled: u64,
    retryable: u64,
    blocked: u64,
    suspended: u64,
    completed: u64,
    cancelled: u64,
    discarded: u64,
    paused: bool,
}

impl Counts {
    pub(crate) fn of(queue: &QueueStatus) -> Counts {
        Counts {
            name: queue.name.clone(),
            available: queue.available,
            running: queue.running,
            scheduled: queue.scheduled,
            retryable: queue.retryable,
            blocked: queue.count(JobState::Blocked),
            suspended: queue.count(JobState::Suspended),
            completed: queue.completed,
            cancelled: queue.cancelled,
            discarded: queue.discarded,
            paused: queue.paused,
        }
    }
}

/// Formats the table of job counts. Most queues have no blocked or suspended jobs, so those go below the table.
pub(crate) fn counts_table(queues: &[Queue], width: Option<usize>) -> String {
    let mut text = table(Queues::COLUMNS, width, &Vec::from_iter(queues.iter().map(Queue::table_row)));
    for queue in queues.iter().map(Queue::sum) {
        for state in [JobState::Blocked, JobState::Suspended].into_iter().filter(|state| queue.count(*state) > 0) {
            text += &format!("\n{}: {} {state}", plain(&queue.name), queue.count(state));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_partitioned_queue_names_its_groups() {
        let partition = QueueStatus { handlers: vec![HandlerFigures::default()], ..QueueStatus::default() };
        let partitions = [(GroupId(2), partition.clone()), (GroupId(3), partition)].into();
        let queue = Queue { has_unused_partition: false, name: "hot".into(), partitions, has_groups: true, at_ms: 0 };
        assert_eq!(json!(queue)["groups"], json!([2, 3]));
        let text = Queues::text(&vec![queue.clone()], None);
        assert!(["hot (g2,g3)", "hot (g2)", "hot (g3)"].into_iter().all(|label| text.contains(label)), "{text}");
        assert!(!json!(Queue { has_groups: false, ..queue }).to_string().contains("group"));
    }
}
