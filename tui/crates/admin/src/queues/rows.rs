//! The queues of all groups: their jobs in each state, and what their handlers did lately.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use raftdeck_jobs::JobState;
use raftdeck_shared::{
    groups::GroupSet,
    ids::GroupId,
    plain::plain,
    query::Query,
    wire::{HandlerFigures, NodeStatus, QueueStatus, StatusRequest},
};
use raftdeck_text::{span_ms, tone::Tone};
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    list::{
        Table,
        object::ObjectId,
        reader::{Missing, Partial, Reader},
        row::{self, Row},
    },
};

/// On a narrow terminal, the columns of finished jobs are left out first.
const TABLE: Table<9> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("AVAILABLE", "waiting"),
        ("RUNNING", "running"),
        ("SCHEDULED", "scheduled"),
        ("RETRYABLE", "retryable"),
        ("COMPLETED", "completed"),
        ("CANCELLED", "cancelled"),
        ("DISCARDED", "discarded"),
        ("PAUSED", "paused"),
    ],
    short: Some(["QUEUE", "AVAIL", "RUN", "SCHED", "RETRY", "DONE", "CANC", "DISC", "PAUSED"]),
    optional: &[6, 5, 7, 3],
};

/// What happened lately, for each queue and handler.
const HANDLERS: Table<9> = Table {
    columns: [
        ("QUEUE", "queue"),
        ("HANDLER", "handler"),
        ("OLDEST WAITS", "oldest_waits_ms"),
        ("JOBS/S", "completed_per_s"),
        ("FAILED", "failed"),
        ("WAIT P50", "wait_p50_ms"),
        ("WAIT P99", "wait_p99_ms"),
        ("RUN P50", "run_p50_ms"),
        ("RUN P99", "run_p99_ms"),
    ],
    short: Some(["QUEUE", "HANDLER", "OLDEST", "JOBS/S", "FAILED", "WAIT50", "WAIT99", "RUN50", "RUN99"]),
    optional: &[5, 7, 3],
};

#[derive(Clone, Debug, Default)]
pub struct Queue {
    pub name: String,
    /// Its status in each group that has a part of it.
    parts: BTreeMap<GroupId, QueueStatus>,
    /// Whether the cluster has several groups, so that they are named.
    has_groups: bool,
    /// A group does not list its partition, which is therefore neither used nor paused.
    has_unused_part: bool,
    /// The time of the status, by the clock of its node.
    at_ms: u64,
}

/// Reads at most `pages_max` pages of each group, beside its busiest queues.
pub async fn read(reader: &Reader, pages_max: usize) -> Result<Partial<Vec<Queue>>, Failure> {
    let count = reader.snapshot().await?.group_count();
    let groups = Vec::from_iter(GroupSet::all(count).iter());
    let reads = Vec::from_iter(groups.iter().map(|group| of_group(reader, *group, pages_max)));
    let mut queues: BTreeMap<String, Queue> = BTreeMap::new();
    let mut missing = Vec::new();
    let mut complete = Vec::new();
    for (group, read) in groups.iter().zip(join_all(reads).await) {
        let status = match read {
            Ok(status) => status,
            Err(why) if count == 1 => return Err(why),
            Err(why) => {
                missing.push(Missing { source: group.to_string(), why: why.message().to_owned() });
                continue;
            }
        };
        if status.other_queue_count > 0 {
            missing
                .push(Missing { source: format!("a part of {group}"), why: "`raftdeck queues` lists all".to_owned() });
        } else {
            complete.push(*group);
        }
        for part in status.queues {
            let new =
                || Queue { name: part.name.clone(), has_groups: count > 1, at_ms: status.at_ms, ..Queue::default() };
            queues.entry(part.name.clone()).or_insert_with(new).parts.insert(*group, part);
        }
    }
    for queue in queues.values_mut() {
        let mut holders = GroupSet::of_queue(&queue.name, count).iter();
        queue.has_unused_part = holders.any(|group| complete.contains(&group) && !queue.parts.contains_key(&group));
    }
    Ok(Partial { found: queues.into_values().collect(), missing })
}

/// Returns a status to which the further pages of queues are added. It may list a queue twice.
async fn of_group(reader: &Reader, group: GroupId, pages_max: usize) -> Result<NodeStatus, Failure> {
    let to = (&*reader.snapshot().await?.server(group)?.api, Some(group));
    let ask = |queues_after| {
        reader.admin(
            to,
            StatusRequest { queues_after },
            |mut admin, request| async move { admin.status(request).await },
        )
    };
    // Only a plain status has the paused queues that never had a job.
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
    /// Takes a queue from the status of a node. `group` is that of the status, if it is to be named.
    pub fn of_status(status: &QueueStatus, group: Option<GroupId>, at_ms: u64) -> Queue {
        let parts = [(group.unwrap_or(GroupId::FIRST), status.clone())].into();
        Queue { name: status.name.clone(), parts, has_groups: group.is_some(), has_unused_part: false, at_ms }
    }

    /// Adds up the counts of its partitions.
    pub fn sum(&self) -> QueueStatus {
        let count = |state| self.parts.values().fold(0, |sum: u64, part| sum.saturating_add(part.count(state)));
        let is_running = self.has_unused_part || self.parts.values().any(|part| !part.paused);
        QueueStatus::new(self.name.clone(), self.has_paused_part() && !is_running, count)
    }

    /// A `pause` or `resume` that has failed may have reached only some groups.
    pub(crate) fn has_paused_part(&self) -> bool {
        self.parts.values().any(|part| part.paused)
    }

    /// Percentiles do not add up, so each partition keeps its handlers.
    pub fn handlers(&self) -> impl Iterator<Item = (GroupId, &HandlerFigures)> {
        self.parts.iter().flat_map(|(group, part)| part.handlers.iter().map(|figures| (*group, figures)))
    }

    pub fn to_json(&self) -> Value {
        let handler = |(group, figures): (GroupId, &HandlerFigures)| {
            let mut json = handler_to_json(figures, self.at_ms);
            if self.has_groups {
                json["group"] = group.0.into();
            }
            json
        };
        let mut json = counts_json(&self.sum());
        json["handlers"] = self.handlers().map(handler).collect();
        if self.has_groups {
            json["groups"] = self.parts.keys().map(|group| group.0).collect();
        }
        json
    }

    pub fn row(&self) -> Row {
        let all = self.sum();
        let count = |state| all.count(state);
        let handlers = || self.handlers().map(|(_, figures)| figures);
        let groups = self.has_groups.then(|| Vec::from_iter(self.parts.keys().map(GroupId::to_string)).join(","));
        let mut row = Row::new(&self.name)
            .of(ObjectId::Queue(self.name.clone()))
            .leading_to(Query::default().in_queues([self.name.as_str()]))
            .paused(all.paused)
            .name("queue", &self.name)
            .field("group", groups);
        for (title, state, tone) in [
            ("waiting", JobState::Available, Tone::Title),
            ("running", JobState::Running, Tone::Focus),
            ("scheduled", JobState::Scheduled, Tone::Plain),
            ("retryable", JobState::Retryable, Tone::Warn),
            ("blocked", JobState::Blocked, Tone::Plain),
            ("suspended", JobState::Suspended, Tone::Warn),
            ("completed", JobState::Completed, Tone::Good),
            ("cancelled", JobState::Cancelled, Tone::Plain),
            ("discarded", JobState::Discarded, Tone::Bad),
        ] {
            let is_shown = count(state) > 0 || !matches!(state, JobState::Blocked | JobState::Suspended);
            row = row.toned(title, is_shown.then_some(count(state)), if count(state) == 0 { Tone::Dim } else { tone });
        }

        row.field("oldest", handlers().filter_map(|figures| figures.waiting_since_ms).min().map(row::Value::Age))
            .field("jobs/s", handlers().map(|figures| figures.completed_per_s(self.at_ms)).sum::<f64>().round() as u64)
            .toned("paused", self.has_paused_part().then_some(if all.paused { "paused" } else { "partly" }), Tone::Bad)
            .field("handlers", Vec::from_iter(handlers().map(|figures| self.describe(figures))).join("\n"))
            .argument("handler", Some(Vec::from_iter(handlers().map(|figures| &*figures.handler)).join(" ")))
    }

    fn describe(&self, figures: &HandlerFigures) -> String {
        let percentiles = |p50, p99| format!("{} (p99 {})", span_ms(p50), span_ms(p99));
        let wait = percentiles(figures.wait_p50_ms, figures.wait_p99_ms);
        let run = percentiles(figures.run_p50_ms, figures.run_p99_ms);
        format!(
            "{}: {}/s, {} errors, wait {wait}, run {run}",
            figures.handler,
            figures.completed_per_s(self.at_ms),
            figures.failed
        )
    }

    /// Returns its name with some groups: `mail (g2,g3)`. Many groups are only counted.
    fn label(&self, groups: &[GroupId]) -> String {
        match groups.len() {
            _ if !self.has_groups => self.name.clone(),
            ..=4 => format!("{} ({})", self.name, Vec::from_iter(groups.iter().map(GroupId::to_string)).join(",")),
            many => format!("{} ({many} groups)", self.name),
        }
    }

    fn handler_row(&self, group: GroupId, figures: &HandlerFigures) -> Row {
        Row::default()
            .field("queue", self.label(&[group]))
            .field("handler", &*figures.handler)
            .field(
                "oldest_waits_ms",
                figures.waiting_since_ms.map(|since_ms| span_ms(self.at_ms.saturating_sub(since_ms))),
            )
            .field("completed_per_s", format!("{:?}", figures.completed_per_s(self.at_ms)))
            .field("failed", figures.failed)
            .field("wait_p50_ms", span_ms(figures.wait_p50_ms))
            .field("wait_p99_ms", span_ms(figures.wait_p99_ms))
            .field("run_p50_ms", span_ms(figures.run_p50_ms))
            .field("run_p99_ms", span_ms(figures.run_p99_ms))
    }
}

fn handler_to_json(figures: &HandlerFigures, now_ms: u64) -> Value {
    json!({
        "handler": figures.handler,
        "oldest_waits_ms": figures.waiting_since_ms.map(|since_ms| now_ms.saturating_sub(since_ms)),
        "completed_per_s": figures.completed_per_s(now_ms),
        "completed": figures.completed,
        "failed": figures.failed,
        "wait_p50_ms": figures.wait_p50_ms,
        "wait_p99_ms": figures.wait_p99_ms,
        "run_p50_ms": figures.run_p50_ms,
        "run_p99_ms": figures.run_p99_ms,
    })
}

pub fn counts_json(queue: &QueueStatus) -> Value {
    json!({
        "name": queue.name,
        "available": queue.available,
        "running": queue.running,
        "scheduled": queue.scheduled,
        "retryable": queue.retryable,
        "blocked": queue.count(JobState::Blocked),
        "suspended": queue.count(JobState::Suspended),
        "completed": queue.completed,
        "cancelled": queue.cancelled,
        "discarded": queue.discarded,
        "paused": queue.paused,
    })
}

/// The table, and below it the blocked and suspended jobs, which most queues do not have.
pub fn table(queues: &[Queue], columns: Option<usize>) -> String {
    let row = |queue: &Queue| {
        let mut row = queue.row();
        row.set("queue", queue.label(&Vec::from_iter(queue.parts.keys().copied())));
        if row.is_paused {
            row.set("paused", "yes".to_owned());
        }
        row
    };
    let mut text = TABLE.text(columns, &Vec::from_iter(queues.iter().map(row)));
    for queue in queues.iter().map(Queue::sum) {
        for state in [JobState::Blocked, JobState::Suspended].into_iter().filter(|state| queue.count(*state) > 0) {
            text += &format!("\n{}: {} {state}", plain(&queue.name), queue.count(state));
        }
    }
    text
}

/// The table of queues, and that of their handlers if any is known.
pub fn table_with_handlers(queues: &[Queue], columns: Option<usize>) -> String {
    let rows = Vec::from_iter(
        queues.iter().flat_map(|queue| queue.handlers().map(|(group, figures)| queue.handler_row(group, figures))),
    );
    let table = table(queues, columns);
    if rows.is_empty() { table } else { format!("{table}\n\n{}", HANDLERS.text(columns, &rows)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partitioned_queue_names_its_groups() {
        let part = QueueStatus { handlers: vec![HandlerFigures::default()], ..QueueStatus::default() };
        let parts = [(GroupId(2), part.clone()), (GroupId(3), part)].into();
        let queue = Queue { has_unused_part: false, name: "hot".into(), parts, has_groups: true, at_ms: 0 };
        assert_eq!(queue.to_json()["groups"], json!([2, 3]));
        let text = table_with_handlers(std::slice::from_ref(&queue), None);
        assert!(["hot (g2,g3)", "hot (g2)", "hot (g3)"].into_iter().all(|label| text.contains(label)), "{text}");
        assert!(!Queue { has_groups: false, ..queue }.to_json().to_string().contains("group"));
    }
}
